import { Type, type Static } from "typebox";

import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { Count, Id } from "./shared-field-schemas.ts";

const Node = Type.Union([Id, Type.Null()]);

/** A node gaining or losing the primary role. */
const RoleChange = Type.Object({
  at: Count,
  node: Id,
  event: Type.Enum(["elected", "demoted"]),
  reason: Type.String(),
});
export type RoleChange = Readonly<Static<typeof RoleChange>>;

export const Quorum = Type.Integer({ minimum: 1, maximum: REPLICA_SET_NODES_MAX });

/** The replicas' state according to the primary's agent. See `whyNotReady`. */
export const Readiness = Type.Object({
  ready: Type.Array(Id, { maxItems: REPLICA_SET_NODES_MAX }),
  /** The replicas that were added to the set and have never been ready. */
  joining: Type.Array(Id, { maxItems: REPLICA_SET_NODES_MAX }),
  /** An upper bound on a `safe` set's write quorum, so that adding replicas raises it only once they are ready. */
  quorum: Type.Optional(Quorum),
});
export type Readiness = Readonly<Static<typeof Readiness>>;

/**
 * Records which node of a replica set may accept writes, following the applied configuration and failovers. A new
 * primary may start only after the previous one has confirmed that it stopped writing, or its lease has expired.
 */
export const Primary = Type.Object({
  replicaset: Id,
  /** Log index of the last primary change. Distinguishes primaries even if the set is deleted and recreated. */
  term: Count,
  /** The only node that may accept writes, while its agent holds the lease; null if none may. */
  node: Node,
  /** The replica set's previous primary. */
  former: Node,
  /**
   * Host of the primary, or of the previous one while there is none; may be null. Other hosts that declare the same
   * node hold a clone and are ignored.
   */
  host: Node,
  /** The node that becomes primary once the previous one releases the role. */
  next: Node,
  /** Whether the previous primary has confirmed that it stopped accepting writes; false while `node` is set. */
  released: Type.Boolean(),
  /** The previous primary's replication position, which the next primary must reach. Null if unknown. */
  position: Type.Union([Type.String(), Type.Null()]),
  /** For engines with the trait `hasTimelines`: the timeline that the latest primary starts. No two get the same. */
  timeline: Type.Optional(Count),
  /** The configuration version whose requested primary was last applied or tried. A failure does not reapply it. */
  version: Count,
  /** Set just before the replica set's first write; from then on it must not be initialized again. */
  begun: Type.Optional(Type.Literal(true)),
  /**
   * Replicas recently in sync with the primary. If the primary is lost, other replicas are stale and are promoted only
   * on request. Absent until the primary's agent reports; any node is then eligible.
   */
  synced: Type.Optional(Type.Array(Id, { maxItems: REPLICA_SET_NODES_MAX })),
  /**
   * The nodes replicating in the set when `synced` was reported. No other node may be promoted until the primary
   * releases its role.
   */
  among: Type.Optional(Type.Array(Id, { maxItems: REPLICA_SET_NODES_MAX })),
  /** Absent until a first or restored primary has reported. */
  readiness: Type.Optional(Readiness),
  /** The write quorum before it was raised. Set until the writes that it acknowledged are on the new one. */
  formerQuorum: Type.Optional(Quorum),
  /**
   * For engines that do not track which primary wrote a replica's data: the primary's position shortly after promotion,
   * and its predecessor.
   */
  began: Type.Optional(Type.Object({ at: Type.String(), after: Node })),
  /**
   * While there is no primary: the configuration version in effect when the last one ended. Later operator requests are
   * in newer versions.
   */
  endedIn: Type.Optional(Count),
  /** The set's last restore from a backup. Data that predates it is invalid; see `predatesRestore`. */
  restore: Type.Optional(
    Type.Object({
      /** Index of the log entry that requested restoring the replica set from a backup. */
      index: Count,
      /** The node that loads the backup; the others replicate from it. */
      node: Id,
      job: Count,
      /** Set until the restoring node has the data and may accept writes. No other node may be promoted meanwhile. */
      awaited: Type.Optional(Type.Literal(true)),
    }),
  ),
  /** The last node to accept writes and its first term; clients go to it. Absent until its agent reports. */
  writer: Type.Optional(Type.Object({ node: Id, term: Count, timeline: Type.Optional(Count) })),
  /** Maximum primary lease during planned agent downtime; absent means the default. */
  leaseMs: Type.Optional(Count),
  /** Set with `leaseMs` if the primary's agent is restarting. The replicas then renew that lease for it. */
  isRestarting: Type.Optional(Type.Literal(true)),
  /** The latest changes of the primary, oldest first. */
  history: Type.Optional(Type.Array(RoleChange)),
});
export type Primary = Readonly<Static<typeof Primary>>;
