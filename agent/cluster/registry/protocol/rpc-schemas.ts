import { Type, type Static, type TSchema } from "typebox";

import { defineRpc, badRequest } from "#agent/lib/rpc.ts";
import type { StreamClass } from "#agent/ports/mesh-transport.ts";
import { Entry, SnapshotMeta } from "#shared/cluster/consensus/raft-messages.ts";
import { FORWARDED_COMMANDS_MAX, PULL_WAIT_MS_MAX, SNAPSHOT_BYTES_MAX } from "#shared/lib/limits.ts";
import { Envelope } from "#shared/registry/command-envelope.ts";

// Schemas of the registry RPCs between agents, other than the Raft messages themselves.

/** Topic of Raft messages; short because they are the most frequent. */
export const CONSENSUS = "raft";

/** An entry's kind is sent as its index in this list, so the list is append-only. */
export const CONSENSUS_ENTRY_KINDS: readonly Entry["kind"][] = ["noop", "command", "config"];

const Index = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
const MaybeMember = Type.Union([Type.String({ maxLength: 128 }), Type.Null()]);

/** A command forwarded to the leader, which adds the timestamp. */
export const ForwardedCommand = Type.Omit(Envelope, ["at"]);
export type ForwardedCommand = Static<typeof ForwardedCommand>;

const ProposeRequest = Type.Object({
  items: Type.Array(ForwardedCommand, { maxItems: FORWARDED_COMMANDS_MAX }),
});
/** Response to forwarded commands, which are appended all or none. `term` is the term of their log entries. */
const ProposeResponse = Type.Union([
  Type.Object({ ok: Type.Literal(true), term: Index }),
  Type.Object({ ok: Type.Literal(false), reason: Type.String({ maxLength: 64 }) }),
]);
export type ProposeResponse = Static<typeof ProposeResponse>;

const PullRequest = Type.Object({
  from: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
  waitMs: Type.Integer({ minimum: 0, maximum: PULL_WAIT_MS_MAX }),
});
export type PullRequest = Static<typeof PullRequest>;
const PullResponse = Type.Object({
  /** Entries from the requested index. Empty if there are none, or if they were compacted (see `snapshot`). */
  entries: Type.Array(Entry, { maxItems: 8192 }),
  snapshot: Type.Boolean(),
  commit: Index,
  term: Index,
  leader: MaybeMember,
  /** Time since the responder last knew that it had every committed entry; see `RegistryStatus`. */
  ageMs: Type.Union([Type.Number({ minimum: 0 }), Type.Null()]),
});
export type PullResponse = Static<typeof PullResponse>;

const ReadIndexRequest = Type.Object({ timeoutMs: Type.Number({ minimum: 0, maximum: 60_000 }) });
const ReadIndexResponse = Type.Object({ index: Index });

/** Request for a snapshot chunk. `index` 0 selects the newest snapshot. */
const SnapshotRequest = Type.Object({ index: Index, offset: Index });
const SnapshotChunk = Type.Object({
  meta: SnapshotMeta,
  /** Size and SHA-256 (hex) of the snapshot body; size of its zstd-compressed form. */
  bytes: Type.Integer({ minimum: 0, maximum: SNAPSHOT_BYTES_MAX }),
  sha256: Type.String({ minLength: 64, maxLength: 64 }),
  packedBytes: Type.Integer({ minimum: 1, maximum: SNAPSHOT_BYTES_MAX }),
  /** Base64 chunk of the compressed snapshot at the requested offset. */
  data: Type.String({ maxLength: 1024 * 1024 }),
});
export type SnapshotChunk = Static<typeof SnapshotChunk>;

/** The registry state's hash at a log index; see shared/registry/state-hash.ts. */
const StatePoint = Type.Object({ index: Index, hash: Type.String({ minLength: 16, maxLength: 16 }) });
export type StatePoint = Static<typeof StatePoint>;
const StateHashRequest = Type.Object({ points: Type.Array(StatePoint, { maxItems: 16 }) });
/** The responder's state hash at the newest requested index that it has, or null if it has none of them. */
const StateHashResponse = Type.Object({ point: Type.Union([StatePoint, Type.Null()]) });

/** Leadership transfer request. A null `to` selects the best voter. */
const LeadRequest = Type.Object({ to: MaybeMember });
const VoteOutRequest = Type.Object({ peer: Type.String({ maxLength: 128 }) });
/** The leader after a leadership transfer or voter demotion, or null if the recipient was not the leader. */
const VotingResponse = Type.Union([Type.Object({ leader: Type.String({ maxLength: 128 }) }), Type.Null()]);

/** Whether the agent has enough disk space to become leader. */
const DiskSpaceResponse = Type.Object({ room: Type.Boolean() });

export const RPC = {
  propose: registryRpc("registry.propose", "control", ProposeRequest, ProposeResponse),
  pull: registryRpc("registry.pull", "bulk", PullRequest, PullResponse),
  readIndex: registryRpc("registry.read_index", "control", ReadIndexRequest, ReadIndexResponse),
  snapshot: registryRpc("registry.snapshot", "bulk", SnapshotRequest, SnapshotChunk),
  stateHash: registryRpc("registry.state_hash", "control", StateHashRequest, StateHashResponse),
  diskSpace: registryRpc("registry.room", "control", Type.Unknown(), DiskSpaceResponse),
  lead: registryRpc("registry.lead", "control", LeadRequest, VotingResponse),
  voteOut: registryRpc("registry.vote_out", "control", VoteOutRequest, VotingResponse),
};

function registryRpc<Request extends TSchema, Response extends TSchema>(
  method: string,
  stream: StreamClass,
  request: Request,
  response: Response,
) {
  const refuse = badRequest(method, "has an unknown format");
  return defineRpc(method, stream, { request, response, onBadRequest: refuse, onBadResponse: refuse });
}
