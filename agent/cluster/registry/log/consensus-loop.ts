import { CommitNotices } from "./commit-notifications.ts";
import { LogWriter } from "./log-writer.ts";
import { HeartbeatSendTimes } from "./heartbeat-send-times.ts";
import { RaftTicker } from "./raft-ticker.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { StoreDamaged, WriteFailed, type LogStore } from "#agent/ports/cluster-stores.ts";
import type { StreamClass, Transport } from "#agent/ports/mesh-transport.ts";
import { encodeMessage } from "#agent/cluster/registry/protocol/raft-message-codec.ts";
import { CONSENSUS } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import type { Entry, Message, SnapshotMeta } from "#shared/cluster/consensus/raft-messages.ts";
import type {
  Consensus,
  CoreStatus,
  HardState,
  Ready,
  ReadState,
} from "#shared/cluster/consensus/raft-interface.ts";
import { chooseTransferee } from "#shared/cluster/consensus/leadership-transfer-target.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { CONSENSUS_INBOX_MAX } from "#shared/lib/limits.ts";
import { changesUsers } from "#shared/registry/permissions.ts";

/** Appends larger than this use the bulk stream, so that they do not delay heartbeats. */
const CONTROL_APPEND_CHARS_MAX = 32 * 1024;
/** Entries applied before yielding to the event loop. */
const APPLY_BATCH_SIZE = 512;
/** Entries that change many records end a batch sooner. */
const APPLY_SLICE_MS = 20;

/** A leader steps down if its disk hangs for longer than this. */
export const DISK_STALL_MS = 3000;

export interface LoopDeps {
  readonly core: Consensus;
  readonly machine: Pick<StateMachine, "apply" | "halt" | "halted">;
  readonly store: LogStore;
  readonly transport: Pick<Transport, "send">;
  readonly clock: Clock;
  readonly log: Log;
  /** Persists a fetched snapshot and replaces the registry state with it. */
  readonly install: (meta: SnapshotMeta) => Promise<void>;
  readonly onReads: (reads: readonly ReadState[]) => void;
  /** Called after each consensus loop iteration, when the Raft status and registry state are current. */
  readonly onTurn: () => void;
}

/**
 * The single driver of the Raft core. Each iteration (turn) feeds it all pending messages, tasks and ticks, then
 * processes its output in the order defined by shared/cluster/consensus/raft-interface.ts. Input queues while a `Ready` is saved, so
 * proposals share writes, and a leader with a hung disk stops sending and is replaced.
 */
export class ConsensusLoop {
  readonly #deps: LoopDeps;
  readonly rounds = new HeartbeatSendTimes();
  readonly #writer: LogWriter;
  readonly #notices: CommitNotices;
  readonly #ticker: RaftTicker;
  readonly #savedCommit: number;
  readonly #replay = Promise.withResolvers<void>();
  #inbox: Message[] = [];
  #tasks: ((core: Consensus) => void)[] = [];
  /** Whether the last consensus loop iteration had no input other than ticks. */
  #quiet = true;
  #turn: Promise<void> | null = null;
  #scheduled = false;
  #ended = false;
  #status: CoreStatus;
  #suspension: { readonly over: Promise<void>; readonly release: () => void } | null = null;
  #failure: WriteFailed | null = null;

  constructor(deps: LoopDeps, options: { readonly hardState: HardState }) {
    this.#deps = deps;
    this.#writer = new LogWriter(deps, options);
    this.#notices = new CommitNotices({ clock: deps.clock, send: (message) => this.#sendOne(message) });
    this.#ticker = new RaftTicker({
      core: deps.core,
      clock: deps.clock,
      leads: () => this.#status.role === "leader",
      wake: () => this.#wake(),
    });
    this.#status = deps.core.status();
    this.#savedCommit = this.#status.commit;
  }

  start(tickMs: number): void {
    if (!this.#ended) this.#ticker.start(tickMs);
  }

  /** The Raft core's status as of the last iteration. */
  get status(): CoreStatus {
    return this.#status;
  }

  /** Resolves once the entries that the disk records as committed are applied, or consensus has stopped. */
  get replayed(): Promise<void> {
    return this.#replay.promise;
  }

  /** True once consensus has stopped here, on request or because a write failed. */
  get ended(): boolean {
    return this.#ended;
  }

  /** The failed write that ended consensus here; null when none did. */
  get failure(): WriteFailed | null {
    return this.#failure;
  }

  get savedAtMs(): number {
    return this.#writer.savedAtMs;
  }

  get waitsMs(): number {
    return this.#writer.waitsMs;
  }

  /**
   * Whether a hung disk has stopped this agent's Raft messages. A leader is then effectively deposed before `status`
   * shows it.
   */
  get silent(): boolean {
    return this.#suspension !== null || this.waitsMs >= DISK_STALL_MS;
  }

  /** Suspends ticks and messages, as a hung write would, so that the other voters elect a new leader. */
  suspendUntil(until: Promise<unknown>): void {
    if (this.#ended || this.#suspension !== null) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#suspension = { over: promise, release: resolve };
    until.then(() => resolve()).catch(() => resolve());
    this.#wake();
  }

  accepts(message: Message): boolean {
    return this.#deps.core.accepts(message);
  }

  /** Queues a validated Raft message from a member. */
  step(message: Message): void {
    if (this.#ended || this.#inbox.length >= CONSENSUS_INBOX_MAX) return;
    this.#inbox.push(message);
    this.#wake();
  }

  /** Queues a task to run before the Raft core's next output is processed. Dropped if the loop has ended. */
  do(task: (core: Consensus) => void): void {
    if (this.#ended) return;
    this.#tasks.push(task);
    this.#wake();
  }

  /** Queues a task for the next consensus loop iteration, unless it is already queued. */
  once(task: (core: Consensus) => void): void {
    if (!this.#tasks.includes(task)) this.do(task);
  }

  markAwaited(member: MemberId, index: number): void {
    if (!this.#ended) this.#notices.markAwaited(member, index);
  }

  /** Stops the consensus loop after the current iteration. */
  async stop(): Promise<void> {
    const { silent } = this;
    this.#end();
    await this.#turn;
    if (this.#deps.machine.halted !== null || silent) return;
    await this.#writer.saveCommit().catch((error: unknown) => {
      this.#deps.log.warn({ err: error }, "failed to save the commit index"); // The saved commit index only speeds up a restart.
    });
  }

  /**
   * Stops consensus on this agent. After a failed write the disk contents are unknown, so it must not vote or
   * acknowledge entries (agent/ports/cluster-stores.ts); nor may it continue on a damaged store.
   */
  fail(error: unknown): void {
    const { machine, log } = this.#deps;
    log.error({ err: error }, "consensus has stopped on this agent");
    if (error instanceof WriteFailed) this.#failure ??= error;
    machine.halt(reasonOf(error));
    if (!this.#ended) this.#resign();
    this.#end();
    this.#deps.onTurn();
  }

  #end(): void {
    this.#ended = true;
    this.#replay.resolve();
    this.#ticker[Symbol.dispose]();
    this.#inbox = [];
    this.#tasks = [];
    this.#notices.drop();
    this.#suspension?.release();
  }

  /** Schedules a consensus loop iteration with `setImmediate`, to batch all messages read by then. */
  #wake(): void {
    if (this.#scheduled || this.#turn !== null || this.#ended) return;
    this.#ticker.beginTurn();
    this.#scheduled = true;
    setImmediate(() => {
      if (!this.#ended) {
        this.#turn = this.#run()
          .catch((error: unknown) => this.fail(error))
          .finally(() => {
            this.#turn = null;
            if (this.#hasInput) this.#wake();
            else if (!this.#ended) this.#ticker.endTurn(this.#quiet);
          });
      }
      // Clear the flag last, so that a callback early in this loop iteration cannot schedule another.
      this.#scheduled = false;
    });
  }

  get #hasInput(): boolean {
    return this.#inbox.length > 0 || this.#tasks.length > 0 || this.#ticker.hasQueuedTicks;
  }

  async #run(): Promise<void> {
    const { core } = this.#deps;
    do {
      await this.#waitWhileSuspended();
      if (this.#ended) return; // Consensus was stopped while suspended, and the disk may still be hung.
      this.#quiet = this.#takeInput();
      if (core.hasReady()) await this.#process(core.ready());
      else if (this.#quiet) await this.#writer.saveCommit();
      this.#status = core.status();
      if (this.#status.applied >= this.#savedCommit) this.#replay.resolve();
      this.#deps.onTurn();
    } while (!this.#ended && (this.#hasInput || core.hasReady()));
  }

  async #waitWhileSuspended(): Promise<void> {
    if (this.#suspension === null) return;
    await this.#writer.waitFor(this.#suspension.over);
    this.#suspension = null;
  }

  /** Feeds all queued input to the Raft core. Returns true if there were no messages or tasks. */
  #takeInput(): boolean {
    const { core, log } = this.#deps;
    const inbox = this.#inbox;
    const tasks = this.#tasks;
    this.#inbox = [];
    this.#tasks = [];
    for (const message of inbox) core.step(message);
    for (const task of tasks) task(core);
    const droppedTicks = this.#ticker.deliver();
    if (droppedTicks > 0) log.debug({ ticks: droppedTicks }, "consensus loop was delayed; dropped ticks");
    return inbox.length === 0 && tasks.length === 0;
  }

  async #process(ready: Ready): Promise<void> {
    const { core, install } = this.#deps;
    // Sync the commit index for user changes, so a deleted user does not reappear if this host restarts alone after a
    // power loss.
    const commitToo = ready.committed.some(({ data }) => changesUsers(data));
    // Starting the write takes microseconds and sending takes longer, so the disk works while messages are sent.
    const saved = ready.snapshot === null ? this.#writer.save(ready, { commitToo }) : null;
    if (commitToo) await saved;
    this.#send(ready.sendNow);
    // Yield so that the transport, which sends in a microtask, can flush.
    if (ready.sendNow.length > 0) await Promise.resolve();
    if (ready.snapshot !== null) await this.#writer.install(ready, install(ready.snapshot));
    const written = saved ?? this.#writer.save(ready, { commitToo });
    if (commitToo) await written;
    // Committed entries are already on this disk, so they are applied while the new ones are saved.
    await Promise.all([written, this.#apply(ready.committed)]);
    this.#send(ready.sendAfter);
    this.#deps.onReads(ready.reads);
    core.advance(ready);
  }

  async #apply(committed: readonly Entry[]): Promise<void> {
    const { machine, clock } = this.#deps;
    let [count, sinceMs] = [0, committed.length > 1 ? clock.monotonicMs() : 0];
    for (const entry of committed) {
      if (count === APPLY_BATCH_SIZE || (count > 0 && clock.monotonicMs() - sinceMs >= APPLY_SLICE_MS)) {
        await new Promise((resolve) => setImmediate(resolve));
        [count, sinceMs] = [0, clock.monotonicMs()];
      }
      machine.apply(entry);
      count += 1;
    }
  }

  #send(messages: readonly Message[]): void {
    for (const message of messages) this.#notices.send(message);
  }

  #sendOne(message: Message): void {
    if (message.type === "heartbeat") this.rounds.record(message, this.#deps.clock.monotonicMs());
    const sent = this.#deps.transport.send(message.to, streamOf(message), CONSENSUS, encodeMessage(message));
    if (!sent && (message.type === "append" || message.type === "snapshot")) {
      this.#tasks.push((core) => core.reportUnreachable(message.to));
    }
  }

  /** Makes a follower campaign at once, avoiding an election timeout (Raft dissertation §3.10). */
  #resign(): void {
    const { id, role, term } = this.#status;
    const to = role === "leader" ? chooseTransferee(this.#status) : null;
    if (to !== null) this.#sendOne({ type: "timeout_now", from: id, to, term });
  }
}

/** Runs a task in the consensus loop and resolves with its result. Rejects if the loop has already ended. */
export function runInLoop<T>(
  loop: Pick<ConsensusLoop, "do" | "ended">,
  task: (core: Consensus) => T,
): Promise<T> {
  return new Promise((resolve, reject) => {
    if (loop.ended) reject(new Error("consensus has stopped on this agent"));
    loop.do((core) => resolve(task(core)));
  });
}

function reasonOf(error: unknown): string {
  const cause = errorMessage(error);
  if (error instanceof WriteFailed) {
    return `consensus on this agent is paused because a disk write failed (${cause}); it resumes automatically once the disk is writable`;
  }
  // A `StoreDamaged` message already includes advice for the operator.
  if (error instanceof StoreDamaged) return `consensus has stopped on this agent: ${cause}`;
  return `consensus has stopped on this agent (${cause}); check the disk, then restart the agent`;
}

function streamOf(message: Message): StreamClass {
  if (message.type !== "append") return "control";
  let chars = 0;
  for (const entry of message.entries) chars += entry.data.length;
  return chars > CONTROL_APPEND_CHARS_MAX ? "bulk" : "control";
}
