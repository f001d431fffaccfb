import type { Queries } from "#agent/api/ports.ts";
import { POOL, type WantedNic, withAddresses } from "#shared/instances/cards.ts";
import type { MigrationMode } from "#shared/instances/moves.ts";
import type { Where } from "#shared/instances/orders.ts";
import type { NewInstance } from "#shared/instances/work.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import { sizeIn } from "#shared/lib/sizes.ts";
import {
  DISK_TEMPLATES,
  DiskFormat,
  DiskTemplate,
  INSTANCE_KINDS,
  InstanceKind,
} from "#shared/model/instances.ts";
import { diskFault } from "#shared/registry/queries/disks.ts";
import { policyOf } from "#shared/registry/queries/instance-policy.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { badRequest } from "./errors.ts";
import { hvparamsIn, HYPERVISORS, hypervisorsNow, systemsNow } from "./hypervisors.ts";
import { demandName, findGroup, findNetwork, findNode } from "./names.ts";
import { givenIn, type Parameters } from "./parameters.ts";
import { wrongInput, wrongState } from "./sentences.ts";

type Known = Pick<Queries, "registry" | "membership">;

/** A parsed request, or a step that fails the job. */
type Wanted<T> = T | { readonly fails: StepWish };

/** Parses the spec and placement of a new instance. Throws `bad_request` for malformed input. */
export function wishOf(
  queries: Known,
  params: Parameters,
): Wanted<{ readonly wish: NewInstance; readonly where: Where }> {
  const name = demandName("instance", params["instance_name"]);
  const refused = unknownIn(params) ?? unfitIn(queries, params);
  if (refused !== null) return { fails: refused };
  const system = params["os_type"] as string;
  const kind = kindOf(queries, params["hypervisor"], system);
  const hvparams = hvparamsIn(kind, textsIn("hvparams", params["hvparams"] as Parameters | undefined));
  if (typeof hvparams === "string") return { fails: wrongInput(hvparams) };
  const disks = disksIn(params["disks"] as readonly Parameters[]);
  const nics = nicsIn(queries, params["nics"] as readonly Parameters[]);
  if ("fails" in nics) return nics;
  const template = templateIn(params) ?? (disks.length > 0 ? "file" : "diskless");
  const { isMirrored } = DISK_TEMPLATES[template];
  if (isMirrored && !INSTANCE_KINDS[kind].isMachine)
    return { fails: wrongInput(`Disk template '${template}' is for virtual machines (kvm)`) };
  const format = params["file_driver"] === DiskFormat.const && { diskFormat: DiskFormat.const };
  const unfit = diskFault({ kind, diskTemplate: template, ...format });
  if (unfit !== null) return { fails: wrongInput(`Such disks cannot be made: ${unfit}`) };
  if (isMirrored && params["snode"] !== undefined && params["snode"] === params["pnode"])
    return { fails: wrongInput("The secondary node cannot be the primary node") };
  const where = placeIn(queries, isMirrored ? params : { ...params, snode: undefined });
  if ("fails" in where) return where;
  const beparams = beparamsIn(params["beparams"] as Parameters | undefined);
  const standard = policyOf(queries.registry).std;
  const { min, max } = memoryOf(beparams, { min: standard["memory-size"], max: standard["memory-size"] });
  return {
    where,
    wish: {
      uuid: crypto.randomUUID(),
      name,
      kind,
      system,
      memory: { min, max },
      vcpus: beparams.vcpus ?? standard["cpu-count"],
      spindles: beparams.spindles ?? standard["spindle-use"],
      disks,
      nics: nics.nics,
      params: textsIn("osparams", params["osparams"] as Parameters | undefined),
      metadata: {},
      ...(Object.keys(hvparams).length > 0 && { hvparams }),
      disk_template: template,
      ...(format && { disk_format: format.diskFormat }),
      auto_balance: beparams.auto_balance ?? true,
      tags: (params["tags"] ?? []) as string[],
      wanted: params["start"] === false ? "down" : "up",
    },
  };
}

/** Returns a failing step if the request uses an unsupported Ganeti feature. */
function unknownIn(params: Parameters): StepWish | null {
  const { mode, forthcoming, commit } = params;
  if (mode !== "create") return wrongInput("Several at once are made with the mode 'create' only");
  if (forthcoming === true || commit === true)
    return wrongInput("An instance is either made or not: there are no forthcoming ones here");
  return null;
}

/** Returns a failing step if no OS is given or the cluster lacks the hypervisor or disk template. */
function unfitIn(queries: Known, params: Parameters): StepWish | null {
  const { os_type: system, instance_name: name } = params;
  const hypervisor = params["hypervisor"] as string | undefined;
  const template = params["disk_template"] as string | undefined;
  if (system === undefined) return wrongInput("No guest OS or OS image specified");
  const known = hypervisorsNow(queries);
  if (hypervisor !== undefined && !known.includes(hypervisor))
    return wrongState(
      `make ${String(name)}`,
      `Selected hypervisor (${hypervisor}) not enabled in the cluster (${known.join(", ")})`,
    );
  const templates = policyOf(queries.registry)["disk-templates"];
  if (template === undefined) return null;
  if (templateIn(params) !== undefined && templates.includes(template)) return null;
  const enabled = `Enabled disk templates are: ${templates.join(",")}`;
  return wrongInput(`Disk template '${template}' is not enabled in cluster. ${enabled}`);
}

function templateIn(params: Parameters): DiskTemplate | undefined {
  return DiskTemplate.enum.find((one) => one === params["disk_template"]);
}

function kindOf(queries: Known, hypervisor: unknown, system: string): Instance["kind"] {
  const named = InstanceKind.enum.find((kind) => HYPERVISORS[kind] === hypervisor);
  return named ?? systemsNow(queries).get(system) ?? "process";
}

/** Parses the target node or group. Any allocator name is accepted, as there is only one allocator. */
export function placeIn(queries: Known, params: Parameters): Wanted<Where> {
  const ignorePolicy = params["ignore_ipolicy"] === true;
  const groupName = params["group_name"] as string | undefined;
  const named = (params["pnode"] ?? params["target_node"] ?? params["remote_node"]) as string | undefined;
  const second = params["snode"] as string | undefined;
  const secondary = second === undefined ? null : findNode(queries, second);
  if (secondary === undefined) return { fails: unknownNode(second ?? "") };
  const policy = {
    ...(ignorePolicy && { ignorePolicy }),
    ...(secondary && { secondary: secondary.peer }),
    ...(params["ignore_consistency"] === true && { evenIfBehind: true }),
  };
  if (named !== undefined) {
    const node = findNode(queries, named);
    if (node === undefined) return { fails: unknownNode(named) };
    return { ...policy, host: node.peer };
  }
  if (groupName === undefined) return policy;
  const group = findGroup(queries, groupName);
  if (group === undefined)
    return {
      fails: { do: "fail", error: { kind: "group_not_found", facts: { group: groupName } } },
    };
  return { ...policy, group: group.uuid };
}

function unknownNode(peer: string): StepWish {
  return { do: "fail", error: { kind: "member_not_found", facts: { peer } } };
}

/** Reads the migration mode from either `mode` or `live`; Ganeti accepts both. */
export function migrationModeIn({ mode, live }: Parameters): MigrationMode {
  return mode === "non-live" || live === false ? "non-live" : "live";
}

export function disksIn(given: readonly Parameters[]): Instance["disks"] {
  return given.map((disk) => ({
    uuid: crypto.randomUUID(),
    name: textIn(disk, "name"),
    size: diskSizeIn(disk),
  }));
}

export function diskSizeIn(disk: Parameters): number {
  const size = sizeIn(disk["size"]);
  if (size === null) throw badRequest("disks", "A disk needs a size: MiB, or a text such as '10G'");
  return size;
}

/** Parses NICs, checking each for address conflicts with the earlier ones. */
function nicsIn(queries: Known, given: readonly Parameters[]): Wanted<{ readonly nics: WantedNic[] }> {
  const nics: WantedNic[] = [];
  for (const one of given) {
    const nic = nicIn(queries, one, nics);
    if ("fails" in nic) return nic;
    nics.push(nic);
  }
  return { nics };
}

/** Parses a new NIC or a change to `before`. Omitted fields keep their values. */
export function nicIn(
  { registry }: Known,
  given: Parameters,
  others: readonly WantedNic[],
  before: WantedNic = { uuid: crypto.randomUUID(), ...PLAIN },
): Wanted<WantedNic> {
  const text = (key: string, known: string | null): string | null =>
    given[key] === undefined ? known : textIn(given, key);
  const wanted = text("network", before.network);
  const network = wanted === null ? undefined : findNetwork({ registry }, wanted);
  if (wanted !== null && network === undefined)
    return { fails: { do: "fail", error: { kind: "network_not_found", facts: { network: wanted } } } };
  const mac = text("mac", before.mac);
  const asked = text("ip", before.ip);
  if (asked === POOL && network === undefined)
    return { fails: wrongInput("An address out of a pool needs a network") };
  const card = { ...before, network: network?.uuid ?? null, ip: asked };
  const free = withAddresses(registry, [card], others);
  if (typeof free === "string") return { fails: wrongState("find an address", free) };
  return {
    uuid: before.uuid,
    name: text("name", before.name),
    mac: mac === "auto" || mac === "generate" ? null : mac,
    ip: asked,
    mode: text("mode", before.mode),
    link: given["link"] === undefined ? text("bridge", before.link) : text("link", before.link),
    vlan: text("vlan", before.vlan),
    network: network?.uuid ?? null,
  };
}

const PLAIN = { name: null, mac: null, ip: null, mode: null, link: null, vlan: null, network: null };

/** Ganeti's memory and CPU parameters. `memory` sets both `minmem` and `maxmem`. */
export interface Beparams {
  readonly minmem?: number;
  readonly maxmem?: number;
  readonly memory?: number;
  readonly vcpus?: number;
  readonly spindles?: number;
  readonly auto_balance?: boolean;
}

/** Throws `bad_request` for an unknown or invalid parameter. */
export function beparamsIn(given: Parameters = {}): Beparams {
  const found: Record<string, number | boolean> = {};
  for (const [key, value] of Object.entries(givenIn(given))) {
    const said = value === "default" ? DEFAULTS[key] : value;
    if (key === "auto_balance" && typeof said === "boolean") found[key] = said;
    else if (key === "always_failover" && typeof said === "boolean") continue;
    else if (key === "vcpus" || key === "spindle_use") {
      const count = Number(said);
      if (!Number.isInteger(count) || count < (key === "vcpus" ? 1 : 0)) throw notMeant(key, value);
      found[key === "vcpus" ? key : "spindles"] = count;
    } else if (MEMORY.has(key)) {
      const size = sizeIn(said);
      if (size === null) throw notMeant(key, value);
      found[key] = size;
    } else throw notMeant(key, value);
  }
  return found;
}

const MEMORY: ReadonlySet<string> = new Set(["memory", "minmem", "maxmem"]);
/** The defaults that `/2/info` reports. */
const DEFAULTS: Parameters = {
  memory: 128,
  minmem: 128,
  maxmem: 128,
  vcpus: 1,
  spindle_use: 1,
  auto_balance: true,
  always_failover: false,
};

export function memoryOf(
  { minmem, maxmem, memory }: Beparams,
  before: Instance["memory"],
): Instance["memory"] {
  if (memory !== undefined) return { min: memory, max: memory };
  const max = maxmem ?? Math.max(before.max, minmem ?? 0);
  return { min: minmem ?? Math.min(before.min, max), max };
}

function notMeant(key: string, value: unknown): Error {
  const known = Object.keys(DEFAULTS).join(", ");
  const fault = Object.hasOwn(DEFAULTS, key)
    ? `'${key}' (value ${String(value)}) is not valid`
    : `Unknown parameter '${key}'; known are ${known}`;
  return badRequest("beparams", fault);
}

/** Converts OS or hypervisor parameters to strings. Throws `bad_request` for non-scalar values. */
export function textsIn(what: string, given: Parameters = {}): Record<string, string> {
  return Object.fromEntries(
    Object.entries(givenIn(given)).map(([key, value]) => {
      const isPlain = ["string", "number", "boolean"].includes(typeof value);
      if (!isPlain) throw badRequest(what, `'${key}' in ${what} must be a text`);
      return [key, String(value)];
    }),
  );
}

/** Returns null for a missing or empty value, or `none`. */
function textIn(given: Parameters, key: string): string | null {
  const value = given[key];
  if (value === undefined || value === null) return null;
  if (typeof value !== "string") throw badRequest(key, `'${key}' must be a text`);
  return value === "" || value.toLowerCase() === "none" ? null : value;
}
