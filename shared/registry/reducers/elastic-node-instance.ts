import type { Refusal } from "#shared/errors/kinds.ts";
import { deterministicId } from "#shared/registry/queries/elastic-clusters.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import { instanceRules } from "./instance.ts";
import { type Touched } from "./result-types.ts";
import type { EntryContext } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SECRETS_SINCE } from "#shared/registry/records/secret.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { freeAddress, freeMac } from "#shared/registry/queries/networks.ts";
import type { InstanceNic } from "#shared/registry/records/instance.ts";
import {
  levelOfSetting,
  TEMPLATE_SETTING_NAMES,
  type NodeTemplate,
} from "#shared/registry/records/instance-template.ts";
import { putFailed, putNode, type NodePlacement } from "./elastic-state-updates.ts";

/** Creates a node's instance on the chosen host, or records the failure on the node. Returns the changed records. */
export function createNodeInstance(
  state: RegistryState,
  node: ElasticNode,
  { template, place }: { readonly template: NodeTemplate; readonly place: NodePlacement },
  entry: EntryContext,
): readonly Touched[] {
  if (place.host === null) return putFailed(state, node, place.failure);
  const { kind, system, memory, vcpus, params, env, disks, disk_template } = template;
  const inEffect = TEMPLATE_SETTING_NAMES.filter((name) => state.level >= levelOfSetting(name));
  const { disk_names: names = [], nics: requested = [], ...settings } = pickFields(template, inEffect);
  const nics = newNics(state, node, requested);
  if (typeof nics === "string") return putFailed(state, node, nics);
  const outcome = instanceRules["instance.create"].reduce(
    state,
    {
      uuid: node.instance,
      name: instanceName(state, node),
      kind,
      system,
      memory,
      vcpus,
      params,
      ...(env !== undefined && state.level >= SECRETS_SINCE && { env }),
      spindles: disks.length,
      disks: disks.map((size, i) => ({
        uuid: deterministicId("disk", node.instance, i),
        name: names[i] ?? null,
        size,
      })),
      nics,
      metadata: { elastic_node: node.id },
      disk_template,
      auto_balance: true,
      tags: [],
      ...settings,
      wanted: "up",
      ...place,
    },
    entry,
  );
  return outcome.ok
    ? [...outcome.touched, putNode(state, node)]
    : putFailed(state, node, storedReasonOf(outcome.refusal));
}

/** Gives a template's NICs unused addresses, or returns why it cannot. */
function newNics(
  state: RegistryState,
  { instance }: ElasticNode,
  requested: NonNullable<NodeTemplate["nics"]>,
): InstanceNic[] | string {
  const nics: InstanceNic[] = [];
  for (const [
    i,
    { name = null, mode = null, link = null, vlan = null, network = null },
  ] of requested.entries()) {
    const known = network === null ? null : state.networks.get(network);
    if (known === undefined) return `the network ${network} does not exist`;
    const taken = nics.flatMap((one) => (one.network === network ? (one.ip ?? []) : []));
    const ip = known && freeAddress(state, known, taken);
    if (known !== null && ip === null) return `subnet ${known.subnet} has no free IP address`;
    const uuid = deterministicId("nic", instance, i);
    const others = [...nics, ...state.instances.values().flatMap((one) => one.nics)];
    const mac = freeMac(uuid, new Set(others.map((one) => one.mac)));
    nics.push({ uuid, name, mac, ip, mode, link, vlan, network });
  }
  return nics;
}

/** Describes a refused `instance.create`. The node's record stores the text, so it must be equal in all versions. */
export function storedReasonOf({ kind, facts }: Refusal): string {
  if (kind === "bad_request") return `${facts.field}: ${facts.rule}`;
  if (kind === "instance_exists") return `the instance ${facts.instance} already exists`;
  if (kind === "limit_reached") return `there may be at most ${facts.limit} ${facts.what}`;
  if (kind === "member_not_found") return `${facts.peer} is not a member`;
  if (kind === "no_host_fits")
    return `no host can take the instance ${facts.instance}: ${facts.reasons.join("; ")}`;
  return kind;
}

/** Derives a valid, unique instance name from the node's name. */
function instanceName(state: RegistryState, { name, instance }: ElasticNode): string {
  const sanitized = name
    .replaceAll(/[^\w.-]/g, "-")
    .replace(/^\./, "-")
    .slice(0, 200);
  return instanceNamed(state, sanitized) === undefined ? sanitized : `${sanitized}-${instance.slice(0, 8)}`;
}
