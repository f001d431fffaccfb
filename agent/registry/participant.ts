import type { ParticipantDeps } from "./deps.ts";
import type { ReplicaOptions } from "./options.ts";
import { buildParts, type Parts } from "./parts.ts";
import type { Beginning } from "./start.ts";
import type { Beat } from "#agent/ports/clock.ts";
import type { RegistryStatus, SubmitOptions, Submitted } from "#agent/ports/registry.ts";
import type { Wire } from "#agent/ports/transport.ts";
import type { DiskFailover } from "#agent/registry/health/disk-failover.ts";
import type { AdminRequests } from "#agent/registry/leading/admin-requests.ts";
import { decodeMessage } from "#agent/registry/protocol/message-codec.ts";
import type { VoterConfig } from "#shared/consensus/messages.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SNAPSHOT_BYTES_MAX } from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/commands.ts";
import { notYet } from "#shared/registry/requirements.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Maximum interval between deadline checks while no request is pending. */
const REST_MS_MAX = 1000;
/** Commands that can store many kilobytes of user text in each of possibly thousands of records. */
const MAY_BE_LARGE = /^(?:node\.(?:register|update)|(?:profile|receiver)\.(?:create|update)|policy\.create)$/;

/** This agent's participation in one cluster's consensus, from joining or starting until leaving or stopping. */
export class Participant {
  readonly #deps: ParticipantDeps;
  readonly #options: ReplicaOptions;
  readonly #parts: Parts;
  #beat: Beat | null = null;
  #config: VoterConfig | null = null;
  #listening: Disposable | null = null;
  /** Why this participant stopped. Its state is still served until another one starts. */
  #stopped: AppError | null = null;

  constructor(deps: ParticipantDeps, beginning: Beginning, options: ReplicaOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#parts = buildParts(deps, beginning, options, () => this.#onTurn());
  }

  get state(): Readonly<RegistryState> {
    return this.#parts.machine.state;
  }

  get requests(): AdminRequests {
    return this.#parts.requests;
  }

  get disk(): DiskFailover {
    return this.#parts.disk;
  }

  status(): RegistryStatus {
    return this.#parts.tracker.status();
  }

  /** Starts consensus. Set `resumes` after an agent restart, when the disk may have been rolled back or replaced. */
  start({ resumes = false }: { readonly resumes?: boolean } = {}): void {
    const { tickMs } = this.#options;
    const { loop, startCheck } = this.#parts;
    // Delaying the ticks prevents this voter from campaigning before it has caught up.
    if (resumes) void startCheck.run().then(() => loop.start(tickMs));
    else loop.start(tickMs);
    // Use a separate timer: deadlines must also expire while the loop is blocked on the disk or has stopped.
    this.#beat = this.#deps.clock.every(tickMs, (lateMs) => {
      this.#parts.arrivals.beat(this.#deps.clock.monotonicMs(), lateMs);
      this.#checkDeadlines();
    });
    this.#listening = this.#deps.transport.onPeer(({ type, peer }) => {
      if (type === "up") loop.do((core) => core.connected(peer));
      else if (type === "down") loop.do((core) => core.disconnected(peer));
    });
    loop.do(() => undefined);
  }

  /** For the only voter: campaigns at once, and resolves when the registry can be written. */
  async lead(timeoutMs: number): Promise<void> {
    const { loop } = this.#parts;
    loop.do((core) => core.tick());
    const { commit } = loop.status;
    await this.waitForIndex(commit + 1, { timeoutMs }); // The new leader's own first entry.
  }

  async stop(reason: AppError): Promise<void> {
    const { loop, installer, puller, startCheck, guard, snapshotter, duties } = this.#parts;
    this.#stopped = reason;
    installer.stop(reason);
    puller.stop();
    startCheck.stop();
    await guard.stop(reason);
    this.#beat?.[Symbol.dispose]();
    this.#listening?.[Symbol.dispose]();
    await loop.stop();
    duties.stop();
    await snapshotter.idle();
    this.#failRequests(reason);
    this.#parts.pulls.failAll(reason);
    this.#parts.waiters.failAll(reason);
  }

  // ---- Local requests

  submit<C extends Command>(command: C, options: SubmitOptions): Promise<Submitted<C>> {
    if (this.#parts.machine.halted !== null) return Promise.reject(this.#haltedError());
    const early = notYet(this.state, command, options.expect, this.#deps.clock.now());
    if (early !== null) return Promise.reject(AppError.of(early));
    if (MAY_BE_LARGE.test(command.type) && this.#parts.snapshotter.full) {
      const limit = SNAPSHOT_BYTES_MAX / 1024 / 1024;
      return Promise.reject(new AppError("limit_reached", { what: "MiB in the whole registry", limit }));
    }
    this.#beat?.rouse();
    const answer = this.#parts.submitter.enqueue(command, options, this.#options.submitMs);
    this.#time(answer);
    // The reducer's result comes back from the log as untyped data.
    return answer as Promise<Submitted<C>>;
  }

  #time(answer: Promise<{ readonly result: { readonly ok: boolean } }>): void {
    const { timings, clock } = this.#deps;
    if (timings === undefined) return;
    const sinceMs = clock.monotonicMs();
    const seconds = (): number => (clock.monotonicMs() - sinceMs) / 1000;
    answer.then(
      ({ result }) => timings.committed(result.ok ? "done" : "refused", seconds()),
      () => timings.committed("failed", seconds()),
    );
  }

  async readBarrier(options: { readonly timeoutMs: number; readonly signal?: AbortSignal }): Promise<number> {
    if (this.#parts.machine.halted !== null) throw this.#haltedError();
    this.#beat?.rouse();
    const { clock } = this.#deps;
    const endMs = clock.monotonicMs() + options.timeoutMs;
    const index = await this.#parts.barriers.index(options);
    return this.waitForIndex(index, { ...options, timeoutMs: endMs - clock.monotonicMs() });
  }

  waitForIndex(
    index: number,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<number> {
    const { waiters, machine } = this.#parts;
    if (this.#stopped !== null && index > machine.index) return Promise.reject(this.#stopped);
    this.#beat?.rouse();
    return waiters.wait(index, machine.index, options);
  }

  /** Transfers leadership to any other voter; see `Registry.handOver`. */
  async handOver(timeoutMs: number): Promise<void> {
    await this.#parts.transfer.toAny(timeoutMs);
  }

  // ---- Requests from other members

  /** Handles a Raft message from an authenticated peer. */
  onMessage(from: MemberId, body: Wire): void {
    const { loop, tracker, freshness, arrivals, installer, machine, startCheck } = this.#parts;
    // Ignore messages once consensus has stopped: the leader's heartbeats would make the frozen registry appear fresh.
    if (loop.ended) return;
    const message = decodeMessage(from, this.#deps.transport.self, body);
    if (message === null) {
      this.#deps.malformed.dropped(from, "consensus", "unknown shape");
      return;
    }
    if (startCheck.running && (message.type === "pre_vote" || message.type === "vote")) return;
    if (message.term >= loop.status.term && loop.hears(message)) {
      const sentMs = arrivals.sentMs(this.#deps.clock.monotonicMs());
      tracker.heardFrom(from, message, sentMs);
      if (message.type === "append" || message.type === "commit" || message.type === "heartbeat") {
        freshness.heard(message.commit, sentMs, machine.index);
      }
      if (message.type === "snapshot") installer.offered(from, message.meta);
    }
    loop.step(message);
  }

  propose(from: MemberId, body: Wire): Promise<Wire> {
    if (this.#parts.machine.halted !== null) return Promise.reject(this.#haltedError());
    return this.#parts.submitter.propose(from, body);
  }

  pull(from: MemberId, body: Wire, signal: AbortSignal): Promise<Wire> {
    this.#beat?.rouse();
    return this.#parts.pulls.serve(from, body, signal);
  }

  readIndex(from: MemberId, body: Wire): Promise<Wire> {
    this.#beat?.rouse();
    this.#parts.duties.asked(from);
    return this.#parts.barriers.serve(body);
  }

  snapshot(body: Wire): Promise<Wire> {
    return this.#parts.snapshots.serve(body);
  }

  stateHash(body: Wire): Wire {
    return this.#parts.guard.serve(body);
  }

  // ---- Timer and loop callbacks

  #onTurn(): void {
    const { tracker, source, submitter, barriers, pulls, duties, snapshotter, loop, machine } = this.#parts;
    tracker.onTurn();
    source.onTurn();
    submitter.onTurn();
    barriers.onTurn();
    pulls.onTurn();
    duties.onTurn();
    snapshotter.onTurn(loop.status.applied);
    if (machine.halted !== null) this.#onHalted();
    const { config } = loop.status;
    if (config === this.#config) return;
    this.#config = config;
    this.#deps.listeners.voted([...config.voters, ...config.outgoing, ...config.learners]);
  }

  #checkDeadlines(): void {
    const { submitter, barriers, pulls, snapshots, waiters, guard, machine } = this.#parts;
    submitter.onTurn();
    barriers.onTurn();
    pulls.onTurn();
    snapshots.onTurn();
    waiters.expire(machine.index);
    guard.onTick();
    // Also checked on the timer because the state may be repaired before the next iteration, and an agent whose state
    // was corrupt must still give up leadership.
    if (machine.halted !== null) this.#onHalted();
    else if (submitter.idle && barriers.idle) this.#rest();
  }

  /** Sleeps until the next deadline or a new request. */
  #rest(): void {
    const { waiters, pulls } = this.#parts;
    const nextMs = Math.min(waiters.nextDeadlineMs, pulls.nextDeadlineMs);
    this.#beat?.rest(Math.min(REST_MS_MAX, nextMs - this.#deps.clock.monotonicMs()), REST_MS_MAX);
  }

  /** Fails pending requests and transfers leadership, because this agent no longer applies entries. */
  #onHalted(): void {
    this.#failRequests(this.#haltedError());
    this.#parts.transfer.begin();
  }

  #failRequests(reason: AppError): void {
    this.#parts.submitter.failAll(reason);
    this.#parts.barriers.failAll(reason);
  }

  #haltedError(): AppError {
    if (this.#parts.loop.failure?.full === true) return this.#deps.diskFull();
    const { leader, missing } = this.status();
    return new AppError("quorum_lost", { leader, missing }, this.#parts.machine.halted ?? undefined);
  }
}
