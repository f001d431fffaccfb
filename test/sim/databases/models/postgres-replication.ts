import { endOf, timelineAt } from "./postgres-data.ts";
import type { PostgresServer } from "./postgres-server.ts";

/** `wal_sender_timeout` and `wal_receiver_timeout`. */
const SILENCE_MS_MAX = 15_000;
/** `wal_retrieve_retry_interval`. */
const RETRY_MS = 500;

/** A replication connection. Each side gives it up by itself. */
export interface Stream {
  readonly source: PostgresServer;
  readonly standby: PostgresServer;
  /** The standby's `application_name`. */
  readonly name: string;
  /** What the standby has last reported as flushed. */
  flushLsn: number;
  /** Whether the standby has caught up once. Only then does it count toward a quorum. */
  isStreaming: boolean;
  heardMs: number;
}

/** Whether one side still believes in a connection. The other's host resets it at once, but only if it is reachable. */
export function seemsOpen(stream: Stream): boolean {
  const { source, standby, heardMs } = stream;
  const { world } = source.machine;
  const isClosed =
    !source.isRunning ||
    !standby.isRunning ||
    !source.senders.has(stream) ||
    standby.receiver.stream !== stream;
  if (isClosed && world.reachesPort(standby.machine, source.machine)) return false;
  return world.nowMs - heardMs < SILENCE_MS_MAX;
}

/** A standby's WAL receiver, and the choice of timelines that its startup process makes. */
export class WalReceiver {
  stream: Stream | null = null;
  /** The timeline that recovery aims at. */
  target: number;
  /** The bytes received of a record whose end has yet to arrive. */
  partialBytes = 0;
  readonly #server: PostgresServer;
  #retryAtMs = 0;

  constructor(server: PostgresServer, target: number) {
    this.#server = server;
    this.target = target;
  }

  restart(): void {
    [this.stream, this.#retryAtMs] = [null, 0];
  }

  tick(): void {
    const { machine, isReplayed } = this.#server;
    if (this.stream !== null && !seemsOpen(this.stream)) this.stream = null;
    // The startup process asks for more WAL only when it has replayed all that it has.
    if (this.stream === null && isReplayed && machine.world.nowMs >= this.#retryAtMs) {
      this.#retryAtMs = machine.world.nowMs + RETRY_MS;
      this.#connect();
    }
    const { stream } = this;
    if (stream?.source.isRunning !== true || !stream.source.senders.has(stream)) return;
    if (machine.receivesFrom(stream.source.machine) && !this.#receive(stream)) this.stream = null;
  }

  #connect(): void {
    const standby = this.#server;
    const { machine, directory, upstream } = standby;
    const source = upstream && standby.reach(upstream.address);
    if (!source || source.directory.systemId !== directory.systemId || machine.disk.isFull) return;
    const { history, historyFiles } = source.directory;
    if (history.timeline < directory.timeline) return;
    for (let timeline = directory.timeline + 1; timeline <= history.timeline; timeline += 1) {
      const file = directory.historyFiles.get(timeline) ?? historyFiles.get(timeline);
      if (file === undefined) return;
      directory.historyFiles.set(timeline, file);
    }
    const newest = directory.historyOf(directory.newestFrom(this.target));
    if ((endOf(newest, this.target) ?? -1) >= directory.endLsn) this.target = newest.timeline;
    const forkLsn = endOf(history, timelineAt(directory.historyOf(this.target), directory.endLsn));
    if (forkLsn === null) return;
    const heardMs = machine.world.nowMs;
    const stream = { source, standby, name: upstream.name, flushLsn: 0, isStreaming: false, heardMs };
    source.senders.add(stream);
    this.partialBytes = 0;
    if (forkLsn > directory.endLsn) this.stream = stream;
    else {
      // A standby beyond the fork is sent the rest of its timeline, and reports its own LSN, which counts as a confirmation.
      Object.assign(stream, { flushLsn: directory.endLsn, isStreaming: true });
      source.releaseCommits();
      source.senders.delete(stream);
    }
  }

  /** Returns false if the connection has failed. */
  #receive(stream: Stream): boolean {
    const { machine, directory } = this.#server;
    const { prng, nowMs } = machine.world;
    const theirs = stream.source.directory;
    const count = directory.entries.length;
    if (machine.disk.isFull || directory.endLsn < theirs.oldestLsn) return false;
    if (count > theirs.flushed || theirs.lsnAfter(count) !== directory.endLsn) return false;
    stream.heardMs = nowMs;
    const end =
      count < theirs.flushed && prng.chance(0.1)
        ? count + prng.below(theirs.flushed - count)
        : theirs.flushed;
    for (const record of theirs.entries.slice(count, end)) {
      if (record.timeline !== timelineAt(directory.historyOf(this.target), directory.endLsn)) return false;
      directory.timeline = record.timeline;
      directory.append(record);
    }
    this.partialBytes = end < theirs.flushed ? (theirs.entries[end]?.bytes ?? 0) >> 1 : 0;
    stream.isStreaming ||= end === theirs.flushed;
    if (prng.chance(0.8)) directory.sync();
    stream.flushLsn = directory.lsnAfter(directory.flushed);
    stream.source.releaseCommits();
    return true;
  }
}
