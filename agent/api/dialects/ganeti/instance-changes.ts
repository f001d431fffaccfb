import type { Queries } from "#agent/api/ports.ts";
import { withAddresses, withMacs, type WantedNic } from "#shared/instances/cards.ts";
import type { changeInstance } from "#shared/instances/work.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import { withoutSecrets, withSecretsKept } from "#shared/lib/secrets.ts";
import { DISK_TEMPLATES, INSTANCE_KINDS } from "#shared/model/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { badRequest } from "./errors.ts";
import { hvparamsIn } from "./hypervisors.ts";
import { beparamsIn, diskSizeIn, disksIn, memoryOf, nicIn, textsIn } from "./instance-wish.ts";
import { givenIn, type Parameters as Given } from "./parameters.ts";
import { wrongInput, wrongState } from "./sentences.ts";

type Changes = Parameters<typeof changeInstance>[2];

/** One change as listed in the job result, such as `["be/vcpus", 2]`. */
type Told = readonly [what: string, value: unknown];

/** The requested instance changes, or a step that fails the job. */
export type Wanted =
  | { readonly changes: Changes; readonly told: readonly Told[] }
  | { readonly fails: StepWish };

/** Parses an instance modification. Throws `bad_request` for malformed input. */
export function changesOf(queries: Queries, instance: Instance, params: Given): Wanted {
  const said = (params["hvparams"] ?? {}) as Given;
  const hvparams = hvparamsIn(instance.kind, merged("hvparams", instance.hvparams ?? {}, said));
  if (typeof hvparams === "string") return { fails: wrongInput(hvparams) };
  const isSaid = Object.keys(said).length > 0 && INSTANCE_KINDS[instance.kind].isMachine;
  if (params["disk_template"] !== undefined && params["disk_template"] !== instance.diskTemplate)
    return {
      fails: wrongInput(`Conversion from the '${instance.diskTemplate}' disk template is not supported`),
    };
  const nics = nicsOf(queries, instance, (params["nics"] ?? []) as readonly Change[]);
  if ("fails" in nics) return nics;
  const disks = disksOf(instance, (params["disks"] ?? []) as readonly Change[]);
  if ("fails" in disks) return disks;
  const backend = backendOf(instance, givenIn(params["beparams"]));
  const system = params["os_name"] as string | undefined;
  const own = (params["osparams"] ?? {}) as Given;
  const changes = {
    ...backend.changes,
    ...nics.changes,
    ...disks.changes,
    ...(isSaid && { hvparams }),
    ...(system === undefined ? {} : { system }),
    ...(Object.keys(own).length === 0 ? {} : { params: mergedParams(instance, own) }),
  };
  const told = [
    ...disks.told,
    ...nics.told,
    ...Object.entries(isSaid ? said : {}).map(([name, value]): Told => [`hv/${name}`, value]),
    ...backend.told,
    ...Object.entries(withoutSecrets(own)).map(([name, value]): Told => [`os/${name}`, value]),
  ];
  return { changes, told };
}

export function mergedParams({ params }: Instance, given: Given): Record<string, string> {
  return merged("osparams", params, withSecretsKept(given, params));
}

/** Merges parameters. `default` or null removes a value. */
function merged(what: string, params: Instance["params"], given: Given): Record<string, string> {
  const kept = Object.entries(params).filter(([name]) => !Object.hasOwn(given, name));
  const said = Object.entries(given).filter(([, value]) => value !== "default" && value !== null);
  return { ...Object.fromEntries(kept), ...textsIn(what, Object.fromEntries(said)) };
}

function backendOf(instance: Instance, given: Given) {
  const { vcpus, spindles, auto_balance, ...memory } = beparamsIn(given);
  const changes = {
    ...(Object.keys(memory).length === 0 ? {} : { memory: memoryOf(memory, instance.memory) }),
    ...(vcpus === undefined ? {} : { vcpus }),
    ...(spindles === undefined ? {} : { spindles }),
    ...(auto_balance === undefined ? {} : { auto_balance }),
  };
  return { changes, told: Object.entries(given).map(([name, value]): Told => [`be/${name}`, value]) };
}

/** A NIC or disk change: `["add", {…}]`, `[0, {…}]`, or `["modify", -1, {…}]` with an index, name or UUID. */
type Change = readonly [string | number, Given] | readonly [string, string | number, Given];

interface Read {
  readonly action: string;
  readonly at: string | number;
  readonly how: Given;
}

function read(change: Change): Read {
  if (change.length === 3) return { action: change[0], at: change[1], how: change[2] };
  const [what, how] = change;
  return typeof what === "number" ? { action: "modify", at: what, how } : { action: what, at: -1, how };
}

interface Part {
  readonly uuid: string;
  readonly name: string | null;
}

/** Parses a device index, which clients may send as a string. Returns null for a name or UUID. */
function numberIn(at: string | number): number | null {
  return typeof at === "number" || /^\s*[+-]?\d+\s*$/.test(at) ? Number(at) : null;
}

/** Resolves an index, name or UUID to the device's index; null if there is no such device. */
function placeOf(parts: readonly Part[], at: string | number): number | null {
  const number = numberIn(at);
  const found =
    number === null
      ? parts.findIndex(({ uuid, name }) => uuid === at || name === at)
      : number < 0
        ? parts.length + number
        : number;
  return parts[found] === undefined ? null : found;
}

/** Returns the index at which to insert a device, where -1 appends; null if out of range. */
function entryOf(parts: readonly Part[], at: string | number): number | null {
  const place = numberIn(at);
  if (place === -1) return parts.length;
  return place === null || place < 0 || place > parts.length ? null : place;
}

function noEntry(kind: "Disk" | "NIC", at: string | number, { length }: readonly Part[]) {
  const places = length === 0 ? "0" : `0 to ${length}`;
  return {
    fails: wrongInput(`${kind} cannot be added at '${at}': it can be at ${places}, or -1 for the end`),
  };
}

function unknownPart(kind: "Disk" | "NIC", at: string | number): { readonly fails: StepWish } {
  return { fails: wrongInput(`${kind} index or identifier '${at}' is not known`) };
}

function nicsOf(queries: Queries, { nics: before }: Instance, given: readonly Change[]) {
  if (given.length === 0) return { changes: {}, told: [] };
  const nics: WantedNic[] = [...before];
  const touched: { readonly uuid: string; readonly action: string; readonly place: number }[] = [];
  for (const { action, at, how } of given.map(read)) {
    const isNew = action === "add";
    const place = isNew ? entryOf(nics, at) : placeOf(nics, at);
    if (place === null) return isNew ? noEntry("NIC", at, nics) : unknownPart("NIC", at);
    const known = isNew ? undefined : nics[place];
    if (action === "remove") {
      nics.splice(place, 1);
      touched.push({ uuid: "", action, place });
      continue;
    }
    if (!isNew && action !== "modify") throw badRequest("nics", `Network cards cannot be ${action}ed`);
    const nic = nicIn(
      queries,
      how,
      nics.filter((one) => one !== known),
      known,
    );
    if ("fails" in nic) return nic;
    nics.splice(place, isNew ? 0 : 1, nic);
    touched.push({ uuid: nic.uuid, action, place });
  }
  // Assign addresses now, so that the job result can list them.
  const addressed = withAddresses(queries.registry, nics);
  if (typeof addressed === "string") return { fails: wrongState("find an address", addressed) };
  const cards = withMacs(queries.registry, addressed);
  const told = touched.flatMap(({ uuid, action, place }): Told[] => {
    const card = cards.find((one) => one.uuid === uuid);
    if (card === undefined) return action === "remove" ? [[`NIC/${place}`, "remove"]] : [];
    const { mac, ip, mode, link, vlan, network } = card;
    const how = `mac=${mac},ip=${ip ?? "None"},mode=${mode ?? "bridged"},link=${link ?? ""},network=${network ?? "None"}`;
    if (action === "add") return [[`nic.${place}`, `add:${how}`]];
    return [
      [`nic.mac/${place}`, mac],
      [`nic.link/${place}`, link ?? ""],
      [`nic.mode/${place}`, mode ?? "bridged"],
      [`nic.vlan/${place}`, vlan ?? ""],
    ];
  });
  return { changes: { nics: cards }, told };
}

function disksOf({ disks: before, diskTemplate }: Instance, given: readonly Change[]) {
  if (given.length === 0) return { changes: {}, told: [] };
  if (!DISK_TEMPLATES[diskTemplate].hasDisks)
    return { fails: wrongInput("Disk operations not supported for diskless instances") };
  const disks = [...before];
  const told: Told[] = [];
  for (const { action, at, how } of given.map(read)) {
    const isNew = action === "add";
    const place = isNew ? entryOf(disks, at) : placeOf(disks, at);
    if (place === null) return isNew ? noEntry("Disk", at, disks) : unknownPart("Disk", at);
    const known = disks[place];
    if (isNew) {
      const [disk] = disksIn([how]);
      if (disk !== undefined) disks.splice(place, 0, disk);
      told.push([`disk/${place}`, `add:size=${diskSizeIn(how)},mode=rw`]);
    } else if (action === "remove") {
      disks.splice(place, 1);
      told.push([`disk/${place}`, "remove"]);
    } else if (action === "modify" && known !== undefined) {
      if (how["size"] !== undefined)
        throw badRequest("disks", "Disk size change not possible, use grow-disk");
      const name = (how["name"] ?? known.name) as string | null;
      disks.splice(place, 1, { ...known, name: name === "none" ? null : name });
      told.push([`disk.name/${place}`, name]);
    } else throw badRequest("disks", `Disks cannot be ${action}ed: they belong to their instance`);
  }
  return { changes: { disks }, told };
}
