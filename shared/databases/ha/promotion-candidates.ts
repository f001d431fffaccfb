import { ENGINES } from "#shared/model/engine-kinds.ts";
import { isStreaming, type EngineRelease, type EngineReport } from "#shared/model/engine-status.ts";
import { compareRanks, holdsData, type SetReplica, type SetView } from "./replica-set-view.ts";
import { canRead, releaseName } from "#shared/databases/data-formats.ts";
import { flawOf, hasCaughtUp, isLoading, whyNotReady } from "./readiness.ts";

// Eligibility and ranking of replicas for a failover, switchover, drain or agent shutdown.

/** How far a replica may lag and still take over from a drained host. */
const DRAIN_LAG_S_MAX = 2;

/** A replica of a replica set. Its report is null while it does not respond. */
interface Candidate extends SetReplica {
  readonly report: EngineReport | null;
}

interface Follower {
  readonly report: EngineRelease | null;
}

/** A change of the primary that can wait for a good replica. */
interface PlannedChange {
  /**
   * Why the primary changes. `handover`: its agent decides, from reports taken after the primary's. `drain`: the leader
   * decides, from reports maybe seconds old. `version`: likewise, and a configuration version names the candidate.
   */
  readonly type: "handover" | "drain" | "version";
  readonly primary: Pick<Candidate, "node" | "report">;
  /** The replicas that will have to follow the candidate. */
  readonly others?: readonly Follower[];
}

/** A planned primary change or failover. `isForced`: an operator named the candidate after the primary's loss. */
type PrimaryChange = PlannedChange | { readonly type: "failover"; readonly isForced: boolean };

interface Ineligible {
  /** Why the replica cannot be promoted, phrased to follow its name. */
  readonly reason: string;
  /** Set if only missing data prevents the replica's promotion, so waiting may help. */
  readonly isBehind?: true;
}

/**
 * Returns why a replica cannot become primary, or null. In a failover, null means that its data counts: even a full,
 * drained or priority 0 replica may hold the only copy of a write. The election then chooses by data, among the replicas
 * that `isFailoverCandidate` allows.
 */
export function whyIneligible(candidate: Candidate, change: PrimaryChange): Ineligible | null {
  const { report } = candidate;
  if (report === null) return { reason: "is not responding" };
  if (isLoading(report)) return { reason: "is loading its data", isBehind: true };
  if (report.stuck === true)
    return { reason: "stopped with unconfirmed writes, so another replica must become primary first" };
  const isForced = change.type === "failover" && change.isForced;
  if (report.diverged === true && !isForced) return { reason: "has diverged from the primary" };
  if (change.type === "failover") return null;
  const excluded =
    (change.type === "version" ? null : whyExcluded(candidate)) ?? whyTooNew(candidate, change);
  if (excluded !== null) return { reason: excluded };
  // Once the primary's host has another collation too, a switchover makes nothing worse.
  const isAsGood = report.damage === undefined && change.primary.report?.hasOtherCollation === true;
  const flaw = isAsGood ? null : flawOf(report);
  if (flaw !== null) return { reason: flaw };
  // Without a working primary, a replica that is full is better than none.
  if (report.refuses !== undefined && change.primary.report !== null)
    return { reason: `would refuse writes: ${report.refuses}` };
  const notReady = change.primary.report && whyNotReady(report);
  if (notReady?.state === "syncing") return { reason: notReady.reason, isBehind: true };
  if (isCaughtUp(candidate, report, change)) return null;
  const { comparator, unit } = ENGINES[candidate.engine];
  const behind =
    comparator.progress((change.primary.report ?? report).position) - comparator.progress(report.position);
  return {
    reason: behind > 0 ? `lags ${behind} ${unit} behind` : "does not have the primary's data",
    isBehind: true,
  };
}

/** Returns why the operator's settings rule out promoting a replica, or null. Needs no status report. */
export function whyExcluded({
  priority,
  inService,
}: Pick<SetReplica, "priority" | "inService">): string | null {
  if (priority === 0) return "cannot be promoted: its replica-priority is 0";
  return inService ? null : "is on a host that is out of service";
}

/** Whether the replica will get all of the primary's writes. If not, the set takes no writes while the replica waits for them. */
function isCaughtUp({ engine }: SetReplica, report: EngineReport, { type, primary }: PlannedChange): boolean {
  const isComplete = primary.report !== null && hasCaughtUp(engine, report, primary.report);
  if (type === "handover") return isComplete;
  const link = report.replication.find(({ uuid }) => uuid === primary.node);
  // The lag of an idle Redis is the time since its last ping.
  if (type === "drain") return isStreaming(link) && (isComplete || link.lagS <= DRAIN_LAG_S_MAX);
  if (primary.report === null) return holdsData(report, engine);
  const isFollowing = isComplete || isStreaming(link);
  if (holdsData(report, engine)) return isFollowing;
  // Even an empty Redis has a position, which only a replica that has joined its stream can reach.
  return !holdsData(primary.report, engine) && (isFollowing || ENGINES[engine].comparator.survivesCrash);
}

/** Returns a replica that could not load the candidate's data, if there is one. */
export function olderThan(
  { engine, report }: Candidate,
  replicas: readonly Follower[],
): Follower | undefined {
  return replicas.find(
    (one) => report !== null && one.report !== null && !canRead(engine, one.report, report),
  );
}

function whyTooNew(candidate: Candidate, { others = [] }: PlannedChange): string | null {
  const { engine, report } = candidate;
  const older = ENGINES[engine].replicatesInOwnFormat ? olderThan(candidate, others)?.report : null;
  if (!older || report === null) return null;
  return `runs ${releaseName(engine, report)}, whose data a replica with ${releaseName(engine, older)} cannot load; install the same version on all hosts of the database, and run \`muster databases upgrade\``;
}

type RankedSet = Pick<SetView, "replicas" | "configuredPrimary">;

/**
 * Orders candidates with equal data, the best first: one that is sound, that would accept writes, whose data the others can load, on a
 * host in service, not the outgoing primary, of the lowest `replica-priority`, with disk space, in the outgoing primary's zone, named by
 * the configuration.
 */
export function rank<C extends Candidate>(
  candidates: readonly C[],
  set: RankedSet,
  outgoing: string | null,
): C[] {
  const zone = set.replicas.find(({ node }) => node === outgoing)?.zone;
  const rankOf = (one: C): readonly number[] =>
    [
      one.report?.damage === undefined,
      one.report?.hasOtherCollation === undefined,
      one.report?.refuses === undefined,
      olderThan(one, candidates) === undefined,
      one.inService,
      one.node !== outgoing,
      -one.priority,
      one.report?.lowDiskBytes === undefined,
      one.zone === zone,
      one.node === set.configuredPrimary,
    ].map(Number);
  return candidates.toSorted((a, b) => compareRanks(rankOf(b), rankOf(a)));
}
