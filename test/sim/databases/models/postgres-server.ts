import type { Login } from "#agent/databases/engines/engine-interface.ts";
import type { PeerStatus, ServerStatus } from "#agent/databases/engines/postgres/control.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import type { Write } from "./engine-model.ts";
import type { Machine } from "./machine.ts";
import { endOf, type DataDirectory } from "./postgres-data.ts";
import { seemsOpen, WalReceiver, type Stream } from "./postgres-replication.ts";

const MAJOR = 15;
/** How many commits can wait for replicas, as each holds up its client. */
const CLIENTS = 20;
const CHECKPOINT_EVERY_MS = 10_000;

interface Deps {
  readonly machine: Machine;
  /** Returns the server at an address, if it accepts a connection from this one's host. */
  readonly reach: (address: string) => PostgresServer | null;
}

/** One run of a PostgreSQL server, which starts as a standby. */
export class PostgresServer {
  readonly id: string;
  readonly machine: Machine;
  readonly reach: Deps["reach"];
  readonly directory: DataDirectory;
  readonly receiver: WalReceiver;
  readonly senders = new Set<Stream>();
  settings: Settings = {};
  upstream: { readonly address: string; readonly name: string } | null = null;
  /** `switching`: a promotion has chosen its timeline, but written no record on it. */
  role: "standby" | "promoting" | "switching" | "primary" = "standby";
  /** Why the server has exited by itself. */
  fatal: string | null = null;
  isSuspended = false;
  /** Whether the primary has had a checkpoint on its timeline. */
  hasCheckpoint = false;
  readonly #life;
  readonly #startedMs: number;
  /** When the server has replayed up to its minimum recovery point, and when all its own WAL. */
  readonly #opensMs: number;
  readonly #loadedMs: number;
  #replayed: number;
  #hasRequestedWal = false;
  #quorum = { count: 0, names: [] as readonly string[] };
  /** The highest LSN that a quorum was ever seen to have. */
  #confirmedLsn = 0;
  #commits: { readonly lsn: number; readonly acknowledge: () => void }[] = [];
  #checkpointMs: number;
  /** Set by a fast shutdown: when its checkpoint is done. */
  #shutdown: { readonly atMs: number; isWritten: boolean } | null = null;
  #hasEnded = false;

  constructor({ machine, reach }: Deps, directory: DataDirectory, settings: Settings) {
    const { world } = machine;
    this.id = world.uniqueId();
    this.machine = machine;
    this.reach = reach;
    this.directory = directory;
    this.#life = machine.engine?.life;
    this.#startedMs = this.#checkpointMs = world.nowMs;
    this.#loadedMs = (directory.wasShutDown ? world.nowMs : world.copyEndsMs()) + world.prng.below(150);
    this.#opensMs = world.nowMs + world.prng.below(this.#loadedMs - world.nowMs + 1);
    const { minRecovery, entries } = directory;
    this.#replayed = entries.findLastIndex(({ endLsn }) => endLsn <= minRecovery.lsn) + 1;
    this.receiver = new WalReceiver(this, directory.newestFrom(directory.timeline));
    const history = directory.historyOf(this.receiver.target);
    if ((endOf(history, minRecovery.timeline) ?? -1) < minRecovery.lsn)
      this.fatal = `requested timeline ${history.timeline} does not contain minimum recovery point`;
    directory.wasShutDown = false;
    this.reload(settings);
  }

  get isRunning(): boolean {
    return !this.#hasEnded && this.#life?.alive === true;
  }

  get isStopping(): boolean {
    return this.#shutdown !== null;
  }

  get acceptsSessions(): boolean {
    const { directory, machine } = this;
    const isConsistent =
      this.role === "primary" || directory.lsnAfter(this.#replayed) >= directory.minRecovery.lsn;
    return this.isRunning && !this.isStopping && machine.world.nowMs >= this.#opensMs && isConsistent;
  }

  get isLoading(): boolean {
    return !this.acceptsSessions || !this.#hasRequestedWal;
  }

  get isReplayed(): boolean {
    return this.#hasRequestedWal && this.#replayed === this.directory.entries.length;
  }

  get isWritable(): boolean {
    return this.role === "primary" && this.acceptsSessions && !this.isSuspended;
  }

  get version(): string {
    return versionOn(this.machine);
  }

  get login(): Login | null {
    return this.directory.entries.findLast(({ login }) => login !== undefined)?.login ?? null;
  }

  reload(settings: Settings): void {
    const { primary_conninfo: conninfo = "", synchronous_standby_names: standbys = "" } = settings;
    if (conninfo !== this.settings["primary_conninfo"]) this.receiver.restart();
    this.settings = settings;
    this.upstream = conninfo === "" ? null : parseConnection(conninfo);
    const names = [...standbys.matchAll(/"(.+?)"/g)].map(([, name = ""]) => name);
    this.#quorum = { count: Number(/^ANY (\d+)/.exec(standbys)?.[1] ?? 0), names };
  }

  write(write: Write, acknowledge: () => void): boolean {
    const { directory, machine } = this;
    if (!this.isWritable || (this.#quorum.count > 0 && this.#commits.length >= CLIENTS)) return false;
    // Most records fit into a segment that exists already.
    if (machine.disk.isFull && machine.world.prng.chance(0.1)) this.fatal = "PANIC: no space left on device";
    directory.log({ write });
    this.#commits.push({ lsn: directory.endLsn, acknowledge });
    return true;
  }

  releaseCommits(): void {
    const { count } = this.#quorum;
    const { directory } = this;
    if (this.role !== "primary") return;
    const confirmed = [...this.senders].filter((one) => this.#confirms(one)).map(({ flushLsn }) => flushLsn);
    this.#confirmedLsn = Math.max(this.#confirmedLsn, confirmed.toSorted((a, b) => b - a)[count - 1] ?? 0);
    const lsn = Math.min(directory.lsnAfter(directory.flushed), count === 0 ? Infinity : this.#confirmedLsn);
    while ((this.#commits[0]?.lsn ?? Infinity) <= lsn) this.#commits.shift()?.acknowledge();
  }

  /** Stops the postmaster, and terminates the sessions and the WAL senders. Their commits stay in the WAL. */
  suspend(): void {
    [this.isSuspended, this.#commits] = [true, []];
    this.senders.clear();
  }

  beginShutdown(): void {
    const { prng, nowMs } = this.machine.world;
    this.#shutdown ??= { atMs: nowMs + prng.below(prng.chance(0.05) ? 4000 : 200), isWritten: false };
    this.#commits = [];
    this.receiver.restart();
  }

  kill(): void {
    this.#hasEnded = true;
  }

  checkpoint(): void {
    const { directory, machine } = this;
    this.#checkpointMs = machine.world.nowMs;
    directory.oldestLsn = Math.max(
      directory.oldestLsn,
      directory.lsnAfter(this.#replayed - directory.keptRecords),
    );
    if (this.role !== "primary") return;
    directory.log();
    directory.sync();
    directory.minRecovery = { timeline: directory.timeline, lsn: directory.endLsn };
    this.hasCheckpoint = true;
  }

  tick(): void {
    const { directory, machine } = this;
    const { nowMs, prng } = machine.world;
    if (!this.isRunning || this.isSuspended) return;
    for (const stream of this.senders) if (!seemsOpen(stream)) this.senders.delete(stream);
    if (this.#shutdown !== null) return this.#shutDown(this.#shutdown);
    if (nowMs < this.#loadedMs) return;
    // A standby flushes what it has received within a tick.
    directory.sync();
    if (!this.#hasRequestedWal || this.role === "primary" || prng.chance(0.8))
      this.#replayed = directory.flushed;
    this.#hasRequestedWal = true;
    if (this.role === "primary") this.releaseCommits();
    else this.#recover();
    if (nowMs - this.#checkpointMs > CHECKPOINT_EVERY_MS && this.acceptsSessions) this.checkpoint();
  }

  status(): ServerStatus {
    const { directory, receiver, machine } = this;
    const { stream, target } = receiver;
    const streaming = [...this.senders].filter(({ isStreaming }) => isStreaming);
    return {
      version: this.version,
      systemId: directory.systemId,
      isInRecovery: this.role !== "primary",
      endLsn: this.#endLsn,
      isReplayed: this.role === "standby" && this.isReplayed,
      hasRequestedWal: this.#hasRequestedWal,
      isPaused: false,
      upstream: stream && {
        address: stream.source.machine.address,
        timeline: stream.isStreaming
          ? Math.min(target, stream.source.directory.timeline)
          : directory.timeline,
        lagS: 0,
      },
      standbys: streaming.map((one) => ({
        uuid: one.standby.machine.name,
        lagS: 0,
        confirms: this.#confirms(one),
      })),
      settings: this.settings,
      pendingRestart: [],
      ...(directory.isDamaged && { damage: "a page has failed its checksum" }),
      connections: this.#commits.length,
      transactions: directory.writes.length,
      uptimeS: (machine.world.nowMs - this.#startedMs) / 1000,
    };
  }

  peerStatus(): PeerStatus {
    const { systemId, history, oldestLsn } = this.directory;
    const common = { major: MAJOR, endLsn: this.#endLsn };
    if (this.role !== "primary") return { ...common, isInRecovery: true };
    return { ...common, isInRecovery: false, systemId, history, oldestLsn };
  }

  get #endLsn(): number {
    const { directory, receiver } = this;
    if (!this.#hasRequestedWal) return directory.lsnAfter(this.#replayed);
    const isFlushed = directory.flushed === directory.entries.length;
    return directory.lsnAfter(directory.flushed) + (isFlushed ? receiver.partialBytes : 0);
  }

  #confirms({ name, isStreaming }: Stream): boolean {
    return isStreaming && this.#quorum.names.includes(name);
  }

  #recover(): void {
    const { directory, receiver, machine } = this;
    const replayed = directory.entries[this.#replayed - 1];
    if (
      replayed !== undefined &&
      replayed.endLsn > directory.minRecovery.lsn &&
      machine.world.prng.chance(0.1)
    )
      directory.minRecovery = { timeline: replayed.timeline, lsn: replayed.endLsn };
    if (this.role === "standby") return receiver.tick();
    receiver.restart();
    if (!this.isReplayed) return;
    if (machine.disk.isFull) this.fatal = "could not create a WAL segment: no space left on device";
    else if (this.role === "promoting") {
      const { timeline: parent, ancestors } = directory.historyOf(receiver.target);
      const timeline = directory.newestFrom(parent) + 1;
      const fork = { timeline: parent, endLsn: directory.endLsn };
      directory.historyFiles.set(timeline, { timeline, ancestors: [...ancestors, fork] });
      [directory.timeline, receiver.partialBytes, this.role] = [timeline, 0, "switching"];
    } else {
      directory.log();
      directory.sync();
      directory.minRecovery = { timeline: directory.timeline, lsn: directory.endLsn };
      [this.role, this.#checkpointMs] = ["primary", machine.world.nowMs];
    }
  }

  /** A primary exits only when every connected standby has its last record, or has timed out. */
  #shutDown(shutdown: { readonly atMs: number; isWritten: boolean }): void {
    const { directory, machine } = this;
    if (machine.world.nowMs < shutdown.atMs) return;
    if (!shutdown.isWritten) {
      if (this.role === "primary") directory.log();
      directory.sync();
      const last = directory.entries[(this.role === "primary" ? directory.flushed : this.#replayed) - 1];
      if (last !== undefined && last.endLsn > directory.minRecovery.lsn)
        directory.minRecovery = { timeline: last.timeline, lsn: last.endLsn };
      shutdown.isWritten = true;
    }
    const isAwaited = ({ flushLsn, isStreaming }: Stream) => isStreaming && flushLsn < directory.endLsn;
    if (this.role === "primary" && this.senders.values().some(isAwaited)) return;
    [directory.wasShutDown, this.#hasEnded] = [true, true];
  }
}

export function versionOn({ hasNewerEngine }: Machine): string {
  return `${MAJOR}.${hasNewerEngine ? 15 : 14}`;
}

export function parseConnection(text: string): { readonly address: string; readonly name: string } {
  const part = (name: string): string => new RegExp(`\\b${name}='(.*?)'`).exec(text)?.[1] ?? "";
  return { address: `${part("hostaddr") || part("host")}:${part("port")}`, name: part("application_name") };
}
