import { Type, type Static, type TObject } from "typebox";

import type { MemberId } from "#shared/lib/ids.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { DISK_TEMPLATES, DiskFormat, INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { INSTANCE_GRACE_S_MAX, INSTANCE_NAME_CHARS_MAX, INSTANCES_MAX } from "#shared/registry/limits.ts";
import { METADATA_FIELD } from "#shared/registry/level-6/instance-metadata.ts";
import {
  diskOwnerOf,
  instanceNamed,
  isPinned,
  missingReplicaReason,
} from "#shared/registry/queries/instances.ts";
import { validateDiskOptions, withRoundedDiskSizes } from "#shared/registry/queries/instance-disks.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { validateNicAddresses } from "#shared/registry/queries/networks.ts";
import {
  Count,
  Peer,
  PLAIN_UUID,
  Uuid,
  Tags,
  sortedTags,
} from "#shared/registry/records/shared-field-schemas.ts";
import {
  CpuModel,
  INSTANCE_FIELDS,
  INSTANCE_OPTIONS,
  OPTION_NAMES,
  type Instance,
} from "#shared/registry/records/instance.ts";
import { done, refuse, recordSet, recordDeleted, type Refused, type Done } from "./result-types.ts";
import { updateAddresses } from "./address-ports.ts";
import { possibleAddressesOf, targetsOf } from "#shared/registry/queries/workload-references.ts";
import { rule, type EntryContext } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";
import {
  hasVolumes,
  whyInvalidVolumes,
  whyNoNamedVolumes,
} from "#shared/registry/queries/instance-volumes.ts";
import { memoryOn } from "#shared/registry/queries/host-load.ts";
import { whyInvalidVcpus } from "#shared/model/vcpus.ts";
import { MountPath } from "#shared/model/container-mounts.ts";
import { Health } from "#shared/model/health.ts";
import { Https } from "#shared/model/https.ts";
import { IMAGE_VOLUMES_MAX } from "#shared/model/images.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { validateSite } from "./site-rules.ts";
import { storedBackupInterval } from "#shared/registry/queries/backup-intervals.ts";
import { STOP_S_DEFAULT, stopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";
import { DiskTemplate, InstanceKind } from "#shared/model/instance-reports.ts";
import { Mounts, mountsIn } from "#shared/model/volume-mounts.ts";
import { whyAwayFromVolumes } from "#shared/registry/queries/volumes.ts";
import { syncOwnVolumes } from "./own-volumes.ts";
import { newReplica, swapped } from "./replica-states.ts";

const Name = Type.String({ pattern: `^[\\w-][\\w.-]{0,${INSTANCE_NAME_CHARS_MAX - 1}}$` });
const GraceS = Type.Integer({ minimum: 0, maximum: INSTANCE_GRACE_S_MAX });
const { system: image, memory, vcpus, spindles, disks, nics, params } = INSTANCE_FIELDS;
/** 0 turns scheduled backups off. Null returns to the default. */
const IntervalOrDefault = Nullable(BackupInterval);
/** Null removes either. */
const SERVING_FIELDS = {
  health: Type.Optional(Nullable(Health)),
  https: Type.Optional(Nullable(Https)),
};
/** The fields that commands copy into the record unchanged. */
const COPIED_FIELDS = [
  ...(Object.keys(INSTANCE_FIELDS) as (keyof typeof INSTANCE_FIELDS)[]),
  ...OPTION_NAMES,
  "mounts" as const,
];
export const DELETION_OPTIONS = {
  force: Type.Optional(Type.Boolean()),
  /** Has the host retain the instance's files instead of erasing them. */
  retain: Type.Optional(Type.Boolean()),
};
const InstanceTerm = { uuid: Uuid, term: Count };

const NEW_INSTANCE = {
  uuid: Uuid,
  name: Name,
  kind: InstanceKind,
  cpu_model: Type.Optional(CpuModel),
  backup_interval_h: Type.Optional(BackupInterval),
  ...INSTANCE_OPTIONS,
  ...SERVING_FIELDS,
  ...INSTANCE_FIELDS,
  ...METADATA_FIELD,
  mounts: Type.Optional(Mounts),
  disk_template: DiskTemplate,
  disk_format: Type.Optional(Type.Literal(DiskFormat.const)),
  auto_balance: Type.Boolean(),
  tags: Tags,
  wanted: Type.Enum(["up", "down", "offline"]),
  host: Type.Union([Peer, Type.Null()]),
  /** The host's total memory for instances, in MiB. Guards against concurrent placements on it. */
  memory_room: Type.Optional(Count),
  /** Host for the replica of mirrored disks. */
  secondary: Type.Optional(Peer),
};

/** Creates a standalone instance. If `host` is null, the leader chooses one later. */
const create = rule(NEW_INSTANCE, (state, command, entry) => addInstance(state, command, entry));

/** No command of an instance names an `owner`, so only the owner's reducer can give one. */
export function addInstance(
  state: RegistryState,
  command: Static<TObject<typeof NEW_INSTANCE>>,
  entry: EntryContext,
  owner?: Instance["owner"],
): Done | Refused {
  const { uuid, name, kind, host, wanted: desired, auto_balance, memory_room } = command;
  const format = command.disk_format && { diskFormat: command.disk_format };
  const spec = withRoundedDiskSizes({
    ...pickFields(command, COPIED_FIELDS),
    diskTemplate: command.disk_template,
    ...format,
  });
  const rule = validateDiskOptions({ kind, ...spec });
  if (rule !== null) return refuse("bad_request", { field: "disk_template", rule });
  const duplicate = state.instances.get(uuid) ?? instanceNamed(state, name);
  if (duplicate !== undefined) return refuse("instance_exists", { instance: duplicate.name });
  if (state.instances.size >= INSTANCES_MAX)
    return refuse("limit_reached", { what: "instances", limit: INSTANCES_MAX });
  const error =
    validateInstance({ uuid, kind, ...spec }) ??
    checkMounts(state, { name, host, ...spec }) ??
    checkAddresses(state, { uuid, name, nics: command.nics }) ??
    validateSite(state, uuid, command.https ?? undefined) ??
    validateMirroring(state, command);
  if (error !== null) return error;
  const hostError = host === null ? null : checkHostInService(state, name, host);
  if (hostError !== null) return hostError;
  if (host !== null && spec.memory.max + memoryOn(state, host) > (memory_room ?? Infinity)) {
    const reason = `${nameOf(state, host)} no longer has enough free memory`;
    return refuse("no_host_fits", { instance: name, reasons: [reason] });
  }
  const { index, at } = entry;
  const backupIntervalH = storedBackupInterval(command.backup_interval_h, spec.disks.length > 0);
  return storeInstance(state, {
    uuid,
    name,
    kind,
    ...(owner && { owner }),
    ...spec,
    ...(command.health && { health: command.health }),
    ...(command.https && { https: command.https }),
    ...(command.cpu_model !== undefined && { cpuModel: command.cpu_model }),
    ...(backupIntervalH !== undefined && { backupIntervalH }),
    autoBalance: auto_balance,
    tags: sortedTags(command.tags),
    wanted: desired,
    started: index,
    restarted: 0,
    graceS: STOP_S_DEFAULT.request,
    installed: index,
    made: false,
    host,
    former: null,
    next: null,
    released: host === null,
    term: index,
    source: null,
    ...(command.secondary !== undefined && { replica: newReplica(command.secondary, entry) }),
    createdAt: at,
    changedAt: at,
  });
}

/** Updates the given fields of an instance. Some changes reach a running one only at its next start. */
const change = rule(
  {
    uuid: Uuid,
    system: Type.Optional(image),
    memory: Type.Optional(memory),
    vcpus: Type.Optional(vcpus),
    spindles: Type.Optional(spindles),
    disks: Type.Optional(disks),
    nics: Type.Optional(nics),
    params: Type.Optional(params),
    mounts: Type.Optional(Mounts),
    ...INSTANCE_OPTIONS,
    ...SERVING_FIELDS,
    backup_interval_h: Type.Optional(IntervalOrDefault),
    auto_balance: Type.Optional(Type.Boolean()),
    /** For a stopped container that gets its first volume, or loses its last. */
    disk_template: Type.Optional(Type.Enum(["diskless", "file"])),
    one_off_started: Type.Optional(Type.Literal(true)),
    awaits_data: Type.Optional(Type.Literal(false)),
    /** The host empties this list once it has copied the files. */
    unfilled: Type.Optional(Type.Array(MountPath, { maxItems: IMAGE_VOLUMES_MAX })),
  },
  (state, command, entry) => {
    const { uuid, auto_balance } = command;
    const existing = state.instances.get(uuid);
    if (existing === undefined) return instanceNotFound(uuid);
    const autoBalance = auto_balance ?? existing.autoBalance;
    const { backupIntervalH: before, health: _health, https: _https, awaitsData, ...kept } = existing;
    const others = command.unfilled === undefined ? kept : withoutUnfilled(kept);
    const { health = existing.health, https = existing.https } = command;
    const { backup_interval_h: hours = before, disks: newDisks = existing.disks } = command;
    const backupIntervalH = storedBackupInterval(hours, newDisks.length > 0);
    const { disk_template: diskTemplate = existing.diskTemplate } = command;
    const isConverted = diskTemplate !== existing.diskTemplate;
    if (isConverted && existing.wanted === "up") return desiredStateConflict(existing, "change the disks of");
    if (isConverted && diskTemplate === "file" && existing.diskTemplate !== "diskless")
      return refuse("bad_request", { field: "disk_template", rule: "cannot be changed" });
    const changed = {
      ...pickFields(command, COPIED_FIELDS),
      ...(isConverted && { diskTemplate, made: false, source: null }),
      autoBalance,
      ...(backupIntervalH !== undefined && { backupIntervalH }),
      ...(command.one_off_started && { oneOffStarted: command.one_off_started }),
      ...(awaitsData && command.awaits_data !== false && { awaitsData }),
      ...(command.unfilled?.[0] && { unfilled: { paths: command.unfilled, since: entry.index } }),
      ...(health && { health }),
      ...(https && { https }),
    };
    const next: Instance = withRoundedDiskSizes({ ...others, ...changed });
    const error =
      validateInstance(next, existing.disks) ??
      checkMounts(state, next) ??
      validateSite(state, uuid, command.https ?? undefined) ??
      (command.nics === undefined ? null : checkAddresses(state, next));
    if (error !== null) return error;
    for (const { uuid: disk, size } of existing.disks) {
      const updatedDisk = next.disks.find((one) => one.uuid === disk);
      const isInUse = existing.wanted === "up" && !INSTANCE_KINDS[existing.kind].isVm;
      if (updatedDisk === undefined && isInUse) return desiredStateConflict(existing, "remove a disk from");
      if (updatedDisk !== undefined && updatedDisk.size < size)
        return refuse("change_refused", {
          what: `shrink a disk of ${existing.name}`,
          reason: "disks only grow",
        });
    }
    if (canonicalJson(next) === canonicalJson(existing)) return done([]);
    return putInstance(state, next, entry);
  },
);

const rename = rule({ uuid: Uuid, name: Name }, (state, { uuid, name }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing === undefined) return instanceNotFound(uuid);
  if (existing.wanted === "up") return desiredStateConflict(existing, "rename");
  const holder = instanceNamed(state, name);
  if (holder !== undefined && holder.uuid !== uuid)
    return refuse("instance_exists", { instance: holder.name });
  return name === existing.name ? done([]) : putInstance(state, { ...existing, name }, entry);
});

/** Starts an instance, including one that exited by itself. A running instance is unaffected. */
const start = rule({ uuid: Uuid }, (state, { uuid }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing === undefined) return instanceNotFound(uuid);
  if (existing.deleting) return refuse("instance_not_found", { instance: existing.name });
  if (existing.wanted === "offline") return desiredStateConflict(existing, "start");
  const { awaitsBackup: _ended, ...others } = existing;
  return putInstance(state, { ...others, wanted: "up", started: entry.index }, entry);
});

/** Sets an instance's desired state to `offline` if requested, else to `down`, even from `offline`. */
const stop = rule(
  {
    uuid: Uuid,
    grace_s: Type.Optional(GraceS),
    offline: Type.Optional(Type.Boolean()),
    /** Sets or clears `awaitsBackup`. A start clears it too. */
    awaits_backup: Type.Optional(Type.Boolean()),
  },
  (state, { uuid, offline = false, ...command }, entry) => {
    const existing = state.instances.get(uuid);
    if (existing === undefined) return instanceNotFound(uuid);
    if (offline && existing.wanted === "up") return desiredStateConflict(existing, "take offline");
    const desired = offline ? "offline" : "down";
    const { awaitsBackup, ...others } = withoutMigration(existing);
    const awaited = (command.awaits_backup ?? awaitsBackup) && {
      awaitsBackup: awaitsBackup ?? existing.wanted,
    };
    const graceS = command.grace_s ?? stopTimeoutOf(state, existing) ?? STOP_S_DEFAULT.request;
    return putInstance(state, { ...others, ...awaited, wanted: desired, graceS }, entry);
  },
);

const restart = rule({ uuid: Uuid, grace_s: Type.Optional(GraceS) }, (state, { uuid, grace_s }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing === undefined) return instanceNotFound(uuid);
  if (existing.wanted !== "up") return desiredStateConflict(existing, "restart");
  const graceS = grace_s ?? stopTimeoutOf(state, existing) ?? STOP_S_DEFAULT.request;
  return putInstance(state, { ...withoutMigration(existing), restarted: entry.index, graceS }, entry);
});

/**
 * Installs the current or a new image on the first disk. With `keep_data`, an instance with more disks or a volume
 * stays `made`, so that neither a move nor a failover leaves them behind.
 */
const reinstall = rule(
  {
    uuid: Uuid,
    system: Type.Optional(image),
    params: Type.Optional(params),
    keep_data: Type.Optional(Type.Literal(true)),
  },
  (state, { uuid, keep_data: keepsData = false, ...changes }, entry) => {
    const existing = state.instances.get(uuid);
    if (existing === undefined) return instanceNotFound(uuid);
    if (existing.wanted === "up") return desiredStateConflict(existing, "reinstall");
    const replica = existing.replica && { replica: newReplica(existing.replica.host, entry) };
    const emptied =
      keepsData && (existing.disks.length > 1 || hasVolumes(existing)) ? {} : { made: false, source: null };
    const reinstalled = { installed: entry.index, ...emptied, ...replica };
    const { system: newImage = existing.system, params: newParams = existing.params } = changes;
    const others = withoutUnfilled(existing);
    return putInstance(state, { ...others, system: newImage, params: newParams, ...reinstalled }, entry);
  },
);

/** Submitted once the instance's disks exist: by the waiting job, and by the host before the instance uses them. */
const markDisksCreated = rule({ uuid: Uuid }, (state, { uuid }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing === undefined) return instanceNotFound(uuid);
  return existing.made ? done([]) : putInstance(state, { ...existing, made: true }, entry);
});

/**
 * Has the host stop the instance and remove its disks, then deletes the record. With `force` the record is deleted
 * immediately, and the data stays on the host.
 */
const drop = rule({ uuid: Uuid, ...DELETION_OPTIONS }, (state, command, entry) => {
  const { uuid, force = false } = command;
  const existing = state.instances.get(uuid);
  if (existing === undefined) return instanceNotFound(uuid);
  const holder = existing.host ?? (existing.released ? null : existing.former);
  if (force || holder === null || !state.members.has(holder)) return remove(state, uuid);
  if (existing.deleting) return done([]);
  const stays = existing.host === null ? hostAssignment(existing, holder, entry) : {};
  const deleting: Instance = { ...withoutMigration(existing), ...stays, wanted: "down", deleting: true };
  return putInstance(state, command.retain === true ? { ...deleting, retainsFiles: true } : deleting, entry);
});

/** Submitted by the instance's host once it has removed all of the instance's data. */
const deleted = rule(InstanceTerm, (state, { uuid, term }) => {
  const existing = state.instances.get(uuid);
  if (existing?.term !== term || existing.deleting === undefined) return staleInstance(uuid);
  return remove(state, uuid);
});

/** Keeps capacity for an instance on the host that it is about to move to. Null, or the move itself, ends that. */
const reserve = rule({ uuid: Uuid, host: Nullable(Peer) }, (state, { uuid, host }) => {
  const existing = state.instances.get(uuid);
  if (existing === undefined) return host === null ? done([]) : instanceNotFound(uuid);
  const hostError = host === null ? null : checkHostInService(state, existing.name, host);
  if (hostError !== null) return hostError;
  const { reservedOn: _former, ...others } = existing;
  return storeInstance(state, host === null ? others : { ...others, reservedOn: host });
});

/**
 * Revokes an instance from its host, which stops it and submits `instance.released`; `next` then takes over immediately
 * (if null, the leader picks a host). An already released instance goes straight to `next`.
 */
const release = rule(
  { uuid: Uuid, next: Type.Union([Peer, Type.Null()]), term: Type.Optional(Count) },
  (state, { uuid, next, term }, entry) => {
    const existing = state.instances.get(uuid);
    if (existing === undefined) return instanceNotFound(uuid);
    if (existing.term !== (term ?? existing.term) || existing.deleting) return staleInstance(uuid);
    const hostError =
      checkMounts(state, { ...existing, host: next }) ??
      (next === null ? null : checkCanMoveTo(state, existing, next));
    if (hostError !== null) return hostError;
    if (existing.host === null) {
      const now = existing.released && next !== null ? hostAssignment(existing, next, entry) : { next };
      const { reservedOn: _ended, ...others } = existing;
      return putInstance(state, { ...others, ...now }, entry);
    }
    if (existing.host === next) return done([]);
    const releasing = { host: null, former: existing.host, next, released: false, term: entry.index };
    return putInstance(state, { ...withoutMigration(existing), ...releasing }, entry);
  },
);

/** Submitted by the previous host: the instance has stopped and will not restart there unless reassigned. */
const released = rule(InstanceTerm, (state, { uuid, term }, entry) => {
  const existing = state.instances.get(uuid);
  const former = existing?.host ?? existing?.former ?? null;
  if (existing?.term !== term || existing.released || former === null) return staleInstance(uuid);
  const { next } = existing;
  const stopped = withoutExemption(withoutMigration(existing));
  if (next === null && !isPinned(existing)) {
    const free = { host: null, former, next, released: true, term: entry.index };
    return putInstance(state, { ...stopped, ...free }, entry);
  }
  // If the next host can no longer take the instance, it stays on the previous one.
  const newHost = next !== null && checkCanMoveTo(state, existing, next) === null ? next : former;
  const diskHost = existing.source ?? former;
  const source = isPinned(existing) && existing.made && diskHost !== newHost ? diskHost : null;
  const assigned = hostAssignment(existing, newHost, entry);
  return putInstance(state, { ...stopped, ...assigned, former, source }, entry);
});

/** Submitted by the leader to assign a host, once no host can still be running the instance. */
const place = rule({ ...InstanceTerm, host: Peer }, (state, { uuid, term, host }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing?.term !== term || existing.host !== null || existing.deleting) return staleInstance(uuid);
  if (existing.unfencedAt !== undefined) return staleInstance(uuid);
  const hostError = checkCanMoveTo(state, existing, host);
  if (hostError !== null) return hostError;
  const diskHost = existing.source ?? existing.former;
  if (isPinned(existing) && existing.made && diskHost !== null && diskHost !== host) {
    const reason = `its disks are on ${nameOf(state, diskHost)}`;
    return refuse("change_refused", { what: `start ${existing.name} on ${nameOf(state, host)}`, reason });
  }
  return putInstance(state, { ...existing, ...hostAssignment(existing, host, entry), source: null }, entry);
});

/** Submitted by an instance's new host once all disks have arrived; the source may then delete its copies. */
const arrived = rule(InstanceTerm, (state, { uuid, term }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing?.term !== term || existing.host === null) return staleInstance(uuid);
  return putInstance(state, { ...existing, source: null }, entry);
});

export const instanceRules = {
  "instance.create": create,
  "instance.change": change,
  "instance.rename": rename,
  "instance.start": start,
  "instance.stop": stop,
  "instance.restart": restart,
  "instance.reinstall": reinstall,
  "instance.made": markDisksCreated,
  "instance.delete": drop,
  "instance.deleted": deleted,
  "instance.reserve": reserve,
  "instance.release": release,
  "instance.released": released,
  "instance.place": place,
  "instance.arrived": arrived,
};

/**
 * Cancels any live migration: the instance stops on its current host, and transferred state is discarded. A reservation
 * for a move ends too.
 */
export function withoutMigration({
  migration: _ended,
  cameBy: _over,
  reservedOn: _used,
  ...instance
}: Instance): Instance {
  return instance;
}

function withoutUnfilled({ unfilled: _ended, ...instance }: Instance): Instance {
  return instance;
}

export function withoutExemption({ unfencedAt: _ended, ...instance }: Instance): Instance {
  return instance;
}

/** Returns the fields that assign an instance to `host`. If it held the disk replica, the hosts swap roles. */
export function hostAssignment(instance: Instance, host: MemberId, entry: EntryContext) {
  const { replica } = instance;
  const roles = replica?.host === host && { replica: swapped(replica, diskOwnerOf(instance) ?? host, entry) };
  return { host, next: null, released: false, term: entry.index, ...roles };
}

/** An instance must be on the host of its named volumes. */
export function checkMounts(
  state: RegistryState,
  instance: Pick<Instance, "name" | "host" | "mounts" | "disks" | "diskTemplate">,
): Refused | null {
  const { name, host, mounts } = instance;
  const rule = whyNoNamedVolumes(instance);
  if (rule !== null) return refuse("bad_request", { field: "volumes", rule });
  const reason = whyAwayFromVolumes(state, mounts, host);
  const subject = host === null ? "a host that is chosen later" : nameOf(state, host);
  return reason === null
    ? null
    : refuse("no_host_fits", { instance: name, reasons: [`${subject} ${reason}`] });
}

function validateMirroring(
  state: RegistryState,
  spec: Pick<Instance, "name" | "kind" | "host"> & {
    readonly disk_template: Instance["diskTemplate"];
    readonly secondary?: MemberId;
  },
): Refused | null {
  const { name, kind, host, secondary } = spec;
  const wrong = (rule: string) => refuse("bad_request", { field: "disk_template", rule });
  if (!DISK_TEMPLATES[spec.disk_template].isMirrored)
    return secondary === undefined ? null : wrong("only drbd has a secondary host");
  if (!INSTANCE_KINDS[kind].isVm) return wrong("drbd is for virtual machines");
  if (host === null || secondary === undefined || secondary === host) return wrong("drbd needs two hosts");
  return checkHostInService(state, name, secondary);
}

export function checkCanMoveTo(state: RegistryState, instance: Instance, peer: MemberId): Refused | null {
  const reason = missingReplicaReason(instance, peer);
  if (reason === null) return checkHostInService(state, instance.name, peer);
  return refuse("no_host_fits", { instance: instance.name, reasons: [`${nameOf(state, peer)} ${reason}`] });
}

function validateInstance(
  {
    uuid,
    kind,
    memory,
    vcpus,
    disks,
    diskTemplate,
  }: Pick<Instance, "uuid" | "vcpus" | "kind" | "memory" | "disks" | "diskTemplate">,
  before?: Instance["disks"],
) {
  if (![uuid, ...disks.map((disk) => disk.uuid)].every((one) => PLAIN_UUID.test(one)))
    return refuse("bad_request", { field: "uuid", rule: "may contain only letters, digits, _ and -" });
  const cpuRule = whyInvalidVcpus(kind, vcpus);
  if (cpuRule !== null) return refuse("bad_request", { field: "vcpus", rule: cpuRule });
  if (memory.min > memory.max)
    return refuse("bad_request", { field: "memory", rule: "the minimum must not be above the maximum" });
  if (!DISK_TEMPLATES[diskTemplate].hasDisks && disks.length > 0)
    return refuse("bad_request", { field: "disks", rule: "must be empty for a diskless instance" });
  if (new Set(disks.map(({ uuid }) => uuid)).size < disks.length)
    return refuse("bad_request", { field: "disks", rule: "every disk must have a unique UUID" });
  const rule = whyInvalidVolumes({ kind, disks }, before);
  return rule === null ? null : refuse("bad_request", { field: "disks", rule });
}

/** Rechecks NIC addresses at apply time, since two instances may request the same one concurrently. */
function checkAddresses(
  state: RegistryState,
  instance: Pick<Instance, "uuid" | "name" | "nics">,
): Refused | null {
  const reason = validateNicAddresses(state, instance);
  const what = `connect ${instance.name}`;
  return reason === null ? null : refuse("change_refused", { what, reason });
}

export function checkHostInService(state: RegistryState, instance: string, peer: MemberId): Refused | null {
  const member = state.members.get(peer);
  if (member === undefined) return refuse("member_not_found", { peer });
  const { name, status, outOfService } = member;
  const reason = status === "joining" ? "has not joined yet" : `is ${outOfService}`;
  if (status === "active" && outOfService === undefined) return null;
  return refuse("no_host_fits", { instance, reasons: [`${name} ${reason}`] });
}

export function putInstance(state: RegistryState, instance: Instance, { at }: EntryContext): Done {
  return storeInstance(state, { ...instance, changedAt: at });
}

function storeInstance(state: RegistryState, { mounts, ...others }: Instance): Done {
  const instance = { ...others, ...mountsIn(mounts) };
  const { uuid } = instance;
  const before = possibleAddressesOf(state.instances.get(uuid));
  state.instances.set(uuid, instance);
  return done([
    recordSet("instances", uuid),
    ...updateAddresses(state, before, targetsOf(state, instance).addresses),
    ...syncOwnVolumes(state, uuid),
  ]);
}

function remove(state: RegistryState, uuid: string): Done {
  const before = possibleAddressesOf(state.instances.get(uuid));
  state.instances.delete(uuid);
  return done([
    recordDeleted("instances", uuid),
    ...updateAddresses(state, before, []),
    ...syncOwnVolumes(state, uuid),
  ]);
}

export function instanceNotFound(instance: string): Refused {
  return refuse("instance_not_found", { instance });
}

function desiredStateConflict({ name, wanted: desired }: Instance, what: string): Refused {
  return refuse("instance_marked", { instance: name, wanted: desired, what });
}

export function staleInstance(uuid: string): Refused {
  const reason = "it was modified concurrently; try again";
  return refuse("change_refused", { what: `assign a host to instance ${uuid}`, reason });
}
