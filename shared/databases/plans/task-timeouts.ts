import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { HostsStep, TaskOutcome } from "#shared/registry/records/job.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { CHANGE_TASK, FOLLOW_TASK, VALIDATE_TASK, type SetChange } from "./update-replica-set.ts";
import { HOST_TASK, JOIN_TASK, type JoinTaskParams } from "./provisioning-tasks.ts";
import { RESTORE_TASK } from "./backup-restore-reinitialize.ts";
import { SWITCHOVER_TASK } from "./switchover.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { hasNode } from "#shared/registry/queries/replica-sets.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

// A timeout ends a task, but not what the task has already committed to the registry. A job must not report a bare timeout for a change that takes
// effect.

type State = Readonly<RegistryState>;
type SetNodes = Pick<JoinTaskParams, "replicaset" | "nodes">;

/** Database tasks that may be slow on a busy host. Omits the switchover, whose lock would block a forced one. */
const SLOW_WHEN_BUSY: ReadonlySet<string> = new Set([
  HOST_TASK,
  JOIN_TASK,
  VALIDATE_TASK,
  CHANGE_TASK,
  FOLLOW_TASK,
]);
const BUSY_FACTOR = 5;

/** Returns the timeout of a database job step while its hosts are alive. */
export function busyTimeoutMs({ work, timeout_ms }: HostsStep): number {
  return SLOW_WHEN_BUSY.has(work) ? timeout_ms * BUSY_FACTOR : timeout_ms;
}

/** The outcome of a timed-out task according to the registry; null if the registry shows no effect of the task. */
export function overdueOutcome(
  state: State,
  job: number,
  work: string,
  { peer, params }: HostsStep["tasks"][number],
): TaskOutcome | null {
  const unconfirmed = (fact: string): TaskOutcome => {
    const reason = `${nameOf(state, peer)} did not finish in time; ${fact}`;
    return { ok: false, error: { kind: "change_refused", facts: { what: "confirm the change", reason } } };
  };
  const node = String(params["node"]);
  const primary = state.masters.get(appliedSetOf(state, node)?.uuid ?? String(params["replicaset"]));
  switch (work) {
    case JOIN_TASK: {
      const set = params as JoinTaskParams;
      if (isJoined(state, set)) return { ok: true, result: null };
      return primary?.begun === true && isApplied(state, set)
        ? unconfirmed("the database was created, and its primary is starting")
        : null;
    }
    case CHANGE_TASK:
      return isCommitted(state, job, params as SetChange) ? { ok: true, result: null } : null;
    case FOLLOW_TASK:
      return unconfirmed("the change is stored, and the replica on that host applies it when it can");
    case SWITCHOVER_TASK:
      if (primary === undefined || primary.node === node) return null;
      return unconfirmed(
        takesWrites(primary)
          ? `the primary is now on ${nameOf(state, primary.host ?? "")}`
          : "a new primary is being chosen",
      );
    case RESTORE_TASK:
      if (primary?.restore?.job !== job) return null;
      return unconfirmed(
        takesWrites(primary)
          ? "the data is restored, but the application's login has not queried it"
          : "the restore is committed, and continues on that host",
      );
    default:
      return null;
  }
}

/** Whether the set has the requested members and, unless it is being deleted or follows a source, has had a primary. */
export function isJoined(state: State, set: SetNodes): boolean {
  const needsPrimary = set.nodes.length > 0 && (databaseOf(state, set.replicaset)?.source ?? null) === null;
  return isApplied(state, set) && (!needsPrimary || state.masters.get(set.replicaset)?.writer !== undefined);
}

/**
 * Detects the change task's commit: a version since the step began, in the log entry that wrote the drafted set or, if
 * the draft has deleted the set, one that changes it. The job's lock rules out another job having done so.
 */
function isCommitted(state: State, job: number, { replicaset }: SetChange): boolean {
  const drafted = versionOf(state, "replicaSets", replicaset);
  const contentIn = (version: number): string => {
    const { replicaSets = [], nodes = [] } = state.configVersions.get(version) ?? {};
    const set = replicaSets.find(({ uuid }) => uuid === replicaset);
    return canonicalJson(set && [set, nodes.filter(({ uuid }) => hasNode(set, uuid))]);
  };
  return state.configVersions.keys().some((version) => {
    const index = versionOf(state, "configVersions", String(version));
    if (index <= versionOf(state, "jobs", String(job))) return false;
    if (drafted > 0) return index === drafted;
    return databaseOf(state, replicaset) !== undefined && contentIn(version) !== contentIn(version - 1);
  });
}

/** Whether the applied version has exactly these replicas of the set. */
export function isApplied(state: State, requested: SetNodes): boolean {
  return hasNodes(
    appliedConfiguration(state)?.replicaSets.find(({ uuid }) => uuid === requested.replicaset),
    requested,
  );
}

export function hasNodes(set: ReplicaSet | undefined, { nodes }: SetNodes): boolean {
  return (set?.nodes ?? []).map(({ uuid }) => uuid).join() === nodes.map(({ uuid }) => uuid).join();
}

function takesWrites({ writer, term }: Primary): boolean {
  return writer?.term === term;
}
