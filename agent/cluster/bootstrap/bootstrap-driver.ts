import { dryRunBootstrap } from "./actions/dry-run.ts";
import { runAction } from "./actions/run-action.ts";
import type { DriverDeps } from "./attempt/dependency-interfaces.ts";
import { AttemptFailed, failureOf, withIncident } from "./attempt/failure.ts";
import { StepRecorder } from "./attempt/step-recorder.ts";
import { lookUp, type LookUp } from "./discovery/dns-lookup.ts";
import { resolvePeer, type ResolvePeer } from "./discovery/resolve-peer.ts";
import { checkRequest } from "./preflight/check-request.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Bootstrap, Validation } from "#agent/ports/bootstrap.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import { attemptMsMax } from "#shared/cluster/bootstrap/validate-request.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import { unverifiedClusterWarning } from "#shared/cluster/bootstrap/unverified-cluster-warning.ts";
import {
  hasRecovered,
  isMember,
  isAttemptInProgress,
  stepBootstrap,
  type BootstrapAction,
  type BootstrapEffect,
  type BootstrapEvent,
  type BootstrapState,
  type BootstrapStepRecord,
} from "#shared/cluster/bootstrap/state-machine.ts";
import { DISSOLVE_CLUSTER_ADVICE } from "#shared/cluster/bootstrap/join-leave-advice-messages.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** Interval at which the attempt's elapsed time is reported to the bootstrap state machine. */
const TICK_MS = 1000;

const SAVE_RETRY_MS = 1000;

/** Finds the agents at a bootstrap request's addresses. The default uses DNS and their REST API. */
interface Discovery {
  readonly resolvePeer: ResolvePeer;
  readonly lookUp?: LookUp;
}

interface Attempt {
  readonly number: number;
  readonly stop: AbortController;
  readonly recorder: StepRecorder;
  readonly done: Promise<void>;
}

/**
 * This host's own bootstrap. Runs the state machine in shared/cluster/bootstrap: takes one event at a time, saves the new state, then carries
 * out the effects. Passwords are kept nowhere but in the request of the running attempt.
 */
export class BootstrapDriver implements Bootstrap, AsyncDisposable {
  readonly #deps: DriverDeps;
  readonly #discovery: Discovery;
  readonly #listeners = new Set<(state: BootstrapState) => void>();
  #state: BootstrapState = { name: "idle" };
  #uid: number | null = null;
  #attempt: Attempt | null = null;
  readonly #closing = new AbortController();
  /** Resolves once the bootstrap state machine has processed every event so far. */
  #eventQueue: Promise<unknown> = Promise.resolve();

  constructor(deps: DriverDeps, options: Partial<Discovery> = {}) {
    this.#deps = deps;
    const { resolvePeer: given } = options;
    this.#discovery = given === undefined ? { resolvePeer, lookUp } : { ...options, resolvePeer: given };
  }

  get state(): BootstrapState {
    return this.#state;
  }

  get uid(): number | null {
    return this.#uid;
  }

  get steps(): readonly BootstrapStepRecord[] {
    const state = this.#state;
    if (state.name === "idle") return [];
    if (isAttemptInProgress(state)) {
      const attempt = this.#attempt;
      return attempt?.number === state.attempt ? attempt.recorder.steps : [];
    }
    const last = state.name === "completed" && state.recovery !== undefined ? state.recovery : state;
    return last.steps ?? [];
  }

  async validate(
    action: BootstrapAction,
    request: BootstrapRequest,
    signal: AbortSignal,
  ): Promise<Validation> {
    this.#checkRehearsal(action, request);
    const step = stepBootstrap(this.#state, await this.#requestedEvent(action));
    if ("refused" in step) throw this.#refusal(step.refused);
    this.#check(action, request);
    return dryRunBootstrap({ ...this.#deps, ...this.#discovery }, action, request, signal);
  }

  onChange(listener: (state: BootstrapState) => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  /**
   * Loads the bootstrap state and ends any attempt interrupted by a restart. Call once, before the registry starts: the
   * stored cluster identity is valid only if the resulting state is `completed`.
   */
  async resume(): Promise<BootstrapState> {
    this.#state = await this.#deps.store.load();
    const identity = await this.#deps.identity.cluster();
    await this.#send({
      type: "restarted",
      incarnation: identity?.incarnation ?? null,
      at: this.#deps.clock.now(),
    });
    if (this.#state.name === "completed" && identity !== null) this.#applyIdentity(identity);
    return this.#state;
  }

  async start(action: BootstrapAction, request: BootstrapRequest): Promise<void> {
    if (this.#closing.signal.aborted)
      throw new AppError("overloaded", { what: "this agent" }, "this agent is stopping");
    if (this.#state.name === "idle" && this.#state.retired === this.#deps.host.peer) {
      const text = "this agent has left its cluster and is restarting with a new key; try again in a moment";
      throw new AppError("overloaded", { what: "this agent" }, text);
    }
    this.#checkRehearsal(action, request);
    await this.#send(await this.#requestedEvent(action), request);
  }

  /**
   * Handles this host's permanent removal by discarding its cluster data; it can bootstrap again with a new peer id.
   * Waits for a running recovery: if that succeeds, the removal concerns the old incarnation and is ignored.
   *
   * @param clusterGoesOn The cluster still exists, so this host must discard the cluster's secrets.
   */
  async removed(
    reason: string,
    { clusterGoesOn = false }: { readonly clusterGoesOn?: boolean } = {},
  ): Promise<void> {
    const former = this.#formerIncarnation();
    if (former !== null) {
      await this.#attempt?.done;
      const identity = await this.#deps.identity.cluster();
      if (identity !== null && identity.incarnation > former) return;
    }
    await this.#send({ type: "removed", reason, peer: this.#deps.host.peer, clusterGoesOn });
  }

  /** Stops a running bootstrap attempt, which undoes its changes and ends in `error`. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#closing.abort();
    await this.#eventQueue;
    const message = "the agent was stopped during bootstrap, and the changes were rolled back; try again";
    this.#attempt?.stop.abort(new AttemptFailed({ code: "internal_error", details: { message } }));
    await this.#attempt?.done;
  }

  #refusal(kind: "already_in_cluster" | "bootstrap_in_progress"): AppError {
    if (kind === "bootstrap_in_progress") return new AppError(kind, {});
    const { cluster, members } = this.#deps.runtime.registry.state;
    const where = `this host is already part of a cluster${cluster === null ? "" : ` (${cluster.name})`}`;
    const out =
      members.size === 1
        ? ` and is its only member; ${DISSOLVE_CLUSTER_ADVICE}`
        : "; to leave that cluster, run `muster leave` on this host";
    return new AppError(kind, {}, where + out);
  }

  /** Processes a bootstrap event after all earlier ones. Rejects with `AppError` if the state machine refuses. */
  #send(event: BootstrapEvent, request?: BootstrapRequest): Promise<void> {
    const turn = this.#eventQueue.then(() => this.#process(event, request));
    this.#eventQueue = turn.catch(() => undefined);
    return turn;
  }

  async #process(event: BootstrapEvent, request: BootstrapRequest | undefined): Promise<void> {
    const step = stepBootstrap(this.#state, event);
    if ("refused" in step) throw this.#refusal(step.refused);
    if (event.type === "requested" && request !== undefined) this.#check(event.action, request);
    if (step.state !== this.#state) {
      const state = withIncident(step.state, this.#deps.log);
      await this.#deps.store.save(state); // Persist the state before running effects or notifying listeners.
      this.#state = state;
      this.#notify();
    }
    for (const effect of step.effects) await this.#perform(effect, request);
  }

  /** Comes before the usual refusal of a member, whose advice to leave the cluster would harm the original. */
  #checkRehearsal(action: BootstrapAction, request: BootstrapRequest): void {
    if (request.isRehearsal === true) this.#check(action, request);
  }

  #check(action: BootstrapAction, request: BootstrapRequest): void {
    checkRequest(this.#deps, action, request, { member: this.#state.name === "completed" });
  }

  async #perform(effect: BootstrapEffect, request: BootstrapRequest | undefined): Promise<void> {
    switch (effect.type) {
      case "run": {
        if (request === undefined) return;
        const stop = new AbortController();
        const recorder = new StepRecorder({ clock: this.#deps.clock, onChange: () => this.#notify() });
        const done = this.#run(effect.action, effect.attempt, request, { stop, recorder });
        this.#attempt = { number: effect.attempt, stop, recorder, done };
        return;
      }
      case "abort": {
        if (this.#attempt?.number === effect.attempt)
          this.#attempt.stop.abort(new AttemptFailed(effect.failure));
        return;
      }
      case "forget": {
        this.#uid = null;
        await this.#deps.runtime.forget();
      }
    }
  }

  /** Runs one bootstrap attempt, from the event `begun` to `ended`. Never rejects. */
  async #run(
    action: BootstrapAction,
    attempt: number,
    request: BootstrapRequest,
    { stop, recorder }: Pick<Attempt, "stop" | "recorder">,
  ): Promise<void> {
    const { clock, log } = this.#deps;
    const startedMs = clock.monotonicMs();
    const limitMs = attemptMsMax(request);
    const tick = (): Promise<void> =>
      this.#send({ type: "ticked", attempt, elapsedMs: clock.monotonicMs() - startedMs, limitMs });
    const ticking = new Loop({ clock }, tick, {
      everyMs: TICK_MS,
      onError: (err) => log.debug({ err }, "failed to check the deadline of a bootstrap attempt"),
    }).start();
    log.info({ action, attempt }, "bootstrap started");
    let failure = null;
    try {
      // Remove leftovers of a failed rollback, except on a member, which needs its data for the recovery.
      if (!isMember(this.#state)) await this.#deps.runtime.forget();
      stop.signal.throwIfAborted();
      await this.#send({ type: "begun", attempt });
      const deps = { ...this.#deps, ...this.#discovery, step: recorder.step };
      this.#applyIdentity(await runAction(deps, action, request, stop.signal));
    } catch (error) {
      failure = failureOf(stop.signal.aborted ? stop.signal.reason : error, log);
      const recovered = await this.#recoveredIdentity();
      if (recovered !== null) {
        const text =
          "recovery was interrupted after it was saved to disk; restart the agent if it does not become leader";
        log.error({ failure }, text);
        this.#applyIdentity(recovered);
        failure = null;
      }
    } finally {
      ticking[Symbol.dispose]();
    }
    const tookMs = Math.round(clock.monotonicMs() - startedMs);
    const warning = unverifiedClusterWarning(action, request.credentials);
    if (failure === null) log.info({ action, attempt, tookMs }, "bootstrap completed");
    else
      log.warn({ action, attempt, tookMs, code: failure.code, details: failure.details }, "bootstrap failed");
    if (failure === null && warning !== null)
      log.warn({ action, doubt: warning }, "the cluster's identity was not verified");
    await this.#saveOutcome({
      type: "ended",
      attempt,
      failure,
      at: clock.now(),
      steps: recorder.close(),
      doubt: warning,
    });
  }

  /**
   * Saves a bootstrap attempt's outcome, retrying indefinitely; no new attempt can start until then. If the agent stops
   * first, the next start ends the attempt.
   */
  async #saveOutcome(event: BootstrapEvent): Promise<void> {
    const { clock, log } = this.#deps;
    for (;;) {
      try {
        await this.#send(event);
        return;
      } catch (error) {
        log.error({ event: event.type, err: error }, "failed to save the bootstrap outcome; retrying");
      }
      await clock.sleep(SAVE_RETRY_MS, this.#closing.signal).catch(() => undefined);
      if (this.#closing.signal.aborted) return;
    }
  }

  /** Builds the event for a bootstrap request. On a leaderless member, `lost` is its cluster's incarnation. */
  async #requestedEvent(action: BootstrapAction): Promise<BootstrapEvent> {
    const { clock, identity, runtime } = this.#deps;
    const lost = this.#state.name === "completed" && runtime.registry.status().leader === null;
    const incarnation = lost ? ((await identity.cluster())?.incarnation ?? null) : null;
    return { type: "requested", action, at: clock.now(), lost: incarnation };
  }

  /** The cluster incarnation that a recovery on a member is about to replace; null in other bootstrap attempts. */
  #formerIncarnation(): number | null {
    return isAttemptInProgress(this.#state) ? (this.#state.member?.incarnation ?? null) : null;
  }

  /** Returns the recovered cluster's identity if an interrupted recovery had already saved it, otherwise null. */
  async #recoveredIdentity(): Promise<ClusterIdentity | null> {
    const identity = await this.#deps.identity.cluster().catch(() => null);
    return hasRecovered(this.#state, identity?.incarnation ?? null) ? identity : null;
  }

  #applyIdentity({ uid, paths }: ClusterIdentity): void {
    this.#uid = uid;
    if (paths !== undefined) this.#deps.inventory.setPaths(paths);
  }

  #notify(): void {
    for (const listener of this.#listeners) listener(this.#state);
  }
}
