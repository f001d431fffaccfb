import { Type, type Static, type TObject } from "typebox";

import { hasEquivalentName } from "#shared/lib/name-matching.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { levelOfVersion, versionOfLevel } from "#shared/registry/rules-level.ts";
import { MEMBERS_MAX, REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { membersByUid, oldestMember } from "#shared/registry/queries/members.ts";
import { isSameRack, rackIds, spellingInUse } from "#shared/registry/queries/racks.ts";
import { NewMember, type Member } from "#shared/registry/records/member.ts";
import { refuse, type Refused } from "./result-types.ts";
import { TokenId } from "./join-token.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/**
 * Fraction by which a replacement host may be smaller. Equally sized hosts report slightly different memory, because
 * kernels reserve different amounts.
 */
const SIZE_TOLERANCE = 1 / 32;

/**
 * An authenticated host that requests to join. A repeat by the same peer keeps its uid and refreshes its record. With a
 * failed member's `want_uid`, it inherits that member's uid, rack and registered node. `token` is the join token to
 * consume.
 */
export const Candidate = {
  member: NewMember,
  want_uid: Type.Optional(Type.Integer({ minimum: 1 })),
  override_rack_id: Type.Optional(Type.Boolean()),
  token: Type.Optional(TokenId),
};
type Candidate = Static<TObject<typeof Candidate>>;

/** Result of a join check: the member being replaced (or null), and the fields that the cluster determines. */
export type Admission =
  | {
      readonly ok: true;
      readonly replaced: Member | null;
      readonly resolved: Pick<NewMember, "rack_id" | "use_internal_ipv6">;
    }
  | Refused;

/**
 * Decides whether a host may join, and whom it replaces. Runs when the command is applied, so two hosts cannot take the
 * same slot and a dry run matches the commit. An existing member may always rejoin, even if failed. Source: bootstrap
 * requests, "Error codes".
 */
export function checkAdmission(
  state: Readonly<RegistryState>,
  { member, want_uid, override_rack_id = false, token }: Candidate,
  at: EpochMs,
): Admission {
  const { peer } = member;
  if (state.tombstones.has(peer)) return refuse("member_removed", { peer });
  const outdated = checkVersion(state, member);
  if (outdated !== null) return outdated;
  if (token !== undefined && !isTokenUsable(state, token, peer, at)) return refuse("access_denied", {});
  const existing = state.members.get(peer);
  const slot =
    want_uid === undefined || want_uid === existing?.uid
      ? null
      : findReplaceableMember(state, existing, want_uid);
  if (slot !== null && "ok" in slot) return slot;
  if (existing === undefined && slot === null) {
    const full = checkNewMemberAllowed(state, member);
    if (full !== null) return full;
  }
  const duplicate = findDuplicateMember(state, member, slot);
  if (duplicate !== undefined) return refuse("member_name_exists", { name: duplicate.name });
  const settings = sharedSettings(state, member);
  if (!settings.ok) return settings;
  const rack = rackOf(state, member, slot ?? existing, override_rack_id);
  if (!rack.ok) return rack;
  if (state.cluster?.rackAware === true && rack.rackId === null) {
    return refuse("rack_id_required", { current_rack_ids: rackIds(state) });
  }
  const sizeError = slot === null ? null : checkReplacementSize(member, slot);
  return sizeError ?? { ok: true, replaced: slot, resolved: { ...settings.inherited, rack_id: rack.rackId } };
}

/** Rejects a host whose version does not support the cluster's rules level; it could not apply the log. */
function checkVersion({ level }: Readonly<RegistryState>, { software_version }: NewMember): Refused | null {
  if (levelOfVersion(software_version) >= level) return null;
  const rule = `this host runs muster ${software_version}, the cluster needs ${versionOfLevel(level)} or newer; upgrade it, then join again`;
  return refuse("config_error", { field: "software_version", rule });
}

function checkNewMemberAllowed(state: Readonly<RegistryState>, member: NewMember): Refused | null {
  const hasFailed = ({ failedAt }: Member): boolean => failedAt !== null;
  if (state.cluster?.settings.repairPolicy !== "open" && oldestMember(state, hasFailed) !== undefined) {
    return repairRequired(membersByUid(state).filter(hasFailed), member);
  }
  if (state.members.size < MEMBERS_MAX) return null;
  return refuse("limit_reached", { what: "members", limit: MEMBERS_MAX });
}

function isTokenUsable(state: Readonly<RegistryState>, id: string, peer: string, at: EpochMs): boolean {
  const token = state.tokens.get(id);
  if (token === undefined) return false;
  // The peer that used a token may safely reuse it, since its join may have been interrupted.
  return token.usedBy === null ? at < token.expiresAt : token.usedBy === peer;
}

function findReplaceableMember(
  state: Readonly<RegistryState>,
  existing: Member | undefined,
  uid: number,
): Member | Refused {
  const wrong = (rule: string): Refused => refuse("config_error", { field: "node.identity.uid", rule });
  if (existing !== undefined) return wrong(`this host is already a member, with uid ${existing.uid}`);
  const slot = membersByUid(state).find((member) => member.uid === uid);
  if (slot === undefined) return wrong(`the cluster has no member with uid ${uid}`);
  if (slot.failedAt === null)
    return wrong(`host ${uid} (${slot.name}) has not failed; only a failed host can be replaced`);
  return slot;
}

/**
 * Suggests which failed member to replace: the same host returning with a new key (its name allows no other choice),
 * else one in the same rack, else the oldest.
 */
function repairRequired(failed: readonly Member[], member: NewMember): Refused {
  const { uuid, name, rack_id: rack } = member;
  const rank = (one: Member): number => {
    if (one.uuid === uuid) return 0;
    if (one.name === name) return 1;
    return rack !== null && one.rack_id !== null && isSameRack(rack, one.rack_id) ? 2 : 3;
  };
  const candidate = failed.toSorted((a, b) => rank(a) - rank(b))[0];
  return refuse("repair_required", {
    failed_nodes: failed
      .slice(0, REFUSAL_NAMES_MAX)
      .map(({ uid, rack_id }) => (rack_id === null ? { uid } : { uid, rack_id })),
    replace_candidate: candidate?.uid ?? 0,
  });
}

/**
 * Finds another member with the same name or UUID, as from a cloned disk. Returns the one with the lowest uid, which is
 * stable across snapshots.
 */
export function findDuplicateMember(
  state: Readonly<RegistryState>,
  { peer, name, uuid }: NewMember,
  replaced: Member | null,
): Member | undefined {
  const isSame = hasEquivalentName(name);
  return oldestMember(
    state,
    (other) => other.peer !== peer && other !== replaced && (isSame(other) || other.uuid === uuid),
  );
}

/**
 * Checks the settings that all members must share. `use_internal_ipv6` must match the oldest member's and is inherited
 * if omitted; the socket directory must match that of the oldest member with one. Source: bootstrap requests, "Error
 * codes", and Redis Enterprise's documentation of both.
 */
export function sharedSettings(
  state: Readonly<RegistryState>,
  { peer, use_internal_ipv6: ipv6, socket_directory: directory }: NewMember,
): { readonly ok: true; readonly inherited: Pick<NewMember, "use_internal_ipv6"> } | Refused {
  const oldest = oldestMember(state, (other) => other.peer !== peer);
  const withSocket = oldestMember(
    state,
    (other) => other.peer !== peer && other.socket_directory !== undefined,
  );
  const expected = withSocket?.socket_directory ?? directory;
  if (directory !== undefined && expected !== undefined && directory !== expected) {
    return refuse("socket_directory_mismatch", { expected, actual: directory });
  }
  const shared = oldest?.use_internal_ipv6 ?? false;
  if (ipv6 === undefined) return { ok: true, inherited: shared ? { use_internal_ipv6: true } : {} };
  if (oldest === undefined || ipv6 === shared) return { ok: true, inherited: {} };
  return refuse("node_config_mismatch", {
    setting: "use_internal_ipv6",
    expected: String(shared),
    actual: String(ipv6),
  });
}

/**
 * Determines a joining host's rack. An existing rack is retained, since placements depend on it. `predecessor` is the
 * host's previous record or the member it replaces.
 */
export function rackOf(
  state: Readonly<RegistryState>,
  { rack_id }: NewMember,
  predecessor: Member | undefined,
  override: boolean,
): { readonly ok: true; readonly rackId: string | null } | Refused {
  const own = rack_id === null ? null : spellingInUse(state, rack_id);
  const before = predecessor?.rack_id ?? null;
  if (own === null || before === null) return { ok: true, rackId: own ?? before };
  if (override || isSameRack(own, before)) return { ok: true, rackId: own };
  const rule = `host ${predecessor?.uid} is in rack ${before}; join with the same rack, or set node.identity.override_rack_id`;
  return refuse("config_error", { field: "node.identity.rack_id", rule });
}

function checkReplacementSize(member: NewMember, slot: Member): Refused | null {
  const required = (bytes: number | undefined): number => Math.floor((bytes ?? 0) * (1 - SIZE_TOLERANCE));
  const required_memory = required(slot.memory_bytes);
  if (member.memory_bytes !== undefined && member.memory_bytes < required_memory) {
    return refuse("insufficient_node_memory", { required_memory });
  }
  const required_flash = required(slot.flash_bytes);
  if (required_flash > 0 && (member.flash_bytes ?? 0) < required_flash) {
    return refuse("insufficient_node_flash", { required_flash });
  }
  return null;
}
