import type { Refusal } from "#shared/errors/kinds.ts";
import { deterministicId } from "#shared/registry/queries/scaling-groups.ts";
import { assignedHostOf, instanceNamed } from "#shared/registry/queries/instances.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { addInstance, checkMounts, putInstance } from "./instance.ts";
import { type Touched } from "./result-types.ts";
import type { EntryContext } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { freeAddress, freeMac } from "#shared/registry/queries/networks.ts";
import {
  EMPTY_OPTIONS,
  OPTION_NAMES,
  type Instance,
  type InstanceNic,
} from "#shared/registry/records/instance.ts";
import { TEMPLATE_SETTING_NAMES, type NodeTemplate } from "#shared/registry/records/instance-template.ts";
import { putFailed, putNode, type NodePlacement } from "./scaling-group-updates.ts";
import {
  hasVolumes,
  volumeDisks,
  volumeUsesOf,
  withFormerVolumes,
} from "#shared/registry/queries/instance-volumes.ts";
import { sortedTags } from "#shared/registry/records/shared-field-schemas.ts";
import { isSet } from "#shared/model/instance-fields.ts";
import { mountsIn, ownVolumesIn } from "#shared/model/volume-mounts.ts";

/** Creates a node's instance on the chosen host, or records the failure on the node. Returns the changed records. */
export function createNodeInstance(
  state: RegistryState,
  node: GroupNode,
  { template, place }: { readonly template: NodeTemplate; readonly place: NodePlacement },
  entry: EntryContext,
): readonly Touched[] {
  if (place.host === null) return putFailed(state, node, place.failure);
  const fields = instanceFieldsOf(state, node, template);
  if (typeof fields === "string") return putFailed(state, node, fields);
  const outcome = addInstance(
    state,
    { uuid: node.instance, name: instanceName(state, node), ...fields, wanted: "up", ...place },
    entry,
    { kind: "node", id: node.id },
  );
  return outcome.ok
    ? [...outcome.touched, putNode(state, node)]
    : putFailed(state, node, storedReasonOf(outcome.refusal));
}

interface Renewal {
  readonly template: NodeTemplate;
  readonly host: string | null;
  /** Whether the volumes that the template lacks are removed. */
  readonly prunes: boolean;
}

/**
 * Reinstalls a node's stopped instance from a template, so that it equals a new one but for its volumes. Returns null
 * if it has no volumes to keep on that host, and else why it cannot be renewed if so.
 */
export function renewNodeInstance(
  state: RegistryState,
  node: GroupNode,
  { template, host, prunes }: Renewal,
  entry: EntryContext,
): readonly Touched[] | string | null {
  const old = state.instances.get(node.instance);
  if (old === undefined || old.deleting || !hasVolumes(old) || assignedHostOf(old) !== host) return null;
  // After a rollback, an instance may have more and larger volumes than its template.
  const volumes = withFormerVolumes(template.volumes ?? {}, volumeUsesOf(old), { prunes });
  if (template.kind !== old.kind || !isSet(ownVolumesIn(volumes))) return null;
  const fields = instanceFieldsOf(state, node, { ...template, volumes }, { old, index: entry.index });
  if (typeof fields === "string") return fields;
  const renewed: Instance = {
    ...withBackupInterval(old, fields.backup_interval_h),
    ...pickFields(
      EMPTY_OPTIONS,
      OPTION_NAMES.filter((name) => name in old),
    ),
    ...pickFields(fields, [
      "system",
      "memory",
      "vcpus",
      "spindles",
      "disks",
      "nics",
      "params",
      ...OPTION_NAMES,
    ]),
    mounts: fields.mounts ?? {},
    tags: sortedTags(fields.tags),
    autoBalance: fields.auto_balance,
    installed: entry.index,
  };
  const error = checkMounts(state, renewed);
  return error === null ? putInstance(state, renewed, entry).touched : storedReasonOf(error.refusal);
}

function withBackupInterval({ backupIntervalH: _former, ...instance }: Instance, hours?: number): Instance {
  return hours === undefined ? instance : { ...instance, backupIntervalH: hours };
}

/** Turns a template into the fields of a node's instance, or returns why it cannot. `old` is renewed at `index`. */
function instanceFieldsOf(
  state: RegistryState,
  node: GroupNode,
  template: NodeTemplate,
  renewal?: { readonly old: Instance; readonly index: number },
) {
  const { kind, system: image, memory, vcpus, params, env, disks, disk_template } = template;
  const {
    disk_names: names = [],
    nics: requested = [],
    volumes = {},
    ...settings
  } = pickFields(template, TEMPLATE_SETTING_NAMES);
  const nics = newNics(state, node, requested, renewal?.old.nics);
  if (typeof nics === "string") return nics;
  const seed = renewal === undefined ? node.instance : `${node.instance} ${renewal.index}`;
  return {
    kind,
    system: image,
    memory,
    vcpus,
    params,
    ...(env !== undefined && { env }),
    spindles: disks.length,
    disks: [
      ...disks.map((size, i) => ({ uuid: deterministicId("disk", seed, i), name: names[i] ?? null, size })),
      ...volumeDisks(volumes, (mount) => deterministicId(mount, seed, 0), renewal?.old.disks),
    ],
    ...mountsIn(volumes),
    nics,
    metadata: {},
    disk_template,
    auto_balance: true,
    tags: [],
    ...settings,
  };
}

/** Gives a template's NICs unused addresses, or those that they have in `former`, or returns why it cannot. */
function newNics(
  state: RegistryState,
  { instance }: GroupNode,
  requested: NonNullable<NodeTemplate["nics"]>,
  former: readonly InstanceNic[] = [],
): InstanceNic[] | string {
  const nics: InstanceNic[] = [];
  for (const [
    i,
    { name = null, mode = null, link = null, vlan = null, network = null },
  ] of requested.entries()) {
    const same = former[i];
    if (same?.network === network) {
      nics.push({ ...same, name, mode, link, vlan });
      continue;
    }
    const known = network === null ? null : state.networks.get(network);
    if (known === undefined) return `the network ${network} does not exist`;
    const taken = nics.flatMap((one) => (one.network === network ? (one.ip ?? []) : []));
    const ip = known && freeAddress(state, known, taken);
    if (known !== null && ip === null) return `subnet ${known.subnet} has no free IP address`;
    const uuid = deterministicId("nic", instance, i);
    const mac = freeMac(
      state,
      uuid,
      nics.map((one) => one.mac),
    );
    nics.push({ uuid, name, mac, ip, mode, link, vlan, network });
  }
  return nics;
}

/** Describes a refused `instance.create`. The node's record stores the text, so it is part of the rules. */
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
function instanceName(state: RegistryState, { name, instance }: GroupNode): string {
  const sanitized = name
    .replaceAll(/[^\w.-]/g, "-")
    .replace(/^\./, "-")
    .slice(0, 200);
  return instanceNamed(state, sanitized) === undefined ? sanitized : `${sanitized}-${instance.slice(0, 8)}`;
}
