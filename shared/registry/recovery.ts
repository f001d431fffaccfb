import { AppError } from "#shared/errors/app-error.ts";
import { RECOVERY_ID_GAP, RECOVERY_INDEX_GAP } from "#shared/lib/limits.ts";
import { byText } from "#shared/lib/order.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { remark } from "#shared/registry/fingerprint.ts";
import { LOG_LEAP_MS_MAX } from "#shared/registry/limits.ts";
import { instancesByName, isPinned } from "#shared/registry/queries/instances.ts";
import type { Replica } from "#shared/registry/records/instance.ts";
import { hasPlace, membersByUid } from "#shared/registry/queries/members.ts";
import { tokensById } from "#shared/registry/queries/tokens.ts";
import { ofPlace, plainMember, type Member, type NewMember } from "#shared/registry/records/member.ts";
import { rackOf, sharedSettings, twinOf } from "#shared/registry/reducers/admission.ts";
import type { Touched } from "#shared/registry/reducers/outcome.ts";
import { clearPlace } from "#shared/registry/reducers/replacement.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { COLLECTIONS, collectionsAt, type Collections } from "#shared/registry/tables.ts";
import { versionsAfter } from "#shared/registry/versions.ts";

/** Default uid of a recovering host, as in Redis Enterprise's bootstrap requests. */
const FIRST_UID = 1;

/** Parameters of a cluster recovery. */
export interface Recovery {
  /** Current details of the recovering host. */
  readonly member: NewMember;
  /** The member uid that the host assumes. If null: the member with its peer ID, UUID or name, else uid 1. */
  readonly uid: number | null;
  /** Allows the host's rack to differ from that of the member it replaces. */
  readonly overrideRackId?: boolean;
  readonly at: EpochMs;
  /** The cluster's new incarnation number. */
  readonly incarnation: number;
}

/**
 * Builds the state with which a single host recovers a cluster from a registry copy after quorum is lost. Does not
 * modify the copy.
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
export function recovered(copy: Readonly<RegistryState>, recovery: Recovery): RegistryState {
  const { cluster } = copy;
  if (cluster === null) {
    throw new AppError("config_error", { field: "action", rule: "the copy holds no cluster" });
  }
  const state = copied(copy);
  advance(state, recovery.at);
  const { place, record } = ownRecord(state, recovery);
  // The host's start count may have been reset; a lower session number would be rejected as stale forever.
  state.sessions.delete(record.peer);
  state.cluster = { ...cluster, incarnation: recovery.incarnation, recoveredAt: state.at };
  const touched: readonly Touched[] = [
    { topic: "cluster", op: "set", id: "" },
    ...takePlace(state, place, record),
    ...failOthers(state, record),
    ...dropTokens(state),
    ...freeMasters(state),
    ...freeInstances(state),
  ];
  versionsAfter(state, touched);
  remark(state, touched);
  return state;
}

/** Copies all mutable containers of the state. Records are immutable and stay shared. */
function copied(copy: Readonly<RegistryState>): RegistryState {
  const { fingerprint } = copy;
  const collections = COLLECTIONS.map(({ name }) => [name, new Map<unknown, unknown>(copy[name])]);
  return {
    ...copy,
    ...(Object.fromEntries(collections) as Collections),
    tombstones: new Map(copy.tombstones),
    sessions: new Map(
      [...copy.sessions].map(([peer, one]) => [peer, { ...one, results: new Map(one.results) }]),
    ),
    keys: new Map(copy.keys),
    versions: new Map(copy.versions),
    topicVersions: { ...copy.topicVersions },
    fingerprint: { ...fingerprint, marks: new Map(fingerprint.marks) },
  };
}

/** Advances log time as an entry would: never backwards, and a clock jump expires nothing early. */
function advance(state: RegistryState, at: EpochMs): void {
  const passedMs = Math.max(0, at - state.at);
  state.at = epochMs(state.at + passedMs);
  state.elapsedMs += Math.min(passedMs, LOG_LEAP_MS_MAX);
  state.index += RECOVERY_INDEX_GAP;
  state.term += 1;
  // A snapshot has no counters for collections of later rules levels.
  for (const { name, counter } of collectionsAt(state.level)) {
    // Audit entry IDs are never referenced, so they need no gap.
    if (counter !== null && name !== "audit") state[counter] += RECOVERY_ID_GAP;
  }
}

/** Returns the member slot that the recovering host takes, and its new record. Rejects duplicate identities. */
function ownRecord(
  state: Readonly<RegistryState>,
  { member, uid, overrideRackId = false }: Recovery,
): { readonly place: Member; readonly record: Member } {
  const { peer } = member;
  if (state.tombstones.has(peer)) throw new AppError("member_removed", { peer });
  const place = placeOf(state, member, uid);
  const twin = twinOf(state, member, place);
  if (twin !== undefined) {
    throw wrongUid(`this host has the name or the uuid of the node ${twin.uid} (${twin.name})`);
  }
  const settings = sharedSettings(state, member);
  if (!settings.ok) throw AppError.of(settings.refusal);
  const rack = rackOf(state, member, place, overrideRackId);
  if (!rack.ok) throw AppError.of(rack.refusal);
  const stays = place.peer === peer;
  const tookOverAt = stays ? place.tookOverAt : state.at;
  const record: Member = {
    ...plainMember(member),
    ...settings.inherited,
    rack_id: rack.rackId,
    uid: place.uid,
    status: "active",
    addedAt: stays ? place.addedAt : state.at,
    failedAt: null,
    ...(tookOverAt === undefined ? {} : { tookOverAt }),
    ...ofPlace(place, state.level),
  };
  return { place, record };
}

function placeOf(
  state: Readonly<RegistryState>,
  { peer, uuid, name }: NewMember,
  uid: number | null,
): Member {
  const members = membersByUid(state);
  const itself = state.members.get(peer);
  if (itself !== undefined) {
    if (uid === null || uid === itself.uid) return itself;
    throw wrongUid(`this host is the node ${itself.uid} of the cluster already`);
  }
  const alike = members.find((one) => one.uuid === uuid) ?? members.find((one) => one.name === name);
  const wanted = uid ?? alike?.uid ?? FIRST_UID;
  const place = members.find((one) => one.uid === wanted);
  if (place === undefined) throw wrongUid(`the copy has no node ${wanted}`);
  return place;
}

function takePlace(state: RegistryState, place: Member, record: Member): Touched[] {
  const cleared = place.peer === record.peer ? [] : clearPlace(state, place, record, state.index);
  state.members.set(record.peer, record);
  return [...cleared, { topic: "members", op: "set", id: record.peer }];
}

/** Marks all other members failed; those already failed keep their `failedAt`. */
function failOthers(state: RegistryState, own: Member): Touched[] {
  const others = membersByUid(state).filter(({ peer, failedAt }) => peer !== own.peer && failedAt === null);
  return others.map((other): Touched => {
    const { peer } = other;
    if (hasPlace(other)) {
      state.members.set(peer, { ...other, failedAt: state.at });
      return { topic: "members", op: "set", id: peer };
    }
    state.members.delete(peer);
    state.tombstones.set(peer, state.index);
    return { topic: "members", op: "delete", id: peer };
  });
}

function dropTokens(state: RegistryState): Touched[] {
  const unused = tokensById(state).filter(({ usedBy }) => usedBy === null);
  for (const { id } of unused) state.tokens.delete(id);
  return unused.map(({ id }) => ({ topic: "tokens", op: "delete", id }));
}

/** Clears all primaries. Their terms jump with the index, which invalidates reports about earlier terms. */
function freeMasters(state: RegistryState): Touched[] {
  const masters = [...state.masters.values()].toSorted((a, b) => byText(a.replicaset, b.replicaset));
  // The in-sync replicas may have changed since the copy was taken.
  for (const { synced: _synced, among: _among, endedIn: _endedIn, ...known } of masters) {
    const former = known.node ?? known.former;
    const free = { node: null, former, next: null, released: false, position: null };
    state.masters.set(known.replicaset, { ...known, ...free, term: state.index });
  }
  return masters.map(({ replicaset }) => ({ topic: "masters", op: "set", id: replicaset }));
}

/**
 * Unassigns instances, which may have moved since the copy; the leader waits until old leases expire. Instances with
 * disks on only one host stay assigned. All disk replicas are marked as behind.
 */
function freeInstances(state: RegistryState): Touched[] {
  const held = instancesByName(state).filter((one) => one.host !== null && !isPinned(one));
  for (const known of held) {
    const { host } = known;
    state.instances.set(known.uuid, { ...known, host: null, former: host, next: host, term: state.index });
  }
  const mirrored = instancesByName(state).filter((one) => one.replica !== undefined);
  for (const known of mirrored) {
    const replica = { ...(known.replica as Replica), state: "behind", epoch: state.index } as const;
    state.instances.set(known.uuid, { ...known, replica, next: known.former });
  }
  const uuids = new Set([...held, ...mirrored].map(({ uuid }) => uuid));
  return [...uuids].map((uuid) => ({ topic: "instances", op: "set", id: uuid }));
}

function wrongUid(rule: string): AppError {
  return new AppError("config_error", { field: "node.identity.uid", rule });
}
