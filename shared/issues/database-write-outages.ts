import { writeQuorumOf } from "#shared/databases/availability.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { HostIssue, HostIssueKind } from "#shared/model/host-issues.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";

import { START_AGENT } from "./cluster.ts";
import type { ReplicaInfo, SetInfo } from "./database-observations.ts";
import { allowFailover } from "./remedies.ts";
import { isRegistryStale, isSilent, type DetectedIssue, type IssueContext } from "./rule-types.ts";

/** A planned switchover takes less than this. */
const SWITCHOVER_MS_MAX = 2000;
const NO_WRITES = "Applications cannot write to the database.";

/** Returns the issue of a database that accepts no writes, or may not. Null if it does. */
export function writeOutageOf(context: IssueContext, setInfo: SetInfo): DetectedIssue | null {
  const { set, primary, replicas } = setInfo;
  if (set.source !== undefined || writesWithoutAgent(context, setInfo)) return null;
  if (isRegistryStale(context.consensus)) return unknownState(context, setInfo);
  if (primary === undefined || reported(primary, "database_down") !== undefined)
    return missingPrimary(context, setInfo);
  const record = context.registry.masters.get(set.uuid);
  if (isLost(context, primary) || reported(primary, "database_unchecked") !== undefined) {
    // A restarting agent leaves its primary an extended lease. The replicas would notice if that primary had ended.
    const isWithinLease = unseenMs(context, primary) < (record?.leaseMs ?? 0);
    const isFollowed = !replicas.some((one) => reported(one, "database_adrift", "database_unwritable"));
    return isWithinLease && isFollowed ? null : missingPrimary(context, setInfo);
  }
  return (
    refusedWrites(context, setInfo, primary) ??
    (isHandoverLate(context, record) ? missingPrimary(context, setInfo) : null)
  );
}

/** Whether a primary on a silent host holds a lease, and this host can connect to it and to enough replicas. */
function writesWithoutAgent({ leased, registry }: IssueContext, { set }: SetInfo): boolean {
  const found = leased?.get(set.uuid);
  return (
    found?.reached.includes(found.node) === true &&
    found.reached.length >= (writeQuorumOf(registry, set) ?? 1)
  );
}

/** Whether the last primary lost its role a while ago, and no successor has confirmed that it accepts writes. */
function isHandoverLate({ now }: IssueContext, record: Primary | undefined): boolean {
  if (record?.writer === undefined || (record.node !== null && record.writer.term === record.term))
    return false;
  const demotedAt = record.history?.findLast(({ event }) => event === "demoted")?.at ?? now;
  return now - demotedAt > SWITCHOVER_MS_MAX;
}

function reported({ hostIssues }: ReplicaInfo, ...kinds: readonly HostIssueKind[]): HostIssue | undefined {
  return hostIssues.find(({ kind }) => kinds.some((one) => one === kind));
}

function isLost(context: IssueContext, { peer }: ReplicaInfo): boolean {
  return isSilent(context, peer);
}

function unseenMs({ membership }: IssueContext, { peer }: ReplicaInfo): number {
  return membership.view(peer).lastSeenMsAgo ?? 0;
}

function about({ name, replicas }: SetInfo) {
  return { subject: name, hosts: replicas.map(({ host }) => host) };
}

function showReplicas({ cliName }: SetInfo) {
  return { remedy: "Check the status of each replica:", command: `muster databases show ${cliName}` };
}

/** With a stale registry, only a primary that still reports no problem is known to accept writes. */
function unknownState(context: IssueContext, setInfo: SetInfo): DetectedIssue | null {
  const { name, replicas, primary } = setInfo;
  const isServing =
    primary?.isReachable === true &&
    reported(primary, "database_down", "database_adrift", "database_unchecked") === undefined &&
    !replicas.some((one) => reported(one, "database_unwritable") !== undefined);
  if (isServing) return null;
  const silent = replicas.filter(({ isReachable }) => !isReachable).map(({ host }) => host);
  return {
    ...about(setInfo),
    kind: "database_unreachable",
    since: context.consensus.ageMs === null ? null : context.now - context.consensus.ageMs,
    summary: `Database ${name} has no writable primary that this host knows of`,
    meaning:
      silent.length === 0
        ? "Applications probably cannot write to the database."
        : `The state of its replicas on ${formatNameList(silent)} is unknown.`,
    ...showReplicas(setInfo),
    remedy: "Fix the issues above first. To see what is known about each replica:",
  };
}

function refusedWrites(context: IssueContext, setInfo: SetInfo, primary: ReplicaInfo): DetectedIssue | null {
  const refusal = reported(primary, "database_unwritable");
  if (refusal === undefined) return null;
  const issue = {
    ...about(setInfo),
    kind: "database_no_writer",
    since: refusal.since,
    summary: `Database ${setInfo.name} refuses writes on ${primary.host}${refusal.why && `: ${refusal.why}`}`,
    meaning: NO_WRITES,
  } as const;
  const lost = setInfo.replicas.find((one) => isLost(context, one));
  if (lost === undefined) return { ...issue, ...showReplicas(setInfo) };
  return { ...issue, remedy: `Bring host ${lost.host} back online:`, command: START_AGENT, on: lost.host };
}

function missingPrimary(context: IssueContext, setInfo: SetInfo): DetectedIssue | null {
  const { registry, now } = context;
  const { set, name, replicas } = setInfo;
  const problems = replicas.flatMap(({ host, hostIssues }) =>
    hostIssues.flatMap((one) => (one.kind.startsWith("database_backup") ? [] : [{ ...one, host }])),
  );
  const lost = replicas.filter((one) => isLost(context, one));
  // No host reports a problem, so the replica set is being created or is switching its primary.
  const record = registry.masters.get(set.uuid);
  if (problems.length === 0 && lost.length === 0 && !isHandoverLate(context, record)) return null;
  const last = replicas.find(({ node }) => node.uuid === (record?.node ?? record?.former));
  const isLastLost = last !== undefined && lost.includes(last);
  const explanation =
    problems.find(({ cause }) => cause === "election") ?? problems.find(({ why }) => why !== "");
  const issue = {
    ...about(setInfo),
    kind: "database_no_writer",
    since: isLastLost
      ? now - unseenMs(context, last)
      : ((last && reported(last, "database_down", "database_unwritable"))?.since ?? null),
    summary: `Database ${name} has no primary`,
    meaning:
      explanation === undefined ? NO_WRITES : `${NO_WRITES} On ${explanation.host}: ${explanation.why}.`,
  } as const;
  const hasCandidate = replicas.some((one) => one.isReachable && !reported(one, "database_down"));
  // A primary whose agent has just started is about to report, and a failover could lose its writes.
  const isReturning = problems.some(({ kind }) => kind === "database_unchecked");
  if (registry.cluster?.settings.automaticFailover === false && hasCandidate && !isReturning)
    return {
      ...issue,
      meaning: "Applications cannot write to the database, and automatic failover is off.",
      remedy: "Turn automatic failover on, so that a replica is promoted:",
      ...allowFailover(),
    };
  const awaited = isLastLost ? last : lost[0];
  if (awaited === undefined) return { ...issue, ...showReplicas(setInfo) };
  const remedy = `An up-to-date replica is normally promoted within seconds. If that does not happen, \`muster databases show ${setInfo.cliName}\` says why. Bring host ${awaited.host} back online:`;
  return { ...issue, remedy, command: START_AGENT, on: awaited.host };
}
