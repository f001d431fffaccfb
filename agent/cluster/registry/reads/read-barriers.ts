import type { WaitOptions } from "#agent/cluster/registry/state/applied-index-waiters.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Leadership } from "#agent/cluster/registry/log/leader-info.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import { RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { Consensus, ReadState } from "#shared/cluster/consensus/raft-interface.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INDEX_WAITERS_MAX } from "#shared/lib/limits.ts";

const RETRY_MS = 50;
const REQUEST_TIMEOUT_MS = 2000;

interface Reader {
  readonly deadlineMs: number;
  readonly resolve: (index: number) => void;
  readonly reject: (error: unknown) => void;
  readonly release: () => void;
  /**
   * Whether the read index request came from another agent. Such requests are not forwarded, because the next leader
   * must see their origin (`ControllerView.lastBarrierMs`).
   */
  readonly isRemote: boolean;
  done: boolean;
}

interface Deps {
  readonly loop: Pick<ConsensusLoop, "once">;
  readonly transport: Pick<Transport, "self" | "request">;
  readonly clock: Clock;
  readonly leadership: () => Leadership;
  readonly missing: () => readonly MemberId[];
}

/**
 * Read barriers (ReadIndex, Raft dissertation §6.4). The leader records its commit index and confirms its leadership;
 * other agents request that index. Once it is applied locally, a read sees everything committed before the barrier. One
 * request serves all earlier readers.
 */
export class ReadBarriers {
  readonly #deps: Deps;
  readonly #readers = new Set<Reader>();
  /** Readers waiting at a read barrier that no read index request covers yet. */
  #waiting: Reader[] = [];
  /** Pending readers, keyed by the context of their read index request to the local Raft core. */
  readonly #inFlight = new Map<string, readonly Reader[]>();
  #contexts = 0;
  readonly #task = (core: Consensus): void => this.#requestIndex(core);
  #retryAtMs = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns a log index covering all commits before this call. Rejects with `quorum_lost` or `overloaded`. */
  index(options: WaitOptions, { isRemote = false } = {}): Promise<number> {
    const { signal } = options;
    if (signal?.aborted === true) return Promise.reject(signal.reason as Error);
    if (this.#readers.size >= INDEX_WAITERS_MAX) {
      return Promise.reject(new AppError("overloaded", { what: "the number of pending consistent reads" }));
    }
    return new Promise((resolve, reject) => {
      const abort = (): void => {
        this.#end(reader);
        reject(signal?.reason as Error);
      };
      const reader: Reader = {
        deadlineMs: this.#deps.clock.monotonicMs() + options.timeoutMs,
        resolve,
        reject,
        release: () => signal?.removeEventListener("abort", abort),
        isRemote,
        done: false,
      };
      signal?.addEventListener("abort", abort, { once: true });
      this.#readers.add(reader);
      this.#waiting.push(reader);
      this.#schedule();
    });
  }

  /** Handles read index results from the Raft core. A null index means that leadership was lost. */
  onReads(reads: readonly ReadState[]): void {
    for (const { context, index } of reads) {
      const readers = this.#inFlight.get(context) ?? [];
      this.#inFlight.delete(context);
      if (index === null) this.#requeue(readers);
      else this.#resolve(readers, index);
    }
  }

  get idle(): boolean {
    return this.#readers.size === 0;
  }

  onTurn(): void {
    if (this.#readers.size === 0) return;
    const now = this.#deps.clock.monotonicMs();
    const { leader } = this.#deps.leadership();
    for (const reader of this.#readers) {
      if (reader.deadlineMs > now) continue;
      this.#end(reader);
      reader.reject(new AppError("quorum_lost", { leader, missing: this.#deps.missing() }));
    }
    if (this.#waiting.length > 0 && leader !== null && now >= this.#retryAtMs) this.#schedule();
  }

  failAll(error: Error): void {
    for (const reader of this.#readers) {
      this.#end(reader);
      reader.reject(error);
    }
  }

  /** Serves another agent's read index request. Rejects with `quorum_lost` if this agent is not the leader. */
  async serve(timeoutMs: number): Promise<{ index: number }> {
    const { leader } = this.#deps.leadership();
    if (leader !== this.#deps.transport.self) throw new AppError("quorum_lost", { leader, missing: [] });
    return { index: await this.index({ timeoutMs }, { isRemote: true }) };
  }

  #schedule(): void {
    this.#deps.loop.once(this.#task);
  }

  #requestIndex(core: Consensus): void {
    const { leader } = this.#deps.leadership();
    this.#retryAtMs = this.#deps.clock.monotonicMs() + RETRY_MS;
    if (leader === null) return;
    const leads = leader === this.#deps.transport.self;
    if (!leads) this.#refuseRemote(leader);
    const readers = this.#waiting.filter(({ done }) => !done);
    this.#waiting = [];
    if (readers.length === 0) return;
    if (!leads) {
      void this.#requestFromLeader(leader, readers);
      return;
    }
    this.#contexts += 1;
    const context = String(this.#contexts);
    if (core.readIndex(context)) this.#inFlight.set(context, readers);
    else this.#requeue(readers);
  }

  #refuseRemote(leader: MemberId): void {
    for (const reader of this.#waiting) {
      if (!reader.isRemote || reader.done) continue;
      this.#end(reader);
      reader.reject(new AppError("quorum_lost", { leader, missing: [] }));
    }
  }

  async #requestFromLeader(leader: MemberId, readers: readonly Reader[]): Promise<void> {
    try {
      const timeout = { timeoutMs: REQUEST_TIMEOUT_MS };
      const response = await RPC.readIndex.send(this.#deps.transport, leader, timeout, timeout);
      this.#resolve(readers, RPC.readIndex.parseResponse(response, leader).index);
    } catch {
      // A read index request is safe to retry after any error.
      this.#requeue(readers);
    }
  }

  #requeue(readers: readonly Reader[]): void {
    for (const reader of readers) if (!reader.done) this.#waiting.push(reader);
  }

  #resolve(readers: readonly Reader[], index: number): void {
    for (const reader of readers) {
      if (reader.done) continue;
      this.#end(reader);
      reader.resolve(index);
    }
  }

  #end(reader: Reader): void {
    reader.done = true;
    this.#readers.delete(reader);
    reader.release();
  }
}
