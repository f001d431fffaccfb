import { join, normalize } from "node:path";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Rounds } from "#agent/supervision/rounds.ts";
import type { Engine, EngineDump } from "#agent/databases/engines/engine.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineStatus } from "#shared/model/engines.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/configuration.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { isAbandonedBackup, isOwnBackup, newBackupId } from "#shared/databases/backup-ids.ts";
import { settingsOf } from "#shared/databases/backup-settings.ts";
import { backupDelayMs, backupsToRemove, isBackupLate, type BackupSeat } from "#shared/databases/backups.ts";
import { hasAll } from "#shared/databases/heirs.ts";
import { encrypt, readKeys } from "./encryption.ts";
import { openDump } from "./opening.ts";
import { stageFor, stageIn, type StagingSource } from "./staging.ts";
import type { BackupStore } from "./store.ts";

// A backup is made at a replica where there is one: first at nodes with `replica-priority` 0, last at the master. When that host fails,
// another one makes it a quarter of an hour later. It has all data as of one moment, and counts once an engine of its own has loaded it
// (`opened`); where memory is short, once every record was read (`read`). In a bucket it counts once the store has told the right checksum
// of each part, or all was read back. Its backup.json has set, node, host, engine and version, time, position, sizes and checksums.
// Databases in no replica set are not backed up. The files of one that is not managed have to be readable by the agent's user.

/** How often it is looked whether a backup is due. Milliseconds. */
const LOOK_EVERY_MS = 60_000;
/** … while no database of a set is well, as at the start. Milliseconds. */
const SOON_MS = 5000;
/** How often it is looked which backups there are. Milliseconds. */
const LIST_EVERY_MS = 600_000;
/** After a failure. Milliseconds. */
const RETRY_MS = 900_000;
/** What a host has said of its backups counts for so long after it was heard last. Milliseconds. */
const HEARD_MS = 3_600_000;
/** How often an engine is asked whether its files are whole, and how long that may take. Milliseconds. */
const DUMPED_EVERY_MS = 200;
const DUMP_MS_MAX = 3_600_000;
/** How long a replica may take to get what its master had when the backup began. Milliseconds. */
const CATCH_UP_MS_MAX = 60_000;
/** Deadline for deleting unfinished backups; the next backup continues. Milliseconds. */
const SWEEP_MS_MAX = 60_000;
/** How long an agent that stops waits for a backup to be given up. Milliseconds. */
const STOP_MS_MAX = 500;

/** A database of this host. */
export interface BackupSource extends StagingSource {
  readonly uuid: string;
  readonly name: string;
  readonly kind: EngineKind;
  readonly engine: Pick<Engine, "dump" | "releaseDump" | "report">;
}

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly self: string;
  readonly clock: Clock;
  readonly log: Log;
  readonly store: BackupStore;
  /** What the agent of its host says of a node; null: it does not answer. */
  readonly statusOf: (uuid: string) => Promise<EngineStatus | null>;
}

interface Options {
  /** Between two backups of a set; 0: none are made but by order. */
  readonly intervalMs: number;
  readonly keepMs: number;
  readonly encryptionKeyFile?: string;
}

type Told = NonNullable<EngineStatus["backup"]>;

/** Backs up the data of the replica sets that this host has a part of, one after the other, when it is this host's turn or somebody asks for it. */
export class BackupKeeper implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #sources: readonly BackupSource[];
  readonly #rounds: Rounds;
  readonly #stop = new AbortController();
  #turn: Promise<unknown> = Promise.resolve();
  #known: readonly DatabaseBackup[] = [];
  #listedMs = -Infinity;
  /** Whether the last look found a set in which no database is well. */
  #awaits = false;
  /** By node: when the newest backup was made that its host knows of, and when that was heard. */
  readonly #heard = new Map<string, { readonly newestMs: number | null; readonly atMs: number }>();
  /** By node of this host. */
  readonly #told = new Map<string, Told>();
  readonly #failedMs = new Map<string, number>();
  readonly #sinceMs = new Map<string, number>();

  constructor(deps: Deps, sources: readonly BackupSource[], options: Options) {
    this.#deps = deps;
    this.#sources = sources;
    this.#options = options;
    this.#rounds = new Rounds(deps, async () => {
      this.#awaits = false;
      await this.#look();
      return this.#awaits ? SOON_MS : LOOK_EVERY_MS;
    });
  }

  start(): void {
    if (this.#sources.length > 0) this.#rounds.start();
  }

  /** Others wait for an agent that stops, as its databases hand on their writes: a place that hangs must not hold it up. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    const over = new AbortController();
    const late = this.#deps.clock.sleep(STOP_MS_MAX, over.signal).catch(() => {});
    await Promise.race([Promise.all([this.#rounds[Symbol.asyncDispose](), this.#turn]), late]);
    over.abort();
  }

  /** What is told of the backups of a node's set; absent: it needs none. */
  toldOf(node: string): Told | undefined {
    return this.#told.get(node);
  }

  /** The same by replica set, of those that have a node here. */
  get toldOfSets(): ReadonlyMap<string, Told> {
    return new Map(
      this.#sources.flatMap(({ uuid }) => {
        const [set, told] = [appliedSetOf(this.#deps.registry.state, uuid), this.#told.get(uuid)];
        return set === undefined || told === undefined ? [] : [[set.uuid, told] as const];
      }),
    );
  }

  /** All that this host can reach. */
  async list(): Promise<readonly DatabaseBackup[]> {
    this.#known = await this.#deps.store.list(this.#stop.signal);
    this.#listedMs = this.#deps.clock.monotonicMs();
    return this.#known;
  }

  /** Backs up a set at this node of it, once for each job. */
  take(node: string, job: number | null, signal: AbortSignal): Promise<DatabaseBackup> {
    const turn = this.#turn.then(async () => {
      const source = this.#sources.find(({ uuid }) => uuid === node);
      const set = source === undefined ? undefined : appliedSetOf(this.#deps.registry.state, node);
      if (source === undefined || set === undefined)
        throw new AppError("change_refused", { what: "back it up", reason: "it is in no replica set" });
      const done =
        job === null ? undefined : this.#own(await this.list(), set.uuid).find((one) => one.job === job);
      return (
        done ??
        this.#take(source, { replicaset: set.uuid, job }, AbortSignal.any([signal, this.#stop.signal]))
      );
    });
    this.#turn = turn.catch(() => undefined);
    return turn;
  }

  async #look(): Promise<void> {
    const { clock, log } = this.#deps;
    for (const source of this.#sources) {
      if (this.#stop.signal.aborted) return;
      try {
        if (clock.monotonicMs() - this.#listedMs >= LIST_EVERY_MS) await this.list();
        if (await this.#isDue(source)) await this.take(source.uuid, null, this.#stop.signal);
      } catch (err) {
        if (this.#stop.signal.aborted) return;
        const error = err instanceof Error ? err.message : String(err);
        log.warn({ err, node: source.name }, "the data of a replica set could not be backed up");
        this.#failedMs.set(source.uuid, clock.monotonicMs());
        const told = this.#told.get(source.uuid) ?? { newestMs: null, ownMs: null, isLate: false };
        this.#told.set(source.uuid, { ...told, error, failedMs: clock.now() });
      }
    }
  }

  /** Notes down what is told of the set, too. */
  async #isDue({ uuid }: BackupSource): Promise<boolean> {
    const { clock } = this.#deps;
    const { intervalMs } = this.#options;
    const set = appliedSetOf(this.#deps.registry.state, uuid);
    if (set === undefined || intervalMs === 0) {
      this.#told.delete(uuid);
      return false;
    }
    const nodes = set.nodes.filter(({ off }) => !off);
    const seats = await Promise.all(nodes.map((node) => this.#seatOf(node.uuid, set.uuid)));
    if (!seats.some(({ isWell }) => isWell)) {
      this.#awaits = true;
      return false;
    }
    const nowMs = clock.now();
    const ownMs = newestOf(this.#own(this.#known, set.uuid));
    const elsewhere = nodes.flatMap((node) => {
      const heard = this.#heard.get(node.uuid);
      return heard === undefined || clock.monotonicMs() - heard.atMs >= HEARD_MS
        ? []
        : [{ at: heard.newestMs }];
    });
    const newestMs = newestOf([{ at: ownMs }, ...elsewhere]);
    const sinceMs = this.#sinceMs.get(set.uuid) ?? nowMs;
    this.#sinceMs.set(set.uuid, sinceMs);
    const isLate = isBackupLate(nowMs, { newestMs, sinceMs, intervalMs });
    const { error = null, failedMs: lastMs = 0 } = this.#told.get(uuid) ?? {};
    // Another host may have made one since.
    const failure =
      error === null || lastMs < (newestMs ?? 0) ? { error: null } : { error, failedMs: lastMs };
    this.#told.set(uuid, { newestMs, ownMs, isLate, ...failure });
    const failedMs = this.#failedMs.get(uuid) ?? -Infinity;
    if (clock.monotonicMs() - failedMs < RETRY_MS) return false;
    if (!seats.some((seat) => seat.node === uuid && seat.isWell)) return false;
    return nowMs >= (newestMs === null ? sinceMs : newestMs + intervalMs) + backupDelayMs(seats, uuid);
  }

  async #seatOf(node: string, replicaset: string): Promise<BackupSeat> {
    const { statusOf, registry, clock } = this.#deps;
    const status = await statusOf(node);
    if (status !== null && !this.#sources.some(({ uuid }) => uuid === node))
      this.#heard.set(node, { newestMs: status.backup?.ownMs ?? null, atMs: clock.monotonicMs() });
    const report = status?.report ?? null;
    const master = registry.state.masters.get(replicaset);
    const cfg = appliedConfiguration(registry.state)?.nodes.find(({ uuid }) => uuid === node)?.cfg;
    return {
      node,
      // Whatever it does in this moment.
      isMaster: (master?.node ?? master?.former) === node,
      isWell: (report?.history ?? []).length > 0 && status?.error === null,
      isSpare: Number(cfg?.["replica-priority"] ?? 100) === 0,
    };
  }

  async #take(
    source: BackupSource,
    of: Pick<DatabaseBackup, "replicaset" | "job">,
    signal: AbortSignal,
  ): Promise<DatabaseBackup> {
    const { uuid, name, kind, engine } = source;
    const { registry, self, clock, log, store } = this.#deps;
    const { encryptionKeyFile } = this.#options;
    const keys = encryptionKeyFile === undefined ? null : await readKeys(encryptionKeyFile);
    const { dataBytes = 0 } = await engine.report();
    const stage = await stageFor(source, (keys === null ? 1 : 2) * dataBytes);
    const host = nameOf(registry.state, self);
    const fromMs = clock.monotonicMs();
    await this.#catchUp(source, of.replicaset, signal);
    const dump = await this.#dump(engine, signal);
    try {
      const at = clock.now();
      const files = dump.files.map((file) => normalize(file));
      const folder = await stageIn(stage, dump, source.locate);
      const { version: engineVersion, position, memoryBytes } = dump;
      const checking = { engine: kind, folder, files, memoryBytes };
      const checked = await openDump(checking, { scratch: join(folder, "open"), signal });
      const id = newBackupId(
        registry.state,
        { at, host, node: name },
        new Set(this.#known.map((one) => one.id)),
      );
      const about = { version: 1, id, node: name, host, engine: kind, engineVersion, at, position } as const;
      const settings = settingsOf(registry.state, uuid, kind);
      const plain = {
        folder,
        files,
        about: { ...about, ...of, memoryBytes, checked, ...(settings && { settings }) },
      };
      const final =
        keys === null ? plain : await encrypt(plain, { keys, into: join(folder, "encrypted") }, signal);
      await this.#sweep(signal);
      await this.#makeRoom(of.replicaset, await bytesOf(final.folder, final.files));
      const backup = await store.save(final, signal);
      const tookMs = clock.monotonicMs() - fromMs;
      log.info(
        { id, bytes: backup.bytes, place: store.place, tookMs },
        "the data of a replica set is backed up",
      );
      await this.#makeRoom(of.replicaset, 0);
      const told = this.#told.get(uuid);
      if (told !== undefined) this.#told.set(uuid, { newestMs: at, ownMs: at, isLate: false, error: null });
      return backup;
    } finally {
      await engine.releaseDump().catch(() => {});
      await stage.remove().catch(() => {});
    }
  }

  /**
   * A backup has all that was written before it was asked for, also at a replica that gets that a moment later. One that does not get it leaves the
   * backup to others. Where no master answers, what a replica has may be all that is left.
   */
  async #catchUp(
    { uuid, kind, engine }: BackupSource,
    replicaset: string,
    signal: AbortSignal,
  ): Promise<void> {
    const { registry, statusOf, clock } = this.#deps;
    const master = registry.state.masters.get(replicaset)?.node ?? null;
    const wanted = master === null || master === uuid ? null : (await statusOf(master))?.report;
    if (!wanted) return;
    const lateMs = clock.monotonicMs() + CATCH_UP_MS_MAX;
    while (!hasAll(kind, await engine.report(), wanted)) {
      if (clock.monotonicMs() >= lateMs) throw new Error("it does not get the data of its master");
      await clock.sleep(DUMPED_EVERY_MS, signal);
    }
  }

  /** The backups that this cluster made of a replica set. Job numbers and the uuids of sets can repeat in other clusters. */
  #own(backups: readonly DatabaseBackup[], replicaset: string): readonly DatabaseBackup[] {
    return backups.filter(
      (one) => one.replicaset === replicaset && isOwnBackup(this.#deps.registry.state, one),
    );
  }

  /** Never rejects: a failed cleanup must not prevent a backup. */
  async #sweep(signal: AbortSignal): Promise<void> {
    const { registry, store, clock, log } = this.#deps;
    const deadline = AbortSignal.any([signal, AbortSignal.timeout(SWEEP_MS_MAX)]);
    await store
      .sweep((id) => isAbandonedBackup(registry.state, id, clock.now()), deadline)
      .catch((err: unknown) => log.warn({ err }, "unfinished backups could not be deleted"));
  }

  async #dump(engine: BackupSource["engine"], signal: AbortSignal): Promise<EngineDump> {
    const { clock } = this.#deps;
    const lateMs = clock.monotonicMs() + DUMP_MS_MAX;
    for (;;) {
      const dump = await engine.dump();
      if (dump !== null) return dump;
      if (clock.monotonicMs() >= lateMs) throw new Error("it does not write its data to the disk in time");
      await clock.sleep(DUMPED_EVERY_MS, signal);
    }
  }

  /** Removes what is too old, and what is in the way. Rejects when that is not enough. */
  async #makeRoom(replicaset: string, bytes: number): Promise<void> {
    const { store, clock, log } = this.#deps;
    const backups = this.#own(await this.list(), replicaset);
    const lacksBytes = bytes === 0 ? 0 : await store.lacksFor(bytes);
    const beforeMs = clock.now() - this.#options.keepMs;
    for (const id of backupsToRemove(backups, { beforeMs, lacksBytes })) {
      // A locked backup must not prevent new ones.
      await store.remove(id, this.#stop.signal).then(
        () => log.info({ id }, "an older backup is removed"),
        (err: unknown) => log.warn({ err, id }, "an older backup could not be deleted"),
      );
    }
    await this.list();
    const lacks = bytes === 0 ? 0 : await store.lacksFor(bytes);
    if (lacks > 0) throw new Error(`${store.place} lacks ${Math.ceil(lacks / 2 ** 20)} MiB of free space`);
  }
}

function newestOf(backups: readonly { readonly at: number | null }[]): number | null {
  const known = backups.flatMap(({ at }) => at ?? []);
  return known.length === 0 ? null : Math.max(...known);
}

async function bytesOf(folder: string, files: readonly string[]): Promise<number> {
  const found = await Promise.all(files.map((name) => new WorkloadPath(folder).below(name).stat()));
  return found.reduce((sum, file) => sum + (file?.size ?? 0), 0);
}
