import { mayGainRoom } from "#shared/databases/disk-pressure.ts";
import type { Position } from "#shared/model/engine-status.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { reasonField, type Held, type SetTerm } from "./desired-replication-role.ts";
import { announceReplicas, hasOlderReplica, recordAnnouncement, recordReplica } from "./step-replicas.ts";
import { recordPortProbe, watchDataPath } from "./step-data-path.ts";
import { whyUnfitAsPrimary } from "./step-damage.ts";
import { adaptLeaseLength, announceLease, recordLeaseLength } from "./step-lease-length.ts";
import type { Event, State, Step, Tenure } from "./step-types.ts";
import { POLL_MS, PROMOTION_MS, RETRY_MS, STABLE_MS, STARVED_MS_MAX, WRITE_ERROR_MS } from "./timing.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";

const NOT_YET = "the new primary does not accept writes yet";

/** Keeps the database writable while it has the primary role and a lease, and fences it before giving the role up. */
export function actAsPrimary(now: Step): void {
  const { state, role, nowMs } = now;
  if (role.type === "none") {
    [state.tenure, state.demotion] = [null, null];
    return;
  }
  if (state.demotion?.term !== role.term) state.demotion = null;
  if (role.type === "releases")
    state.demotion ??= { term: role.term, reason: "the cluster asked it to release the role", isHung: false };
  else {
    if (state.tenure?.held.term !== role.term) state.tenure = newTenure(role, nowMs);
    state.demotion ??= reasonToStepDown(now, role, state.tenure);
    if (state.demotion === null) return hold(now, role, state.tenure);
  }
  const { position, isHung, reason } = state.demotion;
  const { replicaset, term } = role;
  if (position === undefined)
    now.start({ type: "fence", term, isHung, leaseEndsMs: state.tenure?.untilMs ?? 0 });
  else
    now.start({
      type: "submit",
      command: { type: "master.released", replicaset, term, position, ...reasonField(reason) },
    });
}

export function recordTenure(now: Step, event: Event): void {
  const { state, nowMs } = now;
  const { tenure, demotion } = state;
  if (event.type === "fence" && event.value !== undefined && demotion?.term === event.term)
    state.demotion = { ...demotion, position: finalPosition(now, event.value) };
  if (tenure === null || ("held" in event && event.held.term !== tenure.held.term)) return;
  recordLeaseLength(now, tenure, event);
  if (event.type === "started" || event.type === "exited") tenure.renewAtMs = nowMs;
  else if (event.type === "queryPeer") recordReplica(now, tenure, event);
  else if (event.type === "probePorts") recordPortProbe(now, tenure, event);
  else if (event.type === "submit") recordAnnouncement(tenure, event);
  else if ("held" in event) recordLease(now, tenure, event);
}

export function wasPromoted(
  { local: { promoted } }: Pick<Step, "local">,
  { replicaset, term }: SetTerm,
): boolean {
  return promoted?.replicaset === replicaset && promoted.term === term;
}

/** Whether the primary is unresponsive but at work. It keeps its role, as a successor would face the same load. */
export function isBusy({ phase, silence }: Readonly<State>): boolean {
  return phase === "primary" && silence !== null && !silence.hasExited && silence.idleMs < POLL_MS;
}

function newTenure(held: Held, nowMs: number): Tenure {
  const unknown = { lease: null, leasedMs: null, error: null, refusesSinceMs: null, caughtUpMs: null };
  // The agent's previous run may have left a long lease.
  const length = { untilMs: 0, delayMs: 0, slowMs: -Infinity, isLeaseLong: false, longLeaseMs: nowMs };
  return {
    held,
    ...length,
    sinceMs: nowMs,
    renewAtMs: nowMs,
    mayHaveWritten: true,
    announced: [],
    raised: null,
    dataPath: null,
    ...unknown,
  };
}

function recordLease({ state, nowMs }: Step, tenure: Tenure, event: Extract<Event, { held: Held }>): void {
  const { failure } = event;
  if (failure !== undefined) {
    const isSilent = event.type === "extendLease" && failure.process !== undefined;
    tenure.lease = isSilent ? { untilMs: event.untilMs, engine: "silent" } : null;
    tenure.renewAtMs = Math.min(tenure.renewAtMs, nowMs + RETRY_MS);
    tenure.error = `${event.type === "promote" ? NOT_YET : "the primary cannot accept writes"}: ${failure.message}`;
    if (failure.name === "NotCaughtUp") tenure.mayHaveWritten = false;
  } else if (event.type === "acquireLease") {
    tenure.untilMs = Math.max(tenure.untilMs, event.value?.untilMs ?? 0);
    tenure.lease = { untilMs: tenure.untilMs, engine: "unasked" };
    // Initializing a new replica set does not count toward the time for its promotion.
    if (event.held.hasBegun) tenure.leasedMs ??= nowMs;
    tenure.renewAtMs = nowMs + (event.value?.nextInMs ?? 0);
  } else {
    tenure.mayHaveWritten = event.value !== false;
    if (tenure.mayHaveWritten) tenure.error = null;
    if (event.type === "promote") state.probeAtMs = nowMs;
    // A newer lease has yet to reach a promoted engine.
    if (tenure.lease?.untilMs === event.untilMs || !tenure.mayHaveWritten)
      tenure.lease &&= { ...tenure.lease, engine: tenure.mayHaveWritten ? "promoted" : "unpromoted" };
  }
}

/** A primary gives up its role only if another replica could take it, and the cluster is reachable. */
function reasonToStepDown(now: Step, held: Held, tenure: Tenure): State["demotion"] {
  const { state, nowMs } = now;
  const { silence } = state;
  const engine = tenure.lease?.engine;
  // No other replica could initialize a replica set that has no data yet.
  if (!held.hasOthers || !held.hasBegun || (engine !== "silent" && engine !== "unpromoted")) return null;
  const because = (reason: string) => ({
    term: held.term,
    reason,
    isHung: engine === "silent" && hangs(now),
  });
  const stopped = (reason: string) => ({ ...because(reason), position: null });
  if (!wasPromoted(now, held)) {
    if (engine === "unpromoted" && tenure.held.hasBegun && held.position === null)
      return stopped("the primary may have lost its data");
    const isSlow = held.leaseMs !== null && state.report?.stuck !== true;
    const isLate =
      nowMs - (tenure.leasedMs ?? nowMs) >= (isSlow ? STABLE_MS : PROMOTION_MS) &&
      state.running["writes"] === undefined;
    return isLate ? because(tenure.error ?? "the promotion timed out") : null;
  }
  // After a restart, the primary may lack writes that its replicas have.
  if (engine === "unpromoted") return state.running["writes"] ? null : stopped("the primary restarted");
  if (silence === null) return null;
  if (silence.hasExited) return stopped("the primary's process exited");
  return hangs(now) ? because("the primary is not responding") : null;
}

/** Whether the database is silent and idle, or has been busy for too long. Waiting for a CPU is neither. */
function hangs({ state: { silence }, nowMs, busyTimeoutMs }: Step): boolean {
  if (silence === null) return false;
  const excusedMs = Math.min(silence.starvedMs, STARVED_MS_MAX);
  return (
    silence.idleMs >= POLL_MS || (silence.isActive && nowMs - silence.sinceMs - excusedMs >= busyTimeoutMs)
  );
}

/** Returns a position that includes every write of the replica set, or null if this host cannot vouch for one. */
function finalPosition(now: Step, own: Position | null): Position | null {
  const { state, role, registry, local } = now;
  const { tenure, report, silence } = state;
  if (tenure === null) {
    const writer = role.type === "none" ? undefined : registry.masters.get(role.replicaset)?.writer;
    return (writer?.node ?? local.uuid) === local.uuid ? own : null;
  }
  if (wasPromoted(now, tenure.held)) return own;
  // The elected position is not final if the last primary still runs, and this replica has caught up from it.
  if (appliedSetOf(registry, local.uuid)?.promise === "safe") return null;
  // The position that a restarted Redis was elected with is only a lower bound.
  const isExact = silence === null && report !== null && ENGINE_LOGIC[now.engine].isPositionExact(report);
  return !tenure.mayHaveWritten && isExact ? tenure.held.position : null;
}

function hold(now: Step, held: Held, tenure: Tenure): void {
  const { state, nowMs, start, isDue } = now;
  const { lease } = tenure;
  const isPromoted = wasPromoted(now, held);
  const leaseMs = adaptLeaseLength(now, held, tenure);
  if (isDue(tenure.renewAtMs))
    start({ type: "acquireLease", held, leaseMs, failsafe: isPromoted ? tenure.announced : null });
  if (lease?.engine === "unasked") start({ type: "extendLease", held, untilMs: lease.untilMs });
  if (lease?.engine === "unpromoted") promote(now, held, tenure, lease.untilMs);
  if (lease?.engine === "promoted") serve(now, held, tenure);
  if (isPromoted && state.silence?.isActive === true) {
    const seconds = Math.ceil((nowMs - state.silence.sinceMs) / 1000);
    tenure.error = `the primary is busy: its process is active but has not responded for ${seconds} s`;
  }
}

function promote(now: Step, held: Held, tenure: Tenure, untilMs: number): void {
  if (now.hasGrantedFailsafeLease) tenure.error = `${NOT_YET}: the former primary's lease may still be valid`;
  // Work that began while the database was a replica must not take effect once it is the primary.
  else if (now.local.follows?.replicaset !== held.replicaset || now.state.running["data"] !== undefined)
    tenure.error ??= `${NOT_YET}: the replica is not configured yet`;
  else if (!held.hasBegun) announceLease(now, held, null);
  else if (
    now.start({ type: "promote", held, untilMs, after: wasPromoted(now, held) ? null : held.position })
  )
    tenure.mayHaveWritten = true;
}

/** The work of a primary that has a lease. */
function serve(now: Step, held: Held, tenure: Tenure): void {
  const { state, registry, nowMs, start } = now;
  const { replicaset, term } = held;
  const record = registry.masters.get(replicaset);
  if (record !== undefined && record.writer?.term !== term)
    start({ type: "submit", command: { type: "master.writes", replicaset, term } });
  const own = state.reportMs >= tenure.sinceMs ? state.report : null;
  if (own?.takesWrites !== true) return;
  if (record !== undefined) {
    watchDataPath(now, record, tenure, own);
    announceReplicas(now, record, tenure, own);
  }
  const mayMove = record !== undefined && registry.cluster?.settings.automaticFailover !== false;
  if (mayMove && held.hasOthers && now.events.some(({ type }) => type === "probe")) {
    const reason = hasOlderReplica(now, record, own)
      ? "a replica runs an older version, which cannot load its data"
      : whyUnfitAsPrimary(now, record.readiness?.ready ?? []);
    if (reason !== null) start({ type: "handOver", reason });
  }
  // A full disk is no crash, so the role moves only to a replica that is ready. Full memory does not move it: every
  // replica holds the same data, and would refuse writes too.
  if (own.refuses === undefined) tenure.refusesSinceMs = null;
  else {
    tenure.error = `the primary ${own.storage === undefined || own.onlyDeletes === true ? "refuses" : "is about to refuse"} writes: ${own.refuses}`;
    const isLasting = nowMs - (tenure.refusesSinceMs ??= nowMs) >= WRITE_ERROR_MS;
    const others = Object.values(state.peers).map(({ report }) => report);
    const mayHelp = held.hasOthers && own.isMemoryFull !== true && mayGainRoom(own, others);
    if (isLasting && mayHelp && start({ type: "handOver", reason: tenure.error }))
      tenure.refusesSinceMs = nowMs;
  }
}
