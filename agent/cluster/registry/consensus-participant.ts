import type { WaitOptions } from "#agent/cluster/registry/state/applied-index-waiters.ts";
import type { ParticipantDeps } from "./dependency-interfaces.ts";
import type { RegistryNodeOptions } from "./options-and-defaults.ts";
import { buildComponents, type ParticipantComponents } from "./component-wiring.ts";
import type { InitialState } from "./initial-state.ts";
import type { IntervalTimer } from "#agent/ports/clock.ts";
import type { RegistryStatus, SubmitOptions, Submitted } from "#agent/ports/registry.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import type { DiskFailover } from "#agent/cluster/registry/health/disk-failure-step-down.ts";
import type { AdminRequests } from "#agent/cluster/registry/leading/voter-admin-requests.ts";
import { decodeMessage } from "#agent/cluster/registry/protocol/raft-message-codec.ts";
import type { VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { REGISTRY_FULL_BYTES } from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { checkRulesLevel } from "#shared/registry/rules-level-requirements.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ForwardedCommand, PullRequest, StatePoint } from "./protocol/rpc-schemas.ts";

/** Maximum interval between deadline checks while no registry request is pending. */
const IDLE_CHECK_INTERVAL_MS = 1000;
/** Commands that can store many kilobytes of user text in each of possibly thousands of records. */
const MAY_BE_LARGE = /^(?:node\.(?:register|update)|(?:profile|receiver)\.(?:create|update)|policy\.create)$/;

/** This agent's participation in one cluster's consensus, from joining or starting until leaving or stopping. */
export class Participant {
  readonly #deps: ParticipantDeps;
  readonly #options: RegistryNodeOptions;
  readonly #components: ParticipantComponents;
  #timer: IntervalTimer | null = null;
  #config: VoterConfig | null = null;
  #listening: Disposable | null = null;
  /** Why this consensus participant stopped. Its registry state is still served until another one starts. */
  #stopped: AppError | null = null;

  constructor(deps: ParticipantDeps, initial: InitialState, options: RegistryNodeOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#components = buildComponents(deps, initial, options, () => this.#onTurn());
  }

  get state(): Readonly<RegistryState> {
    return this.#components.machine.state;
  }

  get requests(): AdminRequests {
    return this.#components.requests;
  }

  get disk(): DiskFailover {
    return this.#components.disk;
  }

  status(): RegistryStatus {
    return this.#components.tracker.status();
  }

  /** Starts consensus. Set `resumes` after an agent restart, when the disk may have been rolled back or replaced. */
  start({ resumes = false }: { readonly resumes?: boolean } = {}): void {
    const { tickMs } = this.#options;
    const { loop, catchUp } = this.#components;
    // Delaying the ticks prevents this voter from campaigning before it has caught up.
    if (resumes) void catchUp.run().then(() => loop.start(tickMs));
    else loop.start(tickMs);
    // Use a separate timer: deadlines must also expire while the loop is blocked on the disk or has stopped.
    this.#timer = this.#deps.clock.every(tickMs, (lateMs) => {
      this.#components.arrivals.onTimer(this.#deps.clock.monotonicMs(), lateMs);
      this.#checkDeadlines();
    });
    this.#listening = this.#deps.transport.onPeer(({ type, peer }) => {
      if (type === "up") loop.do((core) => core.connected(peer));
      else if (type === "down") loop.do((core) => core.disconnected(peer));
    });
    loop.do(() => undefined);
  }

  get replayed(): Promise<void> {
    return this.#components.loop.replayed;
  }

  /** For the only voter: campaigns at once, and resolves when the registry can be written. */
  async lead(timeoutMs: number): Promise<void> {
    const { loop } = this.#components;
    loop.do((core) => core.tick());
    const { commit } = loop.status;
    await this.waitForIndex(commit + 1, { timeoutMs }); // Wait for the new leader's first log entry.
  }

  async stop(reason: AppError): Promise<void> {
    const { loop, installer, puller, catchUp, consistency, snapshotter, controllers } = this.#components;
    this.#stopped = reason;
    installer.stop(reason);
    puller.stop();
    catchUp.stop();
    await consistency.stop(reason);
    this.#timer?.[Symbol.dispose]();
    this.#listening?.[Symbol.dispose]();
    await loop.stop();
    controllers.stop();
    await snapshotter.idle();
    this.#failRequests(reason);
    this.#components.pulls.failAll(reason);
    this.#components.waiters.failAll(reason);
  }

  // ---- Registry requests from this agent

  submit<C extends Command>(command: C, options: SubmitOptions): Promise<Submitted<C>> {
    const unavailable = this.#whyUnavailable();
    if (unavailable !== null) return Promise.reject(unavailable);
    const refusal = checkRulesLevel(this.state, command, this.#deps.clock.now());
    if (refusal !== null) return Promise.reject(AppError.of(refusal));
    if (MAY_BE_LARGE.test(command.type) && this.#components.snapshotter.full) {
      const limit = REGISTRY_FULL_BYTES / 1024 / 1024;
      return Promise.reject(new AppError("limit_reached", { what: "MiB in the whole registry", limit }));
    }
    this.#timer?.resume();
    const response = this.#components.submitter.enqueue(command, options, this.#options.submitMs);
    this.#recordLatency(response);
    // The reducer's result comes back from the log as untyped data.
    return response as Promise<Submitted<C>>;
  }

  #recordLatency(response: Promise<{ readonly result: { readonly ok: boolean } }>): void {
    const { timings, clock } = this.#deps;
    if (timings === undefined) return;
    const sinceMs = clock.monotonicMs();
    const seconds = (): number => (clock.monotonicMs() - sinceMs) / 1000;
    response.then(
      ({ result }) => timings.recordCommit(result.ok ? "done" : "refused", seconds()),
      () => timings.recordCommit("failed", seconds()),
    );
  }

  async readBarrier(options: WaitOptions): Promise<number> {
    const unavailable = this.#whyUnavailable();
    if (unavailable !== null) throw unavailable;
    this.#timer?.resume();
    const { clock } = this.#deps;
    const endMs = clock.monotonicMs() + options.timeoutMs;
    const index = await this.#components.barriers.index(options);
    return this.waitForIndex(index, { ...options, timeoutMs: endMs - clock.monotonicMs() });
  }

  waitForIndex(index: number, options: WaitOptions): Promise<number> {
    const { waiters, machine } = this.#components;
    if (this.#stopped !== null && index > machine.index) return Promise.reject(this.#stopped);
    this.#timer?.resume();
    return waiters.wait(index, machine.index, options);
  }

  async transferLeadership(timeoutMs: number): Promise<void> {
    await this.#components.transfer.toAny(timeoutMs);
  }

  // ---- Registry requests from other members

  /** Handles a Raft message from an authenticated peer. */
  onMessage(from: MemberId, body: Wire): void {
    const { loop, tracker, freshness, arrivals, installer, machine, catchUp } = this.#components;
    // Ignore messages once consensus has stopped: the leader's heartbeats would make the frozen registry appear fresh.
    if (loop.ended) return;
    const message = decodeMessage(from, this.#deps.transport.self, body);
    if (message === null) {
      this.#deps.malformed.dropped(from, "consensus", "unknown shape");
      return;
    }
    if (catchUp.running && (message.type === "pre_vote" || message.type === "vote")) return;
    if (message.term >= loop.status.term && loop.accepts(message)) {
      const sentMs = arrivals.sentMs(this.#deps.clock.monotonicMs());
      tracker.recordMessage(from, message, sentMs);
      if (message.type === "append" || message.type === "commit" || message.type === "heartbeat") {
        freshness.recordLeaderCommit(message.commit, sentMs, machine.index);
      }
      if (message.type === "snapshot") installer.onOffer(from, message.meta);
    }
    loop.step(message);
  }

  propose(from: MemberId, items: readonly ForwardedCommand[]) {
    const unavailable = this.#whyUnavailable();
    if (unavailable !== null) return Promise.reject(unavailable);
    return this.#components.submitter.propose(from, items);
  }

  pull(from: MemberId, request: PullRequest, signal: AbortSignal) {
    if (this.#stopped !== null) return Promise.reject(this.#stopped);
    this.#timer?.resume();
    return this.#components.pulls.serve(from, request, signal);
  }

  readIndex(from: MemberId, timeoutMs: number) {
    if (this.#stopped !== null) return Promise.reject(this.#stopped);
    this.#timer?.resume();
    this.#components.controllers.recordReadIndexRequest(from);
    return this.#components.barriers.serve(timeoutMs);
  }

  snapshot(index: number, offset: number) {
    return this.#components.snapshots.serve(index, offset);
  }

  stateHash(points: readonly StatePoint[]) {
    return this.#components.consistency.serve(points);
  }

  // ---- Callbacks of the deadline timer and the consensus loop

  #onTurn(): void {
    const { tracker, source, submitter, barriers, pulls, controllers, snapshotter, loop, machine } =
      this.#components;
    tracker.onTurn();
    source.onTurn();
    submitter.onTurn();
    barriers.onTurn();
    pulls.onTurn();
    controllers.onTurn();
    snapshotter.onTurn(loop.status.applied);
    if (machine.halted !== null) this.#onHalted();
    const { config } = loop.status;
    if (config === this.#config) return;
    this.#config = config;
    this.#deps.listeners.votersChanged([...config.voters, ...config.outgoing, ...config.learners]);
  }

  #checkDeadlines(): void {
    const { submitter, barriers, pulls, snapshots, waiters, consistency, machine } = this.#components;
    submitter.onTurn();
    barriers.onTurn();
    pulls.onTurn();
    snapshots.onTurn();
    waiters.expire(machine.index);
    consistency.onTick();
    // Check for a halted registry on the timer too: it may be repaired before the next loop iteration, and an agent
    // whose state was corrupt must still give up leadership.
    if (machine.halted !== null) this.#onHalted();
    else if (submitter.idle && barriers.idle) this.#sleep();
  }

  /** Pauses the deadline timer until the next deadline or a new registry request. */
  #sleep(): void {
    const { waiters, pulls } = this.#components;
    const nextMs = Math.min(waiters.nextDeadlineMs, pulls.nextDeadlineMs);
    this.#timer?.pause(
      Math.min(IDLE_CHECK_INTERVAL_MS, nextMs - this.#deps.clock.monotonicMs()),
      IDLE_CHECK_INTERVAL_MS,
    );
  }

  /** Fails pending requests and transfers leadership, because this agent no longer applies entries. */
  #onHalted(): void {
    this.#failRequests(this.#haltedError());
    this.#components.transfer.begin();
  }

  #failRequests(reason: AppError): void {
    this.#components.submitter.failAll(reason);
    this.#components.barriers.failAll(reason);
  }

  /** A stopped participant serves until a recovery has replaced it, but no longer checks any deadline. */
  #whyUnavailable(): AppError | null {
    return this.#components.machine.halted === null ? this.#stopped : this.#haltedError();
  }

  #haltedError(): AppError {
    if (this.#components.loop.failure?.full === true) return this.#deps.diskFull();
    const { leader, missing } = this.status();
    return new AppError("quorum_lost", { leader, missing }, this.#components.machine.halted ?? undefined);
  }
}
