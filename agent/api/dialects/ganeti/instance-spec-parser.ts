import type { Queries } from "#agent/api/ports.ts";
import { POOL, type NicRequest, withAddresses } from "#shared/instances/nics.ts";
import type { MigrationMode } from "#shared/instances/move-plans.ts";
import type { PlacementRequest } from "#shared/instances/leader-placement-steps.ts";
import type { NewInstance } from "#shared/instances/operation-plans.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { parseSizeMib } from "#shared/lib/parse-size.ts";
import {
  DISK_TEMPLATES,
  DiskFormat,
  DiskTemplate,
  INSTANCE_KINDS,
  InstanceKind,
} from "#shared/model/instance-reports.ts";
import { validateDiskOptions } from "#shared/registry/queries/instance-disks.ts";
import { policyOf } from "#shared/registry/queries/instance-policy.ts";

import { badRequest } from "./errors.ts";
import { HYPERVISORS, availableHypervisors } from "./hypervisors.ts";
import { requireName, findNode } from "./name-lookup.ts";
import { withoutNulls, type OpcodeParams } from "./opcode-param-validation.ts";
import { type OrFailure, unknownNode, wrongInput, wrongState } from "./failing-job-steps.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { parseHvparams } from "#shared/model/hypervisor-parameters.ts";
import { findGroup } from "#shared/registry/queries/host-groups.ts";
import { findNetwork } from "#shared/registry/queries/networks.ts";
import { encryptValues } from "#shared/model/workload-values.ts";

type ClusterQueries = Pick<Queries, "registry" | "membership" | "logins">;

/** Parses the spec and placement of a new instance. Throws `bad_request` for malformed input. */
export function parseInstanceSpec(
  queries: ClusterQueries,
  params: OpcodeParams,
  exportedVcpus?: number,
): OrFailure<{ readonly wish: NewInstance; readonly where: PlacementRequest }> {
  const name = requireName("instance", params["instance_name"]);
  const refused = checkSupported(params) ?? checkAvailable(queries, params);
  if (refused !== null) return { fails: refused };
  const { system: image, kind: imageKind } = pinImage(queries, params["os_type"] as string);
  const kind = InstanceKind.enum.find((one) => HYPERVISORS[one] === params["hypervisor"]) ?? imageKind;
  const hvparams = parseHvparams(kind, parseStringMap("hvparams", params["hvparams"]));
  if (typeof hvparams === "string") return { fails: wrongInput(hvparams) };
  const disks = parseDisks(params["disks"] as readonly OpcodeParams[]);
  const nics = parseNics(queries, params["nics"] as readonly OpcodeParams[]);
  if ("fails" in nics) return nics;
  const template = templateIn(params) ?? (disks.length > 0 ? "file" : "diskless");
  const { isMirrored } = DISK_TEMPLATES[template];
  if (isMirrored && !INSTANCE_KINDS[kind].isVm)
    return { fails: wrongInput(`Disk template '${template}' is supported only for virtual machines (kvm)`) };
  const format = params["file_driver"] === DiskFormat.const && { diskFormat: DiskFormat.const };
  const diskError = validateDiskOptions({ kind, diskTemplate: template, ...format });
  if (diskError !== null) return { fails: wrongInput(`Cannot create the disks: ${diskError}`) };
  if (isMirrored && params["snode"] !== undefined && params["snode"] === params["pnode"])
    return { fails: wrongInput("The secondary node cannot be the primary node") };
  const where = parsePlacement(queries, isMirrored ? params : { ...params, snode: undefined });
  if ("fails" in where) return where;
  const beparams = parseBeparams(params["beparams"]);
  const standard = policyOf(queries.registry).std;
  const { min, max } = memoryOf(beparams, { min: standard["memory-size"], max: standard["memory-size"] });
  return {
    where,
    wish: {
      uuid: crypto.randomUUID(),
      name,
      kind,
      system: image,
      memory: { min, max },
      vcpus: beparams.vcpus ?? exportedVcpus ?? standard["cpu-count"],
      spindles: beparams.spindles ?? standard["spindle-use"],
      disks,
      nics: nics.nics,
      ...encryptValues({ params: parseStringMap("osparams", params["osparams"]) }, queries.logins.cipher),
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

function checkSupported(params: OpcodeParams): StepSpec | null {
  const { mode, forthcoming, commit } = params;
  if (mode !== "create")
    return wrongInput("Creating several instances in one request requires mode 'create'");
  if (forthcoming === true || commit === true)
    return wrongInput("Forthcoming instances are not supported; omit 'forthcoming' and 'commit'");
  return null;
}

function checkAvailable(queries: ClusterQueries, params: OpcodeParams): StepSpec | null {
  const { os_type: image, instance_name: name } = params;
  const hypervisor = params["hypervisor"] as string | undefined;
  const template = params["disk_template"] as string | undefined;
  if (image === undefined) return wrongInput("No guest OS or OS image specified");
  const known = availableHypervisors(queries);
  if (hypervisor !== undefined && !known.includes(hypervisor))
    return wrongState(
      `create ${String(name)}`,
      `Selected hypervisor (${hypervisor}) not enabled in the cluster (${known.join(", ")})`,
    );
  const templates = policyOf(queries.registry)["disk-templates"];
  if (template === undefined) return null;
  if (templateIn(params) !== undefined && templates.includes(template)) return null;
  const enabled = `Enabled disk templates are: ${templates.join(",")}`;
  return wrongInput(`Disk template '${template}' is not enabled in cluster. ${enabled}`);
}

function templateIn(params: OpcodeParams): DiskTemplate | undefined {
  return DiskTemplate.enum.find((one) => one === params["disk_template"]);
}

/** Parses the target node or group. Any allocator name is accepted, as there is only one allocator. */
export function parsePlacement(queries: ClusterQueries, params: OpcodeParams): OrFailure<PlacementRequest> {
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
    return { fails: { do: "fail", error: { kind: "group_not_found", facts: { group: groupName } } } };
  return { ...policy, group: group.uuid };
}

/** Reads the migration mode from either `mode` or `live`; Ganeti accepts both. */
export function parseMigrationMode({ mode, live }: OpcodeParams): MigrationMode {
  return mode === "non-live" || live === false ? "non-live" : "live";
}

export function parseDisks(given: readonly OpcodeParams[]): Instance["disks"] {
  return given.map((disk) => ({
    uuid: crypto.randomUUID(),
    name: optionalString(disk, "name"),
    size: parseDiskSize(disk),
  }));
}

export function parseDiskSize(disk: OpcodeParams): number {
  const size = parseSizeMib(disk["size"]);
  if (size === null)
    throw badRequest("disks", "Each disk requires a size: a number of MiB or a string such as '10G'");
  return size;
}

/** Parses NICs, checking each for address conflicts with the earlier ones. */
function parseNics(
  queries: ClusterQueries,
  given: readonly OpcodeParams[],
): OrFailure<{ readonly nics: NicRequest[] }> {
  const nics: NicRequest[] = [];
  for (const one of given) {
    const nic = parseNic(queries, one, nics);
    if ("fails" in nic) return nic;
    nics.push(nic);
  }
  return { nics };
}

/** Parses a new NIC or a change to `before`. Omitted fields keep their values. */
export function parseNic(
  { registry }: ClusterQueries,
  given: OpcodeParams,
  others: readonly NicRequest[],
  before: NicRequest = { uuid: crypto.randomUUID(), ...EMPTY_NIC },
): OrFailure<NicRequest> {
  const text = (key: string, known: string | null): string | null =>
    given[key] === undefined ? known : optionalString(given, key);
  const desired = text("network", before.network);
  const network = desired === null ? undefined : findNetwork({ registry }, desired);
  if (desired !== null && network === undefined)
    return { fails: { do: "fail", error: { kind: "network_not_found", facts: { network: desired } } } };
  const mac = text("mac", before.mac);
  const requestedIp = text("ip", before.ip);
  if (requestedIp === POOL && network === undefined)
    return { fails: wrongInput("A NIC with ip 'pool' requires a network") };
  const candidate = { ...before, network: network?.uuid ?? null, ip: requestedIp };
  const free = withAddresses(registry, [candidate], others);
  if (typeof free === "string") return { fails: wrongState("find an address", free) };
  return {
    uuid: before.uuid,
    name: text("name", before.name),
    mac: mac === "auto" || mac === "generate" ? null : mac,
    ip: requestedIp,
    mode: text("mode", before.mode),
    link: given["link"] === undefined ? text("bridge", before.link) : text("link", before.link),
    vlan: text("vlan", before.vlan),
    network: network?.uuid ?? null,
  };
}

const EMPTY_NIC = { name: null, mac: null, ip: null, mode: null, link: null, vlan: null, network: null };

/** Ganeti's memory and CPU parameters. `memory` sets both `minmem` and `maxmem`. */
export interface Beparams {
  readonly minmem?: number;
  readonly maxmem?: number;
  readonly memory?: number;
  readonly vcpus?: number;
  readonly spindles?: number;
  readonly auto_balance?: boolean;
}

export function parseBeparams(given: unknown): Beparams {
  const found: Record<string, number | boolean> = {};
  for (const [key, value] of Object.entries(withoutNulls(given))) {
    const resolved = value === "default" ? DEFAULTS[key] : value;
    if (key === "auto_balance" && typeof resolved === "boolean") found[key] = resolved;
    else if (key === "always_failover" && typeof resolved === "boolean") continue;
    else if (key === "vcpus" || key === "spindle_use") {
      const count = Number(resolved);
      if (!Number.isInteger(count) || count < (key === "vcpus" ? 1 : 0)) throw invalidBeparam(key, value);
      found[key === "vcpus" ? key : "spindles"] = count;
    } else if (MEMORY.has(key)) {
      const size = parseSizeMib(resolved);
      if (size === null) throw invalidBeparam(key, value);
      found[key] = size;
    } else throw invalidBeparam(key, value);
  }
  return found;
}

const MEMORY: ReadonlySet<string> = new Set(["memory", "minmem", "maxmem"]);
/** The default instance memory and CPU parameters, as `/2/info` reports them. */
const DEFAULTS: OpcodeParams = {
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

function invalidBeparam(key: string, value: unknown): Error {
  const known = Object.keys(DEFAULTS).join(", ");
  const message = Object.hasOwn(DEFAULTS, key)
    ? `'${key}' (value ${String(value)}) is not valid`
    : `Unknown parameter '${key}'; valid parameters: ${known}`;
  return badRequest("beparams", message);
}

export function parseStringMap(what: string, given: unknown): Record<string, string> {
  return Object.fromEntries(
    Object.entries(withoutNulls(given)).map(([key, value]) => {
      const isPlain = ["string", "number", "boolean"].includes(typeof value);
      if (!isPlain) throw badRequest(what, `'${key}' in ${what} must be a string`);
      return [key, String(value)];
    }),
  );
}

function optionalString(given: OpcodeParams, key: string): string | null {
  const value = given[key];
  if (value === undefined || value === null) return null;
  if (typeof value !== "string") throw badRequest(key, `'${key}' must be a string`);
  return value === "" || value.toLowerCase() === "none" ? null : value;
}
