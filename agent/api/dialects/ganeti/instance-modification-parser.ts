import type { Queries } from "#agent/api/ports.ts";
import { withAddresses, withMacs, type NicRequest } from "#shared/instances/nics.ts";
import type { changeInstance } from "#shared/instances/operation-plans.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { withoutSecrets, restoreMaskedSecrets } from "#shared/lib/mask-secrets.ts";
import { DISK_TEMPLATES, INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { badRequest } from "./errors.ts";
import { parseHvparams } from "#shared/model/hypervisor-parameters.ts";
import {
  parseBeparams,
  parseDiskSize,
  parseDisks,
  memoryOf,
  parseNic,
  parseStringMap,
} from "./instance-spec-parser.ts";
import { withoutNulls, type OpcodeParams } from "./opcode-param-validation.ts";
import { type OrFailure, wrongInput, wrongState } from "./failing-job-steps.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { decryptValues, encryptValues } from "#shared/model/workload-values.ts";
import { maskedParams } from "#shared/model/instance-fields.ts";

type Changes = Parameters<typeof changeInstance>[2];

/** One change as listed in the job result, such as `["be/vcpus", 2]`. */
type ChangeSummary = readonly [what: string, value: unknown];

export type ParsedChanges = OrFailure<{
  readonly changes: Changes;
  readonly summary: readonly ChangeSummary[];
}>;

/** Parses an instance modification. Throws `bad_request` for malformed input. */
export function parseInstanceChanges(
  queries: Queries,
  instance: Instance,
  params: OpcodeParams,
): ParsedChanges {
  const provided = (params["hvparams"] ?? {}) as OpcodeParams;
  const hvparams = parseHvparams(instance.kind, merged("hvparams", instance.hvparams ?? {}, provided));
  if (typeof hvparams === "string") return { fails: wrongInput(hvparams) };
  const hasHvparams = Object.keys(provided).length > 0 && INSTANCE_KINDS[instance.kind].isVm;
  if (params["disk_template"] !== undefined && params["disk_template"] !== instance.diskTemplate)
    return {
      fails: wrongInput(`Conversion from the '${instance.diskTemplate}' disk template is not supported`),
    };
  const nics = nicsOf(queries, instance, (params["nics"] ?? []) as readonly Change[]);
  if ("fails" in nics) return nics;
  const disks = disksOf(instance, (params["disks"] ?? []) as readonly Change[]);
  if ("fails" in disks) return disks;
  const backend = backendOf(instance, withoutNulls(params["beparams"]));
  const image = params["os_name"] as string | undefined;
  const own = (params["osparams"] ?? {}) as OpcodeParams;
  const changes = {
    ...backend.changes,
    ...nics.changes,
    ...disks.changes,
    ...(hasHvparams && { hvparams }),
    ...(image === undefined ? {} : { system: pinImage(queries, image).system }),
    ...(Object.keys(own).length === 0 ? {} : { params: mergedParams(queries, instance, own) }),
  };
  const summary = [
    ...disks.summary,
    ...nics.summary,
    ...summarize("hv", hasHvparams ? withoutSecrets(provided) : {}),
    ...backend.summary,
    ...summarize("os", maskedParams(own)),
  ];
  return { changes, summary };
}

function summarize(prefix: string, params: OpcodeParams): ChangeSummary[] {
  return Object.entries(params).map(([name, value]) => [`${prefix}/${name}`, value]);
}

/** Returns an instance's parameters after a request, encrypted. */
export function mergedParams({ logins: { cipher } }: Queries, instance: Instance, given: OpcodeParams) {
  const { params: stored } = decryptValues({ params: instance.params }, cipher);
  const params = merged("osparams", stored, restoreMaskedSecrets(given, stored, maskedParams));
  return encryptValues({ params }, cipher, instance).params;
}

/** Merges the requested parameters into an instance's current ones. `default` or null removes a value. */
function merged(what: string, params: Instance["params"], given: OpcodeParams): Record<string, string> {
  const retained = Object.entries(params).filter(([name]) => !Object.hasOwn(given, name));
  const provided = Object.entries(given).filter(([, value]) => value !== "default" && value !== null);
  return { ...Object.fromEntries(retained), ...parseStringMap(what, Object.fromEntries(provided)) };
}

function backendOf(instance: Instance, given: OpcodeParams) {
  const { vcpus, spindles, auto_balance, ...memory } = parseBeparams(given);
  const changes = {
    ...(Object.keys(memory).length === 0 ? {} : { memory: memoryOf(memory, instance.memory) }),
    ...(vcpus === undefined ? {} : { vcpus }),
    ...(spindles === undefined ? {} : { spindles }),
    ...(auto_balance === undefined ? {} : { auto_balance }),
  };
  return { changes, summary: summarize("be", given) };
}

/** A NIC or disk change: `["add", {…}]`, `[0, {…}]`, or `["modify", -1, {…}]` with an index, name or UUID. */
type Change = readonly [string | number, OpcodeParams] | readonly [string, string | number, OpcodeParams];

interface ParsedChange {
  readonly action: string;
  readonly at: string | number;
  readonly how: OpcodeParams;
}

function parseChange(change: Change): ParsedChange {
  if (change.length === 3) return { action: change[0], at: change[1], how: change[2] };
  const [what, how] = change;
  return typeof what === "number" ? { action: "modify", at: what, how } : { action: what, at: -1, how };
}

interface Device {
  readonly uuid: string;
  readonly name: string | null;
}

/** Parses a device index, which clients may send as a string. Returns null for a name or UUID. */
function parseIndex(at: string | number): number | null {
  return typeof at === "number" || /^\s*[+-]?\d+\s*$/.test(at) ? Number(at) : null;
}

function deviceIndex(devices: readonly Device[], at: string | number): number | null {
  const number = parseIndex(at);
  const found =
    number === null
      ? devices.findIndex(({ uuid, name }) => uuid === at || name === at)
      : number < 0
        ? devices.length + number
        : number;
  return devices[found] === undefined ? null : found;
}

/** Returns the index at which to insert a device, where -1 appends; null if out of range. */
function insertionIndex(devices: readonly Device[], at: string | number): number | null {
  const index = parseIndex(at);
  if (index === -1) return devices.length;
  return index === null || index < 0 || index > devices.length ? null : index;
}

function invalidInsertion(kind: "Disk" | "NIC", at: string | number, { length }: readonly Device[]) {
  const places = length === 0 ? "0" : `0 to ${length}`;
  return {
    fails: wrongInput(`${kind} cannot be added at index '${at}'; use ${places}, or -1 to append`),
  };
}

function unknownDevice(kind: "Disk" | "NIC", at: string | number): { readonly fails: StepSpec } {
  return { fails: wrongInput(`${kind} index or identifier '${at}' is not known`) };
}

function nicsOf(queries: Queries, { nics: before }: Instance, given: readonly Change[]) {
  if (given.length === 0) return { changes: {}, summary: [] };
  const nics: NicRequest[] = [...before];
  const touched: { readonly uuid: string; readonly action: string; readonly index: number }[] = [];
  for (const { action, at, how } of given.map(parseChange)) {
    const isNew = action === "add";
    const index = isNew ? insertionIndex(nics, at) : deviceIndex(nics, at);
    if (index === null) return isNew ? invalidInsertion("NIC", at, nics) : unknownDevice("NIC", at);
    const known = isNew ? undefined : nics[index];
    if (action === "remove") {
      nics.splice(index, 1);
      touched.push({ uuid: "", action, index });
      continue;
    }
    if (!isNew && action !== "modify")
      throw badRequest("nics", `NICs cannot be ${action}ed; use add, modify or remove`);
    const others = nics.filter((one) => one !== known);
    const nic = parseNic(queries, how, others, known);
    if ("fails" in nic) return nic;
    nics.splice(index, isNew ? 0 : 1, nic);
    touched.push({ uuid: nic.uuid, action, index });
  }
  // Assign the NICs' addresses now, so that the job result can list them.
  const addressed = withAddresses(queries.registry, nics);
  if (typeof addressed === "string") return { fails: wrongState("find an address", addressed) };
  const resolvedNics = withMacs(queries.registry, addressed);
  const summary = touched.flatMap(({ uuid, action, index }): ChangeSummary[] => {
    const resolved = resolvedNics.find((one) => one.uuid === uuid);
    if (resolved === undefined) return action === "remove" ? [[`NIC/${index}`, "remove"]] : [];
    const { mac, ip, mode, link, vlan, network } = resolved;
    const how = `mac=${mac},ip=${ip ?? "None"},mode=${mode ?? "bridged"},link=${link ?? ""},network=${network ?? "None"}`;
    if (action === "add") return [[`nic.${index}`, `add:${how}`]];
    return [
      [`nic.mac/${index}`, mac],
      [`nic.link/${index}`, link ?? ""],
      [`nic.mode/${index}`, mode ?? "bridged"],
      [`nic.vlan/${index}`, vlan ?? ""],
    ];
  });
  return { changes: { nics: resolvedNics }, summary };
}

function disksOf({ disks: before, diskTemplate }: Instance, given: readonly Change[]) {
  if (given.length === 0) return { changes: {}, summary: [] };
  if (!DISK_TEMPLATES[diskTemplate].hasDisks)
    return { fails: wrongInput("Disk operations not supported for diskless instances") };
  const disks = [...before];
  const summary: ChangeSummary[] = [];
  for (const { action, at, how } of given.map(parseChange)) {
    const isNew = action === "add";
    const index = isNew ? insertionIndex(disks, at) : deviceIndex(disks, at);
    if (index === null) return isNew ? invalidInsertion("Disk", at, disks) : unknownDevice("Disk", at);
    const known = disks[index];
    if (isNew) {
      const [disk] = parseDisks([how]);
      if (disk !== undefined) disks.splice(index, 0, disk);
      summary.push([`disk/${index}`, `add:size=${parseDiskSize(how)},mode=rw`]);
    } else if (action === "remove") {
      disks.splice(index, 1);
      summary.push([`disk/${index}`, "remove"]);
    } else if (action === "modify" && known !== undefined) {
      if (how["size"] !== undefined)
        throw badRequest("disks", "Disk size change not possible, use grow-disk");
      const name = (how["name"] ?? known.name) as string | null;
      disks.splice(index, 1, { ...known, name: name === "none" ? null : name });
      summary.push([`disk.name/${index}`, name]);
    } else
      throw badRequest(
        "disks",
        `Disks cannot be ${action}ed: a disk always belongs to one instance; use add, modify or remove`,
      );
  }
  return { changes: { disks }, summary };
}
