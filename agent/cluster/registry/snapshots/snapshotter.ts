import { PlaintextPurge } from "./plaintext-login-purge.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Stores } from "#agent/ports/cluster-stores.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import type { Entry, SnapshotMeta } from "#shared/cluster/consensus/raft-messages.ts";
import type { Consensus } from "#shared/cluster/consensus/raft-interface.ts";
import { stateToBytes } from "#shared/registry/snapshot-codec-async.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";

/** Maximum bytes of log entries retained before a snapshot's index, regardless of their count. */
const LOG_TAIL_BYTES = 16 * 1024 * 1024;
/** Interval between size measurements of a full registry, to detect that it has shrunk. */
const MEASURE_MS = 60_000;

interface Options {
  readonly snapshotEntries: number;
  readonly snapshotLogBytes: number;
  readonly logTailEntries: number;
  readonly fullBytes: number;
}

interface Deps {
  readonly core: Pick<Consensus, "appliedConfig">;
  readonly loop: Pick<ConsensusLoop, "do" | "ended">;
  readonly machine: StateMachine;
  readonly stores: Pick<Stores, "snapshots" | "log" | "purgeDeletedData">;
  readonly clock: Clock;
  readonly log: Log;
  /** Called when writing a snapshot fails, leaving the disk contents unknown. */
  readonly onFailure: (error: unknown) => void;
}

/** Takes registry snapshots and compacts the log, without blocking the consensus loop. */
export class Snapshotter {
  readonly #deps: Deps;
  readonly #options: Options;
  /** Entries and bytes applied since the last snapshot. */
  #entries = 0;
  #bytes = 0;
  #lastBytes: number;
  #lastMs = -Infinity;
  /** Log indexes sampled at regular byte intervals, oldest first, to locate the last `LOG_TAIL_BYTES` of the log. */
  #marks: { readonly index: number; readonly bytes: number }[] = [];
  #markBytes = 0;
  /** Rules level of the newest snapshot on disk; 0 if there is none. */
  #savedLevel: number;
  #saving: Promise<void> | null = null;
  readonly #plaintextPurge: PlaintextPurge;

  constructor(
    deps: Deps,
    options: Options & {
      readonly lastSnapshotBytes: number;
      readonly lastSnapshotLevel: number;
      readonly firstEntry: number;
    },
  ) {
    this.#deps = deps;
    this.#plaintextPurge = new PlaintextPurge(deps, options);
    this.#options = options;
    this.#lastBytes = options.lastSnapshotBytes;
    this.#savedLevel = options.lastSnapshotLevel;
  }

  count(entry: Entry): void {
    this.#entries += 1;
    this.#bytes += entry.data.length;
    this.#markBytes += entry.data.length;
    if (this.#markBytes < LOG_TAIL_BYTES / 16) return;
    this.#marks.push({ index: entry.index, bytes: this.#markBytes });
    this.#markBytes = 0;
    if (this.#marks.length > 16) this.#marks.shift();
  }

  /** Whether the registry may be at its size limit, estimated as the last snapshot plus all entries since. */
  get full(): boolean {
    return this.#lastBytes + this.#bytes >= this.#options.fullBytes;
  }

  /** Starts a snapshot if due. Runs after each loop iteration, when state and core agree on `applied`. */
  onTurn(applied: number): void {
    const { machine, core, loop } = this.#deps;
    if (this.#saving !== null || machine.halted !== null || loop.ended || machine.index !== applied) return;
    const clearUntil = this.#plaintextPurge.dueIndex();
    if (!this.#isDue && !this.#hasNewLevel && clearUntil === null) return;
    const meta: SnapshotMeta = {
      index: machine.index,
      term: machine.state.term,
      config: core.appliedConfig(),
    };
    const encoded = stateToBytes(machine.state, this.#deps.clock);
    this.#resetCounters(this.#lastBytes);
    this.#saving = this.#save(meta, encoded, clearUntil)
      .catch((error: unknown) => this.#deps.onFailure(error))
      .finally(() => {
        this.#saving = null;
      });
  }

  /** Waits for any local snapshot write, so that an older snapshot cannot overwrite a fetched one. */
  async idle(): Promise<void> {
    await this.#saving;
  }

  /** Resets the log growth counters after a fetched snapshot has replaced the registry state. */
  installed(bytes: number): void {
    this.#resetCounters(bytes);
    this.#marks = [];
    this.#markBytes = 0;
  }

  /**
   * Whether the cluster has reached this version's rules level since the last snapshot. The next one then spares each
   * start the earlier rules, and makes an older version refuse the store.
   */
  get #hasNewLevel(): boolean {
    const { cluster, level } = this.#deps.machine.state;
    return cluster !== null && level === SUPPORTED_LEVEL && this.#savedLevel < level;
  }

  /** Whether a snapshot is due. The larger the state, the more the log must grow first. */
  get #isDue(): boolean {
    if (this.full && this.#entries > 0) {
      const sinceMs = this.#deps.clock.monotonicMs() - this.#lastMs;
      if (sinceMs >= MEASURE_MS || this.#bytes >= this.#lastBytes / 8) return true;
    }
    const { snapshotEntries, snapshotLogBytes } = this.#options;
    const grown = this.#entries >= snapshotEntries || this.#bytes >= snapshotLogBytes;
    return grown && this.#bytes >= this.#lastBytes / 4;
  }

  #resetCounters(bytes: number): void {
    this.#entries = 0;
    this.#bytes = 0;
    this.#lastBytes = bytes;
    this.#savedLevel = this.#deps.machine.state.level;
    this.#lastMs = this.#deps.clock.monotonicMs();
  }

  /** @param clearUntil Log index up to which all old data must be erased from disk, or null for no purge. */
  async #save(meta: SnapshotMeta, encoded: Promise<Uint8Array>, clearUntil: number | null): Promise<void> {
    const { loop, stores, log } = this.#deps;
    const body = await encoded;
    this.#lastBytes = body.length;
    await stores.snapshots.save(meta, body);
    // The store retains the previous snapshot, so save twice to replace that as well.
    if (clearUntil !== null) await stores.snapshots.save(meta, body);
    const upTo = Math.max(this.#tailBegin(meta.index), clearUntil ?? 0);
    log.info({ index: meta.index, bytes: body.length, upTo }, "took a snapshot of the registry");
    if (loop.ended) return;
    loop.do((core) => core.compact(meta, upTo));
    if (upTo > 0) await stores.log.compact(upTo);
    if (clearUntil === null) return;
    await stores.purgeDeletedData();
    this.#plaintextPurge.markPurged(clearUntil);
    log.info({ upTo }, "purged all plaintext logins from the store");
  }

  #tailBegin(index: number): number {
    let bytes = this.#markBytes;
    for (const mark of this.#marks.toReversed()) {
      if (bytes > LOG_TAIL_BYTES) return Math.min(index, mark.index);
      bytes += mark.bytes;
    }
    return Math.max(0, index - this.#options.logTailEntries);
  }
}
