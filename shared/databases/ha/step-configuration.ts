import { nodeDisplayName } from "#shared/databases/node-display-name.ts";
import { ANOTHER_RESYNCS } from "#shared/databases/resync-turns.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { predatesRestore } from "./data-position.ts";
import type { Assignment } from "./desired-replication-role.ts";
import { holdsData } from "./replica-set-view.ts";
import { hasStoppedConfirming, mustStopConfirming, predatesElection } from "./step-confirmations.ts";
import { damageOf } from "./step-damage.ts";
import type { Action, Configuration, Event, Failure, Step } from "./step-types.ts";
import { BACKOFF_MS, LAG_MS, POLL_MS, RETRY_MS, RETURN_MS } from "./timing.ts";
import { isLoading } from "./readiness.ts";
import { syncPermissionOf } from "./step-sync-permission.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";

/** After this many starts without being configured, the configuration is assumed to crash the process. */
const STARTS_MAX = 3;
const NO_PRIMARY = "the replica set has no writable primary yet";

/**
 * Reconciles the database's options, replication source and data with the applied configuration. Never makes it
 * writable. A database outside a replica set is left alone.
 */
export function configure(now: Step): void {
  const { state, assignment, registry, local, nowMs } = now;
  const { config } = state;
  const record = registry.masters.get(assignment?.replicaset ?? "");
  disconnectFormerWriters(now, record);
  if (state.running["data"] !== undefined) return;
  const { term = 0, begun, began, writer, readiness } = record ?? {};
  const mustStop = mustStopConfirming(now, record);
  const inputs = [
    mustStop,
    damageOf(now),
    assignment?.version,
    // The cluster's record holds the CA.
    registry.topicVersions.cluster,
    term,
    begun,
    began?.at,
    writer?.term,
    readiness?.quorum,
    local.promoted?.term,
    JSON.stringify(now.diskLimits),
  ].join();
  if (`${inputs}${now.resyncRequest}` !== config.inputs) {
    config.inputs = `${inputs}${now.resyncRequest}`;
    config.failures = 0;
    config.dueMs = nowMs + (!mustStop && yieldsToSwitchover(now, record) ? RETRY_MS : 0);
  }
  if (!now.isDue(config.dueMs)) return;
  const otherOwner = now.otherOwner();
  if (assignment === null || otherOwner !== null) {
    Object.assign(config, { applied: null, error: otherOwner, dueMs: nowMs + BACKOFF_MS });
    return;
  }
  const stop = state.running["writes"] ? "wait" : ({ type: "stopConfirming", assignment, term } as const);
  const work = mustStop ? stop : nextWork(now, assignment, record);
  if (work === "wait") now.isDue((config.dueMs = nowMs + RETRY_MS));
  else if (work !== null && now.start(work)) config.dueMs = Infinity;
}

export function recordConfiguration({ state, assignment, nowMs, resyncRequest }: Step, event: Event): void {
  const { config, report } = state;
  const dueIn = (ms: number): void => void (config.dueMs = Math.min(config.dueMs, nowMs + ms));
  if (event.type === "started") {
    config.starts += 1;
    // A database that others start may be replicating again.
    config.confirmsFrom = 0;
    config.failures = 0;
    // The new process may accept the options that the previous one rejected.
    if (config.rejected?.crashes === false) [config.rejected, config.error] = [null, null];
    dueIn(0);
  }
  if (event.type === "probe" && event.value?.diverged === true && report?.diverged !== true) dueIn(0);
  if (event.type === "probe" && event.value && isLoading(report) && !isLoading(event.value)) dueIn(0);
  if (!("startedMs" in event) || event.type !== state.running["data"]?.type) return;
  if (event.failure !== undefined) {
    // The process has survived being configured with the accepted options.
    if (event.type === "configure" && event.fallback !== null && event.failure.name === "CfgRefused")
      config.starts = 0;
    const version = "assignment" in event ? event.assignment.version : (assignment?.version ?? 0);
    return dueIn(
      recordFailure(config, event.failure, { version, isResyncRequested: resyncRequest !== null }),
    );
  }
  config.failures = 0;
  if (event.type === "configure") {
    const { version: applied, master, quorum, hasSource = false } = event.assignment;
    if (config.enforced?.quorum !== quorum) config.enforced = { quorum, sinceMs: nowMs };
    // A restarted replica's report prompts the check of its primary's version.
    if (config.starts > 0 && event.sync === "unchanged") state.probeAtMs = nowMs;
    Object.assign(config, { applied, starts: 0, rejected: null, error: null, divergence: null });
    dueIn(event.upstream === master || hasSource ? BACKOFF_MS : RETRY_MS);
  } else if (event.type === "resync") {
    if (event.value === null) [config.applied, state.report] = [null, null];
    // A requested resync reports its obstacle to the requester.
    const isBlocked = event.value !== null && !event.isRequested;
    config.divergence = isBlocked ? { reason: event.reason, isNew: false } : null;
    if (isBlocked) config.error = `${event.reason}; ${event.value}`;
    const waitMs = event.value === ANOTHER_RESYNCS ? LAG_MS : BACKOFF_MS;
    dueIn(isBlocked ? waitMs : 0);
  } else if (event.type === "stopConfirming") config.confirmsFrom = event.term;
  else if (event.type === "load") {
    config.error = event.value ?? event.status;
    dueIn(event.value === null ? RETRY_MS : POLL_MS);
  } else dueIn(RETRY_MS);
}

/** Returns the delay until the next attempt. */
function recordFailure(
  config: Configuration,
  { name, message }: Failure,
  { version, isResyncRequested }: { readonly version: number; readonly isResyncRequested: boolean },
): number {
  if (name === "StillLoading") return RETRY_MS;
  if (name !== "Diverged" || !isResyncRequested) config.error = message;
  if (name === "Diverged") {
    config.divergence = { reason: message, isNew: true };
    return 0;
  }
  const crashes = config.starts >= STARTS_MAX;
  if ((name === "CfgRefused" || crashes) && config.rejected?.version !== version) {
    config.rejected = { version, crashes };
    return 0;
  }
  config.failures += 1;
  return name === "CfgRefused" ? BACKOFF_MS : backoffMs(config.failures - 1, RETRY_MS, RETURN_MS);
}

/** Returns the next action; `wait` to decide again soon, or null while a peer's report is awaited. */
function nextWork(now: Step, assignment: Assignment, record: Primary | undefined): Action | "wait" | null {
  const { local, resyncRequest, state } = now;
  const { divergence, rejected } = state.config;
  const { master: primary, replicaset, version, others } = assignment;
  const isRequested = resyncRequest !== null;
  if (divergence?.isNew === true) return { type: "resync", reason: divergence.reason, primary, isRequested };
  if (assignment.hasSource === true)
    return isRequested
      ? { type: "resync", reason: resyncRequest, primary, isRequested }
      : { type: "configure", assignment, upstream: local.uuid, fallback: null, sync: "granted" };
  if (record?.restore !== undefined && !assignment.isOff) {
    if (predatesRestore(record, local.generation))
      return replaceData(now, assignment, record, record.restore);
    if (record.restore.awaited === true && record.restore.node === local.uuid)
      return {
        type: "load",
        assignment,
        status: "the replica has loaded the backup and will accept writes shortly",
      };
  }
  const damage = damageOf(now);
  if (
    damage !== null &&
    divergence === null &&
    now.isManaged &&
    others.includes(record?.node ?? "") &&
    primary
  ) {
    const isOpen = acceptsWrites(now, primary);
    if (isOpen === null) return null;
    if (isOpen && state.peers[primary]?.report?.damage === undefined)
      return {
        type: "resync",
        reason: `the data is damaged: ${damage}`,
        primary,
        isRequested,
        isDamaged: true,
      };
  }
  // Replicas keep their source until the new primary accepts writes, because it may still need data from them.
  const former = local.follows?.replicaset === replicaset ? local.follows.master : null;
  const isDeposed = record?.node === null || predatesElection(now);
  const mayFollow =
    primary === null ||
    primary === local.uuid ||
    primary === former ||
    (!isDeposed && acceptsWrites(now, primary));
  if (mayFollow === null) return null;
  const upstream = mayFollow ? primary : former;
  if (upstream === null || (upstream !== local.uuid && !others.includes(upstream))) {
    // The primary is chosen among replicas with data, so they load it to report on it.
    if (primary === null || (record?.node === null && mayHaveSynced(now, assignment, record)))
      return { type: "load", assignment, status: NO_PRIMARY };
    state.config.error = NO_PRIMARY;
    return "wait";
  }
  if (isRequested) return { type: "resync", reason: resyncRequest, primary, isRequested };
  const isDetached =
    upstream === local.uuid && !assignment.isOff && now.role.type !== "holds" && hasStoppedConfirming(now);
  // An empty replica would copy its data from any other, even from the deposed primary.
  if (isDetached && !(state.report && holdsData(state.report, now.engine)))
    return { type: "load", assignment, status: NO_PRIMARY };
  if (upstream !== former && former !== local.uuid && hasWritesToRetain(now, upstream))
    return {
      type: "resync",
      reason: "the replica has writes that the new primary lacks",
      primary,
      isRequested,
    };
  // Rejected options must not block a start or a change of primary.
  const fallback = rejected?.version === version && local.applied !== version ? local.applied : null;
  const sync = isDetached ? "denied" : syncPermissionOf(now, upstream);
  return { type: "configure", assignment, upstream, fallback, sync };
}

/** A crash can follow a first sync before it is recorded. Only a node added since the last primary cannot have synced. */
function mayHaveSynced({ local }: Step, { version }: Assignment, record: Primary): boolean {
  const { among = [], endedIn = record.version } = record;
  return local.applied !== null || version <= endedIn || among.includes(local.uuid);
}

/** Whether following a new primary would silently discard writes that may have been acknowledged. */
function hasWritesToRetain(
  { state: { report, peers }, registry, local, engine, isManaged }: Step,
  primary: string,
): boolean {
  const theirs = peers[primary]?.report ?? null;
  const isAtRisk = isManaged && appliedSetOf(registry, local.uuid)?.promise !== "safe";
  return isAtRisk && report !== null && theirs !== null && ENGINE_LOGIC[engine].hasDiverged(report, theirs);
}

/** This replica's part in a restore of its set: to load the backup, or to resync once that has happened. */
function replaceData(
  now: Step,
  assignment: Assignment,
  { replicaset, node: primary }: Primary,
  { index, job, node, awaited }: NonNullable<Primary["restore"]>,
): Action | "wait" | null {
  const { registry, local, role, state } = now;
  const generation = { replicaset, index };
  if (awaited === true && node === local.uuid) {
    state.config.error = "the replica is restoring a backup";
    return role.type === "none" ? { type: "restore", job, generation } : "wait";
  }
  const applied = appliedConfiguration(registry);
  const name = applied === null ? node : nodeDisplayName(applied, appliedSetOf(registry, local.uuid), node);
  state.config.error = `the replica set waits for ${name}, where a backup was restored; if that replica is permanently lost, restore the backup to another one with \`muster databases restore\``;
  const canResync = primary !== null && acceptsWrites(now, primary);
  return canResync === null ? null : { type: "detach", assignment, generation, canResync };
}

/** Returns whether a peer accepts writes, or null until it has responded to a query made for this decision. */
function acceptsWrites({ state, start }: Step, node: string): boolean | null {
  const peer = state.peers[node];
  if (peer !== undefined && peer.askedMs >= state.config.dueMs) return peer.report?.takesWrites === true;
  start({ type: "queryPeer", node, own: null });
  return null;
}

/** Clients wait during a switchover and driver calls are serialized, so a configured database is briefly left alone. */
function yieldsToSwitchover(
  { state, assignment, role, promotesWithoutConfigure }: Step,
  record: Primary | undefined,
): boolean {
  const { applied, starts, error } = state.config;
  if (record === undefined || applied !== assignment?.version || starts > 0 || error !== null) return false;
  const isPromoting = record.node !== null && record.position !== null && record.writer?.term !== record.term;
  return promotesWithoutConfigure && (record.next !== null || isPromoting || role.type === "holds");
}

/** A former primary's clients find the new one only when they reconnect. */
function disconnectFormerWriters(
  { state: { config }, local, otherOwner, start }: Step,
  record: Primary | undefined,
): void {
  const writer = record?.writer;
  if (writer === undefined || writer.term !== record?.term || writer.term === config.disconnectedTerm) return;
  const wasPrimary = local.follows?.master === local.uuid && writer.node !== local.uuid;
  if (wasPrimary && otherOwner() === null && start({ type: "disconnectWriters" }))
    config.disconnectedTerm = writer.term;
}
