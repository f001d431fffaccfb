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

/** Bootstrap requests: a recovering host is this node unless it says otherwise. */
const FIRST_UID = 1;

/** How a cluster is brought back. */
export interface Recovery {
  /** The host that carries it on, as it is now. */
  readonly member: NewMember;
  /** Which node of the cluster it is; null: itself if the copy knows its peer, uuid or name, else node 1. */
  readonly uid: number | null;
  /** Its rack may differ from that node's. */
  readonly overrideRackId?: boolean;
  readonly at: EpochMs;
  /** That of the cluster from now on. */
  readonly incarnation: number;
}

/**
 * The state with which one host carries a cluster on from a copy of its registry, when no majority is left to do so. The copy
 * is not changed.
 *
 * Whatever the lost members still knew must never fit what comes now: index and id counters leap, the term grows, and all other members
 * are failed until they join again. Joins that were under way are dropped with their peer ids, and so are join tokens nobody has used: the
 * members they pin are gone. No replica set has a master: which one it was may have changed after the copy, so the leader waits and looks where the
 * data goes furthest. Idempotency keys stay, so that a caller's repetition still takes effect once; so do the others' sessions.
 *
 * Throws an AppError: config_error for `node.identity.uid` when this host cannot be that node, and what admission refuses for
 * settings and racks.
 */
export function recovered(copy: Readonly<RegistryState>, recovery: Recovery): RegistryState {
  const { cluster } = copy;
  if (cluster === null) {
    throw new AppError("config_error", { field: "action", rule: "the copy holds no cluster" });
  }
  const state = copied(copy);
  advance(state, recovery.at);
  const { place, record } = ownRecord(state, recovery);
  // Its starts may be counted anew: a session of a smaller number would be taken for an old one for ever.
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

/** Everything that is changed in place is made anew; records are shared, for they never change. */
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

/** The log's own time goes on as at an entry: never back, and a leap ends nothing before its time. */
function advance(state: RegistryState, at: EpochMs): void {
  const passedMs = Math.max(0, at - state.at);
  state.at = epochMs(state.at + passedMs);
  state.elapsedMs += Math.min(passedMs, LOG_LEAP_MS_MAX);
  state.index += RECOVERY_INDEX_GAP;
  state.term += 1;
  // A level's snapshot has no counters of later ones.
  for (const { name, counter } of collectionsAt(state.level)) {
    // Nothing refers to the notes of the audit.
    if (counter !== null && name !== "audit") state[counter] += RECOVERY_ID_GAP;
  }
}

/** Which node this host is, and its record. Refuses what would leave two members alike. */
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

/** Since when one has been failed that was already stays true. */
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

/** Their terms leap with the index, so nothing that was said of earlier ones fits. */
function freeMasters(state: RegistryState): Touched[] {
  const masters = [...state.masters.values()].toSorted((a, b) => byText(a.replicaset, b.replicaset));
  // Who had all data may have changed after the copy.
  for (const { synced: _synced, among: _among, endedIn: _endedIn, ...known } of masters) {
    const former = known.node ?? known.former;
    const free = { node: null, former, next: null, released: false, position: null };
    state.masters.set(known.replicaset, { ...known, ...free, term: state.index });
  }
  return masters.map(({ replicaset }) => ({ topic: "masters", op: "set", id: replicaset }));
}

/**
 * Who ran an instance may have changed after the copy, too: the leader waits until no lease of before can last. Those whose disks are on one host
 * stay there: nobody else can run them. Any replica may have fallen behind.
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
