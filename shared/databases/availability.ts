import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { PORT_BLOCKED } from "./ha/step-data-path.ts";
import { ACK_AGE_S_MAX } from "./ha/timing.ts";
import { quorumOf, supportsWriteQuorum } from "./ha/write-quorum.ts";

// Whether a database accepts writes now, and whether it would after the loss of a host. Status and `databases show`
// share these rules.

/** The fewest voters that keep a quorum when one is lost. */
export const VOTERS_MIN = 3;

type State = Readonly<RegistryState>;

/** Returns why the replica with this report acknowledges no writes, or null if it does. */
export function whyNotWritable(state: State, set: ReplicaSet, report: EngineReport): string | null {
  if (report.isBusy === true) return "the primary is busy and does not respond";
  if (!report.takesWrites) return "the primary is read-only";
  if (report.refuses !== undefined && (report.storage === undefined || report.onlyDeletes === true))
    return report.refuses;
  const quorum = writeQuorumOf(state, set);
  const engine = engineOf(state, set);
  if (quorum === null || engine === undefined) return null;
  const acknowledging = report.replication.filter(({ lagS }) => lagS !== null && lagS <= ACK_AGE_S_MAX);
  const isShort = ENGINES[engine].hasQuorum ? report.lacksQuorum === true : acknowledging.length + 1 < quorum;
  if (!isShort) return null;
  const cause = report.blockedPorts === undefined ? "fewer are available" : PORT_BLOCKED;
  return `durability safe stores each write on ${quorum} replicas, and ${cause}`;
}

export interface FailoverGap {
  readonly cause: "one_replica" | "write_quorum" | "voters" | "disabled";
  readonly reason: string;
}

/** Returns why a database's layout does not survive the loss of any one host, or null if it does. */
export function failoverGapOf(state: State, set: ReplicaSet, voters: number): FailoverGap | null {
  const replicas = set.nodes.filter(({ off }) => !off).length;
  if (replicas < 2) return { cause: "one_replica", reason: "it has only one replica" };
  if (replicas === 2 && writeQuorumOf(state, set) === replicas)
    return { cause: "write_quorum", reason: "with durability safe, each write needs both of its replicas" };
  if (voters < VOTERS_MIN)
    return { cause: "voters", reason: `the cluster has fewer than ${VOTERS_MIN} voters` };
  if (state.cluster?.settings.automaticFailover === false)
    return { cause: "disabled", reason: "automatic failover is off" };
  return null;
}

function engineOf(state: State, { master }: ReplicaSet): EngineKind | undefined {
  return nodeLocationsOf(state).get(master)?.engine;
}

/** Returns how many replicas must store a write, or null if only the primary. */
export function writeQuorumOf(state: State, set: ReplicaSet): number | null {
  const applied = appliedConfiguration(state);
  const waits = set.promise === "safe" && applied !== null && supportsWriteQuorum(engineOf(state, set), set);
  return waits ? quorumOf(applied, set, state.masters.get(set.uuid)) : null;
}
