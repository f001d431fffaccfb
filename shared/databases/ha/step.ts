import { configure, recordConfiguration } from "./step-configuration.ts";
import { trackBlockedPorts } from "./step-data-path.ts";
import { actAsPrimary, recordTenure, wasPromoted } from "./step-primary.ts";
import type { Action, Event, Observation, Phase, State, Step } from "./step-types.ts";
import { BACKOFF_MS, POLL_MS, RETRY_MS, STALL_MS } from "./timing.ts";
import { hasSyncPermissionChanged, watchUpstream } from "./step-sync-permission.ts";

// A host's decisions about one of its databases. The leader names the primary (primary-decisions.ts), the host obeys
// here, and the engine enforces the lease.

/**
 * Actions run in the background, one at a time per lane. All that opens or closes a database for writes shares one
 * lane, and all slow work on its configuration and data another, so a lease renewal never waits for the latter.
 */
const LANES: Partial<Record<Action["type"], string>> = {
  extendLease: "writes",
  promote: "writes",
  fence: "writes",
  configure: "data",
  load: "data",
  stopConfirming: "data",
  detach: "data",
  restore: "data",
  resync: "data",
};

export const INITIAL_STATE: Readonly<State> = {
  phase: "unassigned",
  running: {},
  retryAtMs: {},
  probeAtMs: 0,
  report: null,
  reportMs: 0,
  silence: null,
  peers: {},
  tenure: null,
  demotion: null,
  blockedPorts: null,
  blockedReleaseMs: -Infinity,
  config: {
    inputs: "",
    dueMs: 0,
    failures: 0,
    starts: 0,
    rejected: null,
    applied: null,
    enforced: null,
    error: null,
    divergence: null,
    disconnectedTerm: null,
    vacancy: null,
    confirmsFrom: 0,
  },
};

interface Decision {
  readonly state: Readonly<State>;
  readonly actions: readonly Action[];
  /** Why the database is in its phase. */
  readonly reason: string;
  /** The latest time for the next step. */
  readonly nextMs: number;
}

export function step(before: Readonly<State>, observation: Observation): Decision {
  const state = { ...before, config: { ...before.config }, tenure: before.tenure && { ...before.tenure } };
  const actions: Action[] = [];
  let nextMs = observation.nowMs + BACKOFF_MS;
  const isDue = (atMs: number): boolean => {
    if (atMs > observation.nowMs) nextMs = Math.min(nextMs, atMs);
    return atMs <= observation.nowMs;
  };
  const start = (action: Action): boolean => {
    const lane = laneOf(action);
    if (state.running[lane] !== undefined || !isDue(state.retryAtMs[action.type] ?? 0)) return false;
    state.running = { ...state.running, [lane]: action };
    actions.push(action);
    return true;
  };
  const now: Step = { state, start, isDue, ...observation };
  for (const event of observation.events) {
    recordConfiguration(now, event);
    recordTenure(now, event);
    record(now, event);
    if (event.type === "queryPeer" && hasSyncPermissionChanged(now, event.node))
      state.config.dueMs = Math.min(state.config.dueMs, now.nowMs);
  }
  configure(now);
  actAsPrimary(now);
  trackBlockedPorts(now);
  watchUpstream(now);
  monitor(now);
  const [phase, reason] = phaseOf(now);
  state.phase = phase;
  return { state, actions, reason, nextMs };
}

function laneOf(action: Action): string {
  if (action.type === "queryPeer") return `peer ${action.node}`;
  return action.type === "submit" ? action.command.type : (LANES[action.type] ?? action.type);
}

function record({ state, nowMs }: Step, event: Event): void {
  if (event.type === "started" || event.type === "exited") {
    state.probeAtMs = nowMs;
    return;
  }
  const { type, startedMs, failure } = event;
  state.running = { ...state.running, [laneOf(event)]: undefined };
  // Work on the configuration has a backoff of its own.
  if (failure !== undefined && laneOf(event) !== "data")
    state.retryAtMs = { ...state.retryAtMs, [type]: nowMs + RETRY_MS };
  if (type === "queryPeer")
    state.peers = {
      ...state.peers,
      [event.node]: { askedMs: startedMs, respondedMs: nowMs, report: event.value ?? null, own: event.own },
    };
  if (type === "probe" && event.value !== undefined)
    [state.report, state.reportMs] = [event.value, startedMs];
  if (type !== "probe" && type !== "extendLease" && type !== "restart") return;
  const { sinceMs = startedMs, activeMs: before = nowMs, starvedMs = 0 } = state.silence ?? {};
  const sample = failure?.process;
  if (sample === undefined) {
    state.silence = null;
    return;
  }
  // Only the time between samples counts as idle, because the agent itself may have stalled before or after one.
  const activeMs = sample.isActive ? nowMs : before;
  const idleMs = Math.max(0, sample.sampledMs - activeMs);
  state.silence = { ...sample, sinceMs, activeMs, idleMs, starvedMs: starvedMs + sample.starvedMs };
}

/** Polls the database, and restarts it if it hangs. One that uses CPU time, as when loading data, is left alone. */
function monitor({ state, nowMs, events, isManaged, start, isDue }: Step): void {
  if (isDue(state.probeAtMs) && start({ type: "probe" })) state.probeAtMs = nowMs + POLL_MS;
  if (state.silence?.isRestartable === true && state.silence.idleMs >= STALL_MS)
    start({ type: "restart", reason: "it hangs" });
  if (isManaged && events.some((event) => event.type === "probe" && event.value?.isEmptied === true))
    start({ type: "restart", reason: "a failed sync has emptied it, and its files still have the data" });
}

function phaseOf(now: Step): [Phase, reason: string] {
  const { role, assignment, state } = now;
  const work = state.running["data"];
  if (state.demotion !== null) return ["demoting", state.demotion.reason];
  if (role.type === "holds")
    return wasPromoted(now, role)
      ? ["primary", `it was promoted in term ${role.term}`]
      : ["promoting", `the cluster named it primary in term ${role.term}`];
  if (assignment === null) return ["unassigned", "it is in no replica set"];
  if (work?.type === "resync") return ["reinitializing", work.reason];
  if (work?.type === "restore") return ["reinitializing", "a backup is being restored"];
  if (state.config.applied === null || state.config.starts > 0)
    return ["loading", state.config.error ?? "it is not configured yet"];
  return ["replica", "it is configured and is not the primary"];
}
