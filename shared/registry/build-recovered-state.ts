import { AppError } from "#shared/errors/app-error.ts";
import { RECOVERY_ID_GAP, RECOVERY_INDEX_GAP } from "#shared/lib/limits.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { rehashRecords } from "./state-hash.ts";
import { LOG_TIME_JUMP_MS_MAX } from "./limits.ts";
import { instancesByName, isPinned } from "#shared/registry/queries/instances.ts";
import type { Replica } from "#shared/registry/records/replica.ts";
import { ownsMemberSlot, membersByUid } from "#shared/registry/queries/members.ts";
import { tokensById } from "#shared/registry/queries/join-tokens.ts";
import {
  addressChangeOf,
  inheritedMemberFields,
  pickMemberFields,
  type Member,
  type NewMember,
} from "#shared/registry/records/member.ts";
import { rackOf, sharedSettings, findDuplicateMember } from "#shared/registry/reducers/join-admission.ts";
import { recordSet, recordDeleted, type Touched } from "#shared/registry/reducers/result-types.ts";
import { vacateMemberSlot } from "#shared/registry/reducers/member-replacement.ts";
import type { RegistryState } from "./state.ts";
import { COLLECTIONS } from "./tables.ts";
import { updateRecordVersions } from "./record-versions.ts";
import { deleteJoinTokens } from "#shared/registry/reducers/join-token.ts";
import { ancestryAfterRecovery } from "#shared/registry/queries/backup-ids.ts";
import { usesData } from "#shared/registry/queries/awaited-data.ts";
import { recoverTasks } from "#shared/registry/reducers/task.ts";
import { forgetOriginalHosts } from "./forget-original-hosts.ts";
import { atSupportedLevel } from "./raise-copy.ts";
import { storeVolume } from "./reducers/own-volumes.ts";
import { markedBehind } from "./reducers/replica-states.ts";

/** Default uid of a recovering host, as in Redis Enterprise's bootstrap requests. */
const FIRST_UID = 1;

export interface Recovery {
  /** Current details of the recovering host. */
  readonly member: NewMember;
  /** The member uid that the host assumes. If null: the member with its peer ID, UUID or name, else uid 1. */
  readonly uid: number | null;
  /** Allows the host's rack to differ from that of the member it replaces. */
  readonly overrideRackId?: boolean;
  /** Makes the recovered cluster a rehearsal. The copy of a rehearsal always yields one. */
  readonly isRehearsal?: boolean;
  readonly at: EpochMs;
  readonly incarnation: number;
  /** A random id, which distinguishes this recovery's backups from those of all others. Without it, they share a tag. */
  readonly lineage?: string;
}

/**
 * Builds the state with which a single host recovers a cluster from a registry copy after quorum is lost. Does not
 * modify the copy. The state has this version's rules level, whatever the copy's.
 *
 * Nothing that lost members hold may match the new state: the index and ID counters jump, the term increases, and all
 * other members are failed until they rejoin. Unfinished joins are dropped with their peer IDs, as are unused join
 * tokens, which pin lost members. Primaries are cleared because they may have changed since the copy; the leader waits,
 * then picks the most advanced node. Idempotency keys and other members' sessions are retained, so retries stay
 * idempotent.
 *
 * Throws an `AppError`: `config_error` for `node.identity.uid` if the host cannot assume that uid, or an admission
 * error for settings and racks.
 */
export function recoverState(copy: Readonly<RegistryState>, recovery: Recovery): RegistryState {
  const state = atSupportedLevel(copy);
  const { cluster } = state;
  if (cluster === null) {
    throw new AppError("config_error", {
      field: "action",
      rule: "the registry copy does not contain a cluster",
    });
  }
  advance(state, recovery.at);
  const { isRehearsal = false, member } = recovery;
  const forgotten = isRehearsal ? forgetOriginalHosts(state, member.software_version) : [];
  const { slot, record } = ownRecord(state, recovery);
  // The host's start count may have been reset; a lower session number would be rejected as stale forever.
  state.sessions.delete(record.peer);
  const { incarnation, lineage } = recovery;
  const ancestry = lineage && ancestryAfterRecovery(state, { lineage, atMs: state.at });
  state.cluster = { ...cluster, incarnation, recoveredAt: state.at, ...(ancestry && { ancestry }) };
  if (isRehearsal) state.cluster = { ...state.cluster, rehearsal: { started: [] } };
  const touched: readonly Touched[] = [
    ...forgotten,
    recordSet("cluster", ""),
    ...takeSlot(state, slot, record),
    ...failOthers(state, record),
    ...dropTokens(state),
    ...resetPrimaries(state),
    ...recoverTasks(state, { index: state.index, at: state.at, by: "agent" }),
    ...unassignInstances(state),
    ...distrustVolumeReplicas(state),
    ...markUsersOfData(state),
  ];
  updateRecordVersions(state, touched);
  rehashRecords(state, touched);
  return state;
}

/** Advances log time as an entry would: never backwards, and a clock jump expires nothing early. */
function advance(state: RegistryState, at: EpochMs): void {
  const passedMs = Math.max(0, at - state.at);
  state.at = epochMs(state.at + passedMs);
  state.elapsedMs += Math.min(passedMs, LOG_TIME_JUMP_MS_MAX);
  state.index += RECOVERY_INDEX_GAP;
  state.term += 1;
  for (const { name, counter } of COLLECTIONS) {
    // Audit entry IDs are never referenced, so a recovery need not advance their counter.
    if (counter !== null && name !== "audit") state[counter] += RECOVERY_ID_GAP;
  }
}

/** Returns the member slot that the recovering host takes, and its new record. Rejects duplicate identities. */
function ownRecord(
  state: Readonly<RegistryState>,
  { member, uid, overrideRackId = false }: Recovery,
): { readonly slot: Member; readonly record: Member } {
  const { peer } = member;
  if (state.tombstones.has(peer)) throw new AppError("member_removed", { peer });
  const slot = findSlot(state, member, uid);
  const duplicate = findDuplicateMember(state, member, slot);
  if (duplicate !== undefined) {
    throw invalidUidError(
      `this host has the same name or UUID as member ${duplicate.uid} (${duplicate.name})`,
    );
  }
  const settings = sharedSettings(state, member);
  if (!settings.ok) throw AppError.of(settings.refusal);
  const rack = rackOf(state, member, slot, overrideRackId);
  if (!rack.ok) throw AppError.of(rack.refusal);
  const isSamePeer = slot.peer === peer;
  const tookOverAt = isSamePeer ? slot.tookOverAt : state.at;
  const record: Member = {
    ...pickMemberFields(member),
    ...settings.inherited,
    rack_id: rack.rackId,
    uid: slot.uid,
    status: "active",
    addedAt: isSamePeer ? slot.addedAt : state.at,
    failedAt: null,
    ...(tookOverAt === undefined ? {} : { tookOverAt }),
    ...inheritedMemberFields(slot),
    ...addressChangeOf(slot, member.addr, state.index),
  };
  return { slot, record };
}

function findSlot(
  state: Readonly<RegistryState>,
  { peer, uuid, name }: NewMember,
  uid: number | null,
): Member {
  const members = membersByUid(state);
  const itself = state.members.get(peer);
  if (itself !== undefined) {
    if (uid === null || uid === itself.uid) return itself;
    throw invalidUidError(`this host is already a member, with uid ${itself.uid}`);
  }
  const alike = members.find((one) => one.uuid === uuid) ?? members.find((one) => one.name === name);
  const targetUid = uid ?? alike?.uid ?? FIRST_UID;
  const slot = members.find((one) => one.uid === targetUid);
  if (slot === undefined) throw invalidUidError(`the registry copy has no member with uid ${targetUid}`);
  return slot;
}

function takeSlot(state: RegistryState, slot: Member, record: Member): Touched[] {
  const cleared = slot.peer === record.peer ? [] : vacateMemberSlot(state, slot, record, state.index);
  state.members.set(record.peer, record);
  return [...cleared, recordSet("members", record.peer)];
}

/** Marks all members but the recovering host as failed; those already failed keep their `failedAt`. */
function failOthers(state: RegistryState, own: Member): Touched[] {
  const others = membersByUid(state).filter(({ peer, failedAt }) => peer !== own.peer && failedAt === null);
  return others.map((other): Touched => {
    const { peer } = other;
    if (ownsMemberSlot(other)) {
      state.members.set(peer, { ...other, failedAt: state.at });
      return recordSet("members", peer);
    }
    state.members.delete(peer);
    state.tombstones.set(peer, state.index);
    return recordDeleted("members", peer);
  });
}

function dropTokens(state: RegistryState): Touched[] {
  const unused = tokensById(state).filter(({ usedBy }) => usedBy === null);
  return deleteJoinTokens(state, unused);
}

/** Clears all primaries. Their terms jump with the index, which invalidates reports about earlier terms. */
function resetPrimaries(state: RegistryState): Touched[] {
  const primaries = [...state.masters.values()].toSorted((a, b) => byText(a.replicaset, b.replicaset));
  // The in-sync replicas may have changed since the registry copy being recovered was taken.
  for (const { synced: _synced, among: _among, endedIn: _endedIn, ...existing } of primaries) {
    const former = existing.node ?? existing.former;
    const free = { node: null, former, next: null, released: false, position: null };
    state.masters.set(existing.replicaset, { ...existing, ...free, term: state.index });
  }
  return primaries.map(({ replicaset }) => recordSet("masters", replicaset));
}

/**
 * Unassigns instances, which may have moved since the copy; the leader waits until old leases expire. Instances with
 * disks on only one host stay assigned. All disk replicas are marked as behind.
 */
function unassignInstances(state: RegistryState): Touched[] {
  const held = instancesByName(state).filter((one) => one.host !== null && !isPinned(one));
  for (const existing of held) {
    const { host } = existing;
    state.instances.set(existing.uuid, {
      ...existing,
      host: null,
      former: host,
      next: host,
      term: state.index,
    });
  }
  const mirrored = instancesByName(state).filter((one) => one.replica !== undefined);
  for (const existing of mirrored) {
    const replica = markedBehind(existing.replica as Replica, state);
    state.instances.set(existing.uuid, { ...existing, replica, next: existing.former });
  }
  const uuids = new Set([...held, ...mirrored].map(({ uuid }) => uuid));
  return [...uuids].map((uuid) => recordSet("instances", uuid));
}

/** A volume's owner may have written alone since the copy. */
function distrustVolumeReplicas(state: RegistryState): Touched[] {
  return [...state.volumes.values()].flatMap(({ replica, ...volume }) =>
    storeVolume(state, { ...volume, next: null, ...(replica && { replica: markedBehind(replica, state) }) }),
  );
}

/** An instance that an earlier recovery has marked may be stopped for its restore, so it keeps that mark. */
function markUsersOfData(state: RegistryState): Touched[] {
  const users = instancesByName(state).filter((one) => !one.deleting && usesData(state, one));
  for (const one of users) state.instances.set(one.uuid, { awaitsData: one.wanted, ...one });
  return users.map(({ uuid }) => recordSet("instances", uuid));
}

function invalidUidError(rule: string): AppError {
  return new AppError("config_error", { field: "node.identity.uid", rule });
}
