import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { portOfNode } from "#shared/registry/queries/database-claims.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";

// In `safe` mode a write is acknowledged once a quorum of the set has it. Any group that omits fewer than a quorum of
// the nodes therefore holds every acknowledged write.

/** Tarantool option: how many nodes, including the primary, must have a write before it is acknowledged. */
export const QUORUM_OPTION = "replication_synchro_quorum";

export function majorityOf(size: number): number {
  return Math.floor(size / 2) + 1;
}

/**
 * Returns whether a set can delay acknowledgements until a quorum has the write. For Redis the proxy does this, only
 * for clients of the set's port.
 */
export function supportsWriteQuorum(
  engine: EngineKind | undefined,
  { port }: Pick<ReplicaSet, "port">,
): boolean {
  return engine !== undefined && (ENGINES[engine].hasQuorum || port !== undefined);
}

/** Returns how many nodes must have a write before it is acknowledged, or null if only the primary. */
export function quorumOf(
  { nodes }: ConfigVersion,
  set: ReplicaSet,
  primary: Primary | null | undefined,
): number | null {
  if (set.promise !== "safe") return null;
  const present = set.nodes.filter(({ off }) => !off).map(({ uuid }) => uuid);
  const chosen = nodes
    .filter(({ uuid }) => present.includes(uuid))
    .map(({ cfg }) => Number(cfg[QUORUM_OPTION]))
    .filter((quorum) => Number.isInteger(quorum) && quorum > 0);
  return Math.min(readyMajorityOf(set, primary), ...chosen);
}

/** Returns the majority of a set's replicas, not counting new ones that have yet to become ready. */
export function readyMajorityOf({ nodes }: ReplicaSet, primary: Primary | null | undefined): number {
  return Math.min(majorityOf(nodes.filter(({ off }) => !off).length), primary?.readiness?.quorum ?? Infinity);
}

/** Returns the quorum to record. It falls only if the set shrinks, so replacing a replica does not weaken it. */
export function nextQuorum(recorded: number | undefined, size: number, joining: number): number {
  return Math.min(majorityOf(size), Math.max(recorded ?? Infinity, majorityOf(size - joining)));
}

/** Returns whether this many nodes of a set are certain to hold every acknowledged write between them. */
export function intersectsEveryQuorum(responses: number, size: number, quorum: number): boolean {
  return responses > size - quorum;
}

/** Whether the port of a Redis replica set waits for replicas. A port that is also a node's own port is not proxied. */
export function confirmsAtPort({ nodes }: ConfigVersion, set: ReplicaSet): boolean {
  if (set.promise !== "safe" || set.port === undefined) return false;
  return (
    set.nodes.filter(({ off }) => !off).length > 1 && !nodes.some((node) => portOfNode(node) === set.port)
  );
}
