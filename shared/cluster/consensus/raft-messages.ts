import { Type, type Static } from "typebox";

import { APPEND_BYTES_MAX } from "#shared/lib/limits.ts";

// Schemas of Raft messages; all network input is validated before use. They follow the Raft dissertation (Ongaro,
// 2014): §3.3–3.6, §4 (membership), §6.4 (ReadIndex), §9.6 (pre-vote), §3.10 (leadership transfer).

const Index = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
const Term = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
const Member = Type.String({ minLength: 1, maxLength: 128 });
const Members = Type.Array(Member, { maxItems: 64 });

/**
 * Who votes. Outside a change `outgoing` is empty and `voters` decide alone. During a joint change (dissertation §4.3)
 * a majority of `voters` AND a majority of `outgoing` is needed. `learners` receive the log from the leader without
 * voting (standbys); agents that are in none of the three lists pull committed entries from any peer.
 */
export const VoterConfig = Type.Object({ voters: Members, outgoing: Members, learners: Members });
export type VoterConfig = Readonly<Static<typeof VoterConfig>>;

/**
 * One entry of the log. `data` is opaque here: a command's JSON text, a VoterConfig's JSON text for `config`,
 * the empty text for `noop` (the entry a new leader commits first, §3.6.2 and §6.4).
 */
export const Entry = Type.Object({
  index: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
  term: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
  kind: Type.Enum(["noop", "command", "config"]),
  data: Type.String({ maxLength: APPEND_BYTES_MAX }),
});
export type Entry = Readonly<Static<typeof Entry>>;

/** Snapshot metadata: the last included index, its term, and the voter configuration at that index. */
export const SnapshotMeta = Type.Object({ index: Index, term: Term, config: VoterConfig });
export type SnapshotMeta = Readonly<Static<typeof SnapshotMeta>>;

const head = { from: Member, to: Member, term: Term };

export const Message = Type.Union([
  /** Pre-vote request for `term` (§9.6). It changes no state on the receiver. */
  Type.Object({ type: Type.Literal("pre_vote"), ...head, lastIndex: Index, lastTerm: Term }),
  /** The rejecting voter returns its own term, so that a candidate behind in terms catches up (openraft#1796). */
  Type.Object({ type: Type.Literal("pre_vote_answer"), ...head, granted: Type.Boolean(), asked: Term }),
  /** Vote request. `transfer` marks a leadership transfer (§3.10), which voters accept even with a live leader. */
  Type.Object({
    type: Type.Literal("vote"),
    ...head,
    lastIndex: Index,
    lastTerm: Term,
    transfer: Type.Boolean(),
  }),
  Type.Object({ type: Type.Literal("vote_answer"), ...head, granted: Type.Boolean() }),
  Type.Object({
    type: Type.Literal("append"),
    ...head,
    prevIndex: Index,
    prevTerm: Term,
    entries: Type.Array(Entry, { maxItems: 8192 }),
    commit: Index,
  }),
  /**
   * Append response. If `ok`, the follower's durable log matches up to `index`; otherwise `index` and `hintTerm`
   * indicate where to probe next (§3.3).
   */
  Type.Object({
    type: Type.Literal("append_answer"),
    ...head,
    ok: Type.Boolean(),
    index: Index,
    hintTerm: Term,
  }),
  /**
   * Notifies a follower that its durable entries are committed up to this index. Not acknowledged: the next heartbeat
   * repeats it.
   */
  Type.Object({ type: Type.Literal("commit"), ...head, commit: Index }),
  /** `round` numbers the leader's heartbeats; its echo proves leadership at the time of a read (§6.4). */
  Type.Object({ type: Type.Literal("heartbeat"), ...head, commit: Index, round: Index }),
  Type.Object({ type: Type.Literal("heartbeat_answer"), ...head, round: Index }),
  /** The follower is behind the leader's log: it must fetch the snapshot (the body travels outside the core). */
  Type.Object({ type: Type.Literal("snapshot"), ...head, meta: SnapshotMeta }),
  /** Makes the recipient start an election immediately (§3.10). */
  Type.Object({ type: Type.Literal("timeout_now"), ...head }),
]);
export type Message = Readonly<Static<typeof Message>>;
