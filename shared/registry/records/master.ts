import { Type, type Static } from "typebox";

import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { Count, Id } from "#shared/registry/records/fields.ts";

const Node = Type.Union([Id, Type.Null()]);

/**
 * Which node of a replica set may take writes now. It follows the applied configuration and failures. No other may begin before the one
 * before has said that it takes none any more, or its lease has run out.
 */
export const Master = Type.Object({
  replicaset: Id,
  /** Index of the last change: nobody mistakes an earlier master for this one, not even that of a set that was deleted and made again. */
  term: Count,
  /** The only one that may take writes, while its agent holds the lease; null: nobody may. */
  node: Node,
  /** The one before. */
  former: Node,
  /** On which host that node is, or the one before while there is none; null: on none. Any other that declares it has a copy, and no part in this. */
  host: Node,
  /** Who takes its place as soon as it is released. */
  next: Node,
  /** Whether the former one has said that it takes no writes any more; false while `node` is set. */
  released: Type.Boolean(),
  /** How far the data of the former one goes, in its engine's own terms: whoever comes next has to have as much. Null: nobody knows. */
  position: Type.Union([Type.String(), Type.Null()]),
  /** The configuration version whose wish was followed, or tried; a failure is no reason to follow it again. */
  version: Count,
  /** Set once a node of this replica set was about to take its first write: from then on nobody may begin the set anew. */
  begun: Type.Optional(Type.Literal(true)),
  /**
   * Who else had all its data until a moment ago. Once it is lost, others than these and itself have older data, and take its place only when
   * somebody asks for it. Absent: its agent has not told yet, and anybody may.
   */
  synced: Type.Optional(Type.Array(Id, { maxItems: REPLICA_SET_NODES_MAX })),
  /** All that replicated in the set with it then: until it has said that it ends, nobody else may take its place. */
  among: Type.Optional(Type.Array(Id, { maxItems: REPLICA_SET_NODES_MAX })),
  /** Where its engine does not tell whose writes a copy has: its position soon after it began, and the master before it. */
  began: Type.Optional(Type.Object({ at: Type.String(), after: Node })),
  /** While there is none: the configuration version that was applied when the one before ended. What an operator wants since then is in newer ones. */
  endedIn: Type.Optional(Count),
  /** The last backup that was restored to the set. Whoever has data from before it has none that counts: see shared/databases/generations.ts. */
  restore: Type.Optional(
    Type.Object({
      /** Of the log entry that ordered it. */
      index: Count,
      /** Who gets the data of the backup. The others take it from there. */
      node: Id,
      /** The job that asked for it. */
      job: Count,
      /** Set until that node has the data, and may take writes with it. Nobody else may. */
      awaited: Type.Optional(Type.Literal(true)),
    }),
  ),
  /** Who took writes last, and the term in which it began: applications are led there. Absent: its agent has not told yet. */
  writer: Type.Optional(Type.Object({ node: Id, term: Count })),
  /** How long its leases may last while its agent is away on purpose; absent: as long as usual. Milliseconds. */
  leaseMs: Type.Optional(Count),
});
export type Master = Readonly<Static<typeof Master>>;
