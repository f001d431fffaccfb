import { Type } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { ENGINES_PER_HOST_MAX, MEMBER_ADDRESSES_MAX } from "#shared/registry/limits.ts";
import { originOf } from "#shared/registry/queries/objects-created-by-user.ts";
import { ownsMemberSlot, findNameConflict } from "#shared/registry/queries/members.ts";
import { isSameRack, spellingInUse } from "#shared/registry/queries/racks.ts";
import { Address, Peer } from "#shared/registry/records/shared-field-schemas.ts";
import {
  addressChangeOf,
  DeclaredEngine,
  inheritedMemberFields,
  pickMemberFields,
  type Member,
} from "#shared/registry/records/member.ts";
import { checkAdmission, Candidate } from "./join-admission.ts";
import { done, refuse, recordSet, recordDeleted, type Refused, type Touched } from "./result-types.ts";
import { vacateMemberSlot, renameNodes } from "./member-replacement.ts";
import { memberNetworkRules } from "./member-network.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Changed addresses, URLs or version, submitted by the member itself after a restart. */
const Update = {
  peer: Peer,
  mesh_addrs: Type.Optional(Type.Array(Address, { maxItems: MEMBER_ADDRESSES_MAX })),
  api_urls: Type.Optional(Type.Array(Address, { maxItems: 16 })),
  software_version: Type.Optional(Type.String({ maxLength: 64 })),
  memory_bytes: Type.Optional(Type.Integer({ minimum: 0 })),
  flash_bytes: Type.Optional(Type.Integer({ minimum: 0 })),
  /** An empty string clears the socket directory. */
  socket_directory: Type.Optional(Type.String({ maxLength: 256 })),
  name: Type.Optional(Type.String({ minLength: 1, maxLength: 253 })),
  /** Replaces the whole list of declared databases. */
  engines: Type.Optional(Type.Array(DeclaredEngine, { maxItems: ENGINES_PER_HOST_MAX })),
  addr_nic: Type.Optional(Type.String({ maxLength: 64 })),
  addr_is_guess: Type.Optional(Type.Boolean()),
};

/** Member fields that an administrator may change. */
const Configuration = {
  peer: Peer,
  addr: Type.Optional(Address),
  external_addrs: Type.Optional(Type.Array(Address, { maxItems: MEMBER_ADDRESSES_MAX })),
  rack_id: Type.Optional(Type.String({ minLength: 1, maxLength: 63 })),
  second_rack_id: Type.Optional(Type.String({ maxLength: 63 })),
  accept_servers: Type.Optional(Type.Boolean()),
  max_listeners: Type.Optional(Type.Integer({ minimum: 0 })),
  max_redis_servers: Type.Optional(Type.Integer({ minimum: 0 })),
  /** UUID of the target node group; empty for none. */
  group: Type.Optional(Type.String({ maxLength: 128 })),
};

/**
 * Adds a member. A peer that rejoins after an aborted join or a lost store keeps its uid and is `joining` again. A host
 * that requests a failed member's uid replaces it; see join-admission.ts.
 */
const addMember = rule(Candidate, (state, command, { index, at, by }) => {
  const { peer } = command.member;
  const admitted = checkAdmission(state, command, at);
  if (!admitted.ok) return admitted;
  const { replaced, resolved } = admitted;
  const existing = state.members.get(peer);
  const uid = replaced?.uid ?? existing?.uid ?? state.nextUid;
  if (uid === state.nextUid) state.nextUid += 1;
  const touched: Touched[] =
    replaced === null ? [] : vacateMemberSlot(state, replaced, command.member, index);
  // An active member that rejoins keeps its slot even if the join aborts, like a replacement host.
  const tookOverAt = replaced !== null || existing?.status === "active" ? at : existing?.tookOverAt;
  state.members.set(peer, {
    ...pickMemberFields(command.member),
    ...resolved,
    uid,
    status: "joining",
    addedAt: existing?.addedAt ?? at,
    failedAt: null,
    ...(tookOverAt === undefined ? {} : { tookOverAt }),
    ...inheritedMemberFields(replaced ?? existing),
    ...addressChangeOf(replaced ?? existing, command.member.addr, index),
    from: originOf(state, by, at),
  });
  touched.push(recordSet("members", peer));
  const token = command.token === undefined ? undefined : state.tokens.get(command.token);
  if (token?.usedBy === null) {
    state.tokens.set(token.id, { ...token, usedBy: peer, usedAt: at });
    touched.push(recordSet("tokens", token.id));
  }
  return done(touched, { uid });
});

/** Marks a member active once it holds the registry. A `joining` member cannot become a voter. */
const activateMember = rule({ peer: Peer }, (state, { peer }) => {
  const existing = state.members.get(peer);
  if (existing === undefined) return refuseAbsent(state, peer);
  if (existing.status === "active") return done([]);
  state.members.set(peer, { ...existing, status: "active", failedAt: null });
  return done([recordSet("members", peer)]);
});

/**
 * Submitted by the leader when a member has long been dead, or is back. Idempotent. An aborted first join is removed
 * instead of being marked failed.
 */
const setFailed = rule({ peer: Peer, failed: Type.Boolean() }, (state, { peer, failed }, { at }) => {
  const existing = state.members.get(peer);
  if (existing === undefined) return refuseAbsent(state, peer);
  if ((existing.failedAt !== null) === failed || !ownsMemberSlot(existing)) return done([]);
  state.members.set(peer, { ...existing, failedAt: failed ? at : null });
  return done([recordSet("members", peer)]);
});

const updateMember = rule(Update, (state, command) => {
  const { peer, mesh_addrs, api_urls, software_version, memory_bytes, flash_bytes } = command;
  const existing = state.members.get(peer);
  if (existing === undefined) return refuseAbsent(state, peer);
  const name = command.name ?? existing.name;
  const duplicate = name === existing.name ? undefined : findNameConflict(state, { peer, name });
  if (duplicate !== undefined) return refuse("member_name_exists", { name: duplicate.name });
  const { socket_directory: before, engines: enginesBefore = [], addrIsGuess, ...others } = existing;
  const engines = command.engines ?? enginesBefore;
  const directory = command.socket_directory ?? before ?? "";
  state.members.set(peer, {
    ...others,
    name,
    ...(directory === "" ? {} : { socket_directory: directory }),
    mesh_addrs: mesh_addrs ?? existing.mesh_addrs,
    api_urls: api_urls ?? existing.api_urls,
    software_version: software_version ?? existing.software_version,
    ...(memory_bytes === undefined ? {} : { memory_bytes }),
    ...(flash_bytes === undefined ? {} : { flash_bytes }),
    ...(engines.length === 0 ? {} : { engines }),
    ...(command.addr_nic !== undefined && { addrNic: command.addr_nic }),
    ...((command.addr_is_guess ?? addrIsGuess) === true && { addrIsGuess: true }),
  });
  return done([recordSet("members", peer), ...renameNodes(state, existing, name)]);
});

/** A member's rack cannot change once set, since placements depend on it (Redis Enterprise documentation). */
const configureMember = rule(Configuration, (state, command, { index }) => {
  const { peer, addr, rack_id, external_addrs, second_rack_id, accept_servers } = command;
  const { max_listeners, max_redis_servers } = command;
  const before = state.members.get(peer);
  if (before === undefined) return refuseAbsent(state, peer);
  const { group: groupBefore = "", ...existing } = addr === undefined ? before : movedTo(before, addr, index);
  const group = command.group ?? groupBefore;
  if (group !== "" && !state.groups.has(group)) return refuse("group_not_found", { group });
  if (rack_id !== undefined && existing.rack_id !== null && !isSameRack(rack_id, existing.rack_id)) {
    return refuse("member_has_rack", { name: existing.name, rack_id: existing.rack_id });
  }
  const changed: Member = {
    ...existing,
    rack_id: existing.rack_id ?? (rack_id === undefined ? null : spellingInUse(state, rack_id)),
    external_addrs: external_addrs ?? existing.external_addrs,
    ...(second_rack_id === undefined ? {} : { second_rack_id }),
    ...(accept_servers === undefined ? {} : { accept_servers }),
    ...(max_listeners === undefined ? {} : { max_listeners }),
    ...(max_redis_servers === undefined ? {} : { max_redis_servers }),
    ...(group === "" ? {} : { group }),
  };
  if (canonicalJson(changed) === canonicalJson(before)) return done([]);
  state.members.set(peer, changed);
  return done([recordSet("members", peer)]);
});

function movedTo(member: Member, addr: string, index: number): Member {
  const { addrIsGuess: _guess, ...settled } = member;
  const { addrNic: _nic, ...moved } = settled;
  return addr === member.addr ? settled : { ...moved, addr, addrIndex: index };
}

/**
 * Removes a member permanently and tombstones its peer ID. Its registered nodes stay, so that their configuration
 * survives for a replacement host.
 */
const removeMember = rule({ peer: Peer }, (state, { peer }, { index }) => {
  if (!state.members.has(peer)) return refuseAbsent(state, peer);
  if (state.members.size === 1) {
    return refuse("bad_request", { field: "peer", rule: "the last member of a cluster cannot be removed" });
  }
  state.members.delete(peer);
  state.tombstones.set(peer, index);
  return done([recordDeleted("members", peer)]);
});

function refuseAbsent(state: RegistryState, peer: string): Refused {
  return state.tombstones.has(peer)
    ? refuse("member_removed", { peer })
    : refuse("member_not_found", { peer });
}

export const memberRules = {
  ...memberNetworkRules,
  "member.add": addMember,
  "member.activate": activateMember,
  "member.update": updateMember,
  "member.configure": configureMember,
  "member.set_failed": setFailed,
  "member.remove": removeMember,
};
