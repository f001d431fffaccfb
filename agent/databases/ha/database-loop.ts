import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import type { Activity } from "#agent/host/supervision/process-identity.ts";
import { raceTimeout, startTimer } from "#agent/lib/timeouts.ts";
import {
  assignmentOf,
  primaryRoleOf,
  type PrimaryRole,
} from "#shared/databases/ha/desired-replication-role.ts";
import { delegationOf } from "#shared/databases/ha/failsafe-delegation.ts";
import type { Action, Event, Failure, Observation, Result } from "#shared/databases/ha/step-types.ts";
import { INITIAL_STATE, step } from "#shared/databases/ha/step.ts";
import { POLL_MS, REPORT_MS } from "#shared/databases/ha/timing.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINE_RESTART_GRACE_MS } from "#shared/lib/limits.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { DatabaseActions, type ActionDeps } from "./actions.ts";

interface Deps extends ActionDeps {
  readonly busyTimeoutMs: () => number;
  readonly openLogins?: DecryptLogins;
  /** Explains why the node belongs to another host; null if it belongs to this host. */
  readonly describeOtherOwner: (uuid: string) => string | null;
  /** Whether another database in the set holds a failsafe lease from this host, or could still get one. */
  readonly hasGrantedFailsafeLease: () => boolean;
  /** Starts the lease watchdog, which must run while the database may accept writes. Idempotent. */
  readonly startWatchdog: () => void;
  /** Whether the stopping agent is about to start again, in which case the primary keeps its role. */
  readonly willRestart: () => Promise<boolean>;
  readonly onPhaseChange: () => void;
}

type Sample = Activity & { readonly atMs: number };

function progressBetween(
  before: Sample | null,
  after: Sample | null,
): { isActive: boolean; starvedMs: number } {
  if (before === null || after === null) return { isActive: after?.isWaiting === true, starvedMs: 0 };
  const hasRun = after.cpuTicks !== before.cpuTicks || after.runMs !== before.runMs;
  // The kernel counts a wait only once it is over.
  const waitedMs = after.isRunnable && !hasRun ? Infinity : Math.max(0, after.waitMs - before.waitMs);
  return { isActive: hasRun || after.isWaiting, starvedMs: Math.min(waitedMs, after.atMs - before.atMs) };
}

/** The one control loop of a database: it observes, lets `step` decide, and runs the actions in the background. */
export class DatabaseLoop implements AsyncDisposable {
  state = INITIAL_STATE;
  readonly #deps: Deps;
  readonly #actions: DatabaseActions;
  readonly #stop = new AbortController();
  readonly #running = new Map<Action | undefined, Promise<void>>();
  /** The last failure of each type of action, so that it is logged only once. */
  readonly #failures = new Map<Action["type"], string | undefined>();
  #events: Event[] = [];
  #timer: (Disposable & { readonly atMs: number }) | null = null;
  #isWoken = false;
  /** The process's activity when it last failed to respond. */
  #sample: Sample | null = null;
  #afterStep = (): void => {};

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#actions = new DatabaseActions(deps);
  }

  /** The configuration version that the database runs with, or null. */
  get applied(): number | null {
    return this.state.config.applied;
  }

  /** The configuration version whose options the database rejects, or null. */
  get refused(): number | null {
    return this.state.config.rejected?.version ?? null;
  }

  /** Why the newest configuration version is not applied. */
  get error(): string | null {
    return this.state.config.error;
  }

  /** Takes a step soon. The first call starts the loop. */
  wake(event?: Event): void {
    if (event !== undefined) this.#events.push(event);
    if (event?.type === "started" && this.state.config.rejected?.crashes === false)
      this.#actions.cancelFallback();
    if (!this.#isWoken) queueMicrotask(() => this.#step());
    this.#isWoken = true;
  }

  /** Hands the primary role to an in-sync replica, if there is one. */
  switchOver(reason: string, signal: AbortSignal): Promise<void> {
    return this.#actions.handOver({ reason }, signal);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.#stop.signal.aborted)
      await raceTimeout(this.#deps.clock, REPORT_MS, (signal) => this.#prepareShutdown(signal)).catch(
        () => {},
      );
    await this.#halt();
    await this.#running.get(this.state.running["data"]);
  }

  get #role(): PrimaryRole {
    const { registry, localState, self } = this.#deps;
    return primaryRoleOf(registry.state, localState.current.uuid, self);
  }

  #step(): void {
    this.#isWoken = false;
    if (this.#stop.signal.aborted) return;
    const { clock, log, onPhaseChange, startWatchdog } = this.#deps;
    const observation = this.#observe();
    const from = this.state.phase;
    const { state, actions, reason, nextMs } = step(this.state, observation);
    this.state = state;
    if (state.phase !== from) {
      log.info({ from, to: state.phase, reason }, "a database changed state");
      // A replica has its watchdog in advance, so that its startup does not delay a promotion.
      if (observation.role.type !== "none" || observation.local.follows !== null) startWatchdog();
      onPhaseChange();
    }
    this.#deps.failsafe.set(delegationOf(observation, state));
    for (const action of actions) this.#running.set(action, this.#run(action));
    this.#afterStep();
    if (this.#timer !== null && this.#timer.atMs <= nextMs) return;
    this.#timer?.[Symbol.dispose]();
    const timer = startTimer(clock, Math.ceil(nextMs - observation.nowMs), () => {
      this.#timer = null;
      this.wake();
    });
    this.#timer = { ...timer, atMs: nextMs };
  }

  #observe(): Observation {
    const { clock, registry, localState, setting, engine, reinitializer, ...deps } = this.#deps;
    const local = localState.current;
    return {
      nowMs: clock.monotonicMs(),
      engine: setting.engine,
      isManaged: setting.managed,
      busyTimeoutMs: deps.busyTimeoutMs(),
      promotesWithoutConfigure: engine.promotesWithoutConfigure,
      registry: registry.state,
      role: this.#role,
      assignment: assignmentOf(registry.state, local.uuid, deps.openLogins),
      local,
      otherOwner: () => deps.describeOtherOwner(local.uuid),
      hasGrantedFailsafeLease: deps.hasGrantedFailsafeLease(),
      resyncRequest: reinitializer.pendingRequest?.reason ?? null,
      startDamage: deps.exitReason?.damage ?? null,
      diskLimits: deps.diskLimits?.(),
      events: this.#events.splice(0),
    };
  }

  async #run(action: Action): Promise<void> {
    const { clock, log, setting } = this.#deps;
    const { signal } = this.#stop;
    const startedMs = clock.monotonicMs();
    const outcome = await this.#actions[action.type](action as never, signal).then(
      (value) => ({ value }),
      async (error: unknown) => ({ failure: await this.#describe(action, error) }),
    );
    const result = { ...action, startedMs, ...outcome } as Result;
    const reason = result.failure?.message;
    const isNews = reason !== undefined && reason !== this.#failures.get(action.type) && !signal.aborted;
    if (isNews && action.type !== "probe")
      log.warn({ action: action.type, reason }, "a database action failed");
    this.#failures.set(action.type, reason);
    // No supervisor reports the restart of an unmanaged process.
    const uptimeS = result.type === "probe" && !setting.managed ? result.value?.uptimeS : undefined;
    if (uptimeS !== undefined && uptimeS < (this.state.report?.uptimeS ?? 0)) this.wake({ type: "started" });
    this.#running.delete(action);
    this.wake(result);
  }

  async #describe({ type }: Action, error: unknown): Promise<Failure> {
    const failure = { name: error instanceof Error ? error.name : "", message: errorMessage(error) };
    if (!(error instanceof EngineUnreachable) || (type !== "probe" && type !== "extendLease")) return failure;
    const { supervisor, setting, clock } = this.#deps;
    const sampledMs = clock.monotonicMs();
    const activity = await supervisor.activityOf(setting.workDir).catch(() => null);
    const before = this.state.silence === null ? null : this.#sample;
    const sample = (this.#sample = activity && { ...activity, atMs: clock.monotonicMs() });
    const hasExited = setting.managed && (await supervisor.hasEnded(setting.workDir).catch(() => false));
    const isRestartable = sample !== null && !error.needsOperator;
    return {
      ...failure,
      process: { hasExited, isRestartable, sampledMs, ...progressBetween(before, sample) },
    };
  }

  /** Stops deciding, and waits until nothing can open or close the database for writes any more. */
  async #halt(): Promise<void> {
    this.#stop.abort();
    this.#timer?.[Symbol.dispose]();
    await this.#running.get(this.state.running["writes"]);
  }

  /** Switches over before the agent exits, or else takes one long lease that lasts until the agent is back. */
  async #prepareShutdown(signal: AbortSignal): Promise<void> {
    const { willRestart, leaseManager, engine, localState } = this.#deps;
    const restarts = this.#role.type === "holds" && (await willRestart());
    if (this.#role.type === "holds" && !restarts)
      await this.#actions
        .handOver({ reason: "the primary's agent is stopping" }, signal, POLL_MS)
        .catch(() => {});
    while (this.#role.type === "releases")
      await new Promise<void>((resolve) => {
        this.#afterStep = resolve;
        // The registry no longer wakes a stopping agent's databases.
        if (this.state.demotion === null) this.wake();
      });
    await this.#halt();
    const { promoted } = localState.current;
    const isHeld = (role = this.#role): boolean => role.type === "holds" && role.term === promoted?.term;
    if (promoted === null || !isHeld() || this.state.demotion !== null || signal.aborted) return;
    // Record the long lease first, so that no failover starts before it expires.
    const notice = restarts && { restarts };
    const command = {
      type: "master.serve",
      ...promoted,
      ...notice,
      lease_ms: ENGINE_RESTART_GRACE_MS,
    } as const;
    await this.#actions.submit({ command }, signal);
    const untilMs = await leaseManager.renew(ENGINE_RESTART_GRACE_MS);
    if (!signal.aborted && isHeld()) await engine.renewLease({ term: promoted.term, untilMs });
  }
}
