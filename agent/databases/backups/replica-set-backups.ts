import { join, normalize } from "node:path";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { BackupScheduler } from "#agent/lib/backup-store/scheduler.ts";
import {
  EngineUnreachable,
  type Engine,
  type EngineDump,
} from "#agent/databases/engines/engine-interface.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { backupOfJob, newestUsableBackup } from "#shared/registry/queries/usable-backups.ts";
import { settingsOf } from "#shared/databases/settings-recorded-in-backups.ts";
import { backupDelayMs, isBackupLate, type BackupCandidate } from "#shared/databases/backup-policy.ts";
import { hasCaughtUp, isSyncing } from "#shared/databases/ha/readiness.ts";
import { encrypt, readKeys } from "#agent/lib/backup-store/encryption.ts";
import { verifyDump } from "./verify-dump.ts";
import { chooseStagingDirectory, stageDump, type StagingSource } from "./dump-staging.ts";
import type { BackupStore, NewBackup } from "#agent/lib/backup-store/store-interface.ts";
import { saveAndPrune } from "#agent/lib/backup-store/retention.ts";
import type { BackupStoreSetting } from "#agent/ports/backup-store.ts";

// Backups prefer replicas: nodes with `replica-priority` 0 first, the primary last. If the chosen host fails, another
// takes over 15 minutes later.
//
// A backup is a point-in-time snapshot. It is valid once a temporary engine has loaded it (`opened`) or, if memory is
// short, every record has been read (`read`). An S3 upload is verified by each part's checksum or by reading it back.
// backup.json records the set, node, host, engine and version, time, position, sizes and checksums.
//
// Databases outside a replica set are not backed up. An unmanaged database's files must be readable by the agent's
// user.

const CHECK_INTERVAL_MS = 60_000;
/** Shorter interval between checks for due backups while a replica set has no healthy database, as at startup. */
const UNHEALTHY_CHECK_INTERVAL_MS = 5000;
const LIST_INTERVAL_MS = 600_000;
const PEER_REPORT_TTL_MS = 3_600_000;
const DUMP_POLL_INTERVAL_MS = 200;
const DUMP_MS_MAX = 3_600_000;
const BACKUP_MS_MAX = 24 * 3_600_000;
/** How long a database may be unresponsive during a dump, which can saturate its disk. */
const BUSY_MS_MAX = 30_000;
/** Time allowed for a replica to reach the position its primary had when the backup started. */
const CATCH_UP_MS_MAX = 60_000;
/** How long agent shutdown waits for a running backup to abort. */
const STOP_MS_MAX = 500;

export interface BackupDatabase extends StagingSource {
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
  readonly store: BackupStore<DatabaseBackup>;
  /** Returns a node's status from its host's agent, or null if the agent does not respond. */
  readonly statusOf: (uuid: string) => Promise<EngineStatus | null>;
}

interface Options extends Omit<BackupStoreSetting, "place" | "bucket"> {
  /** Interval between backups of a replica set. 0 disables scheduled backups. */
  readonly intervalMs: number;
}

type StagedDump = EngineDump & Pick<DatabaseBackup, "at" | "checked">;
type BackupStatus = NonNullable<EngineStatus["backup"]>;

/** Dumps the replica sets with a node on this host, one at a time, on schedule or on request. */
export class ReplicaSetBackups implements AsyncDisposable {
  #deps: Deps;
  #options: Options;
  readonly #sources: readonly BackupDatabase[];
  readonly #scheduler: BackupScheduler;
  readonly #stop = new AbortController();
  #queue: Promise<unknown> = Promise.resolve();
  #cachedBackups: readonly DatabaseBackup[] = [];
  #listedMs = -Infinity;
  /** The local nodes whose replica sets have no healthy database. */
  readonly #unhealthy = new Set<string>();
  /** By remote node: the time of its host's newest backup, and when that report was received. */
  readonly #peerReports = new Map<string, { readonly newestMs: number | null; readonly atMs: number }>();
  /** Backup status by local node, without failures. */
  readonly #statuses = new Map<string, Omit<BackupStatus, "error">>();
  readonly #sinceMs = new Map<string, number>();

  constructor(deps: Deps, sources: readonly BackupDatabase[], options: Options) {
    this.#deps = deps;
    this.#sources = sources;
    this.#options = options;
    this.#scheduler = new BackupScheduler(deps, {
      kind: "database",
      subjects: () =>
        this.#options.isProvisional === true
          ? []
          : sources.flatMap(({ uuid, kind }) => (ENGINES[kind].hasDumps ? [uuid] : [])),
      isDue: (node) => this.#isDue(node),
      backUp: (node, signal) => this.take(node, null, signal),
      checkIntervalMs: () =>
        sources.some(({ uuid }) => this.#unhealthy.has(uuid))
          ? UNHEALTHY_CHECK_INTERVAL_MS
          : CHECK_INTERVAL_MS,
      timeoutMs: BACKUP_MS_MAX,
    });
  }

  start(): void {
    if (this.#sources.length > 0) this.#scheduler.start();
  }

  /** Switches to other settings after the backups that are already queued, so that none mixes the two. */
  configure(opening: Promise<Deps["store"]>, options: Options): void {
    const apply = async (): Promise<void> => {
      [this.#deps, this.#options] = [{ ...this.#deps, store: await opening }, options];
      [this.#cachedBackups, this.#listedMs] = [[], -Infinity];
      for (const stale of [this.#statuses, this.#peerReports, this.#sinceMs]) stale.clear();
      this.#scheduler.retry();
    };
    this.#queue = Promise.allSettled([this.#queue, opening])
      .then(apply)
      .catch((err: unknown) => this.#deps.log.error({ err }, "failed to open the backup store"));
  }

  /** Stops with a timeout: a hung backup store must not delay the handover of primaries at shutdown. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    const stopped = Promise.all([this.#scheduler[Symbol.asyncDispose](), this.#queue]);
    await raceTimeout(this.#deps.clock, STOP_MS_MAX, stopped);
  }

  /** Returns the backup status of a node's replica set, or undefined if the set needs no backups. */
  backupStatusOf(node: string): BackupStatus | undefined {
    const [status, failure] = [this.#statuses.get(node), this.#scheduler.failureOf(node)];
    // A backup may have succeeded since the failure, also on another host.
    if (failure === undefined || failure.atMs < (status?.newestMs ?? 0))
      return status && { ...status, error: null };
    return {
      newestMs: null,
      ownMs: null,
      isLate: false,
      ...status,
      error: failure.error,
      failedMs: failure.atMs,
    };
  }

  get setStatuses(): ReadonlyMap<string, BackupStatus> {
    return new Map(
      this.#sources.flatMap(({ uuid }) => {
        const [set, status] = [appliedSetOf(this.#deps.registry.state, uuid), this.backupStatusOf(uuid)];
        return set === undefined || status === undefined ? [] : [[set.uuid, status] as const];
      }),
    );
  }

  async list(): Promise<readonly DatabaseBackup[]> {
    const { store } = this.#deps;
    const backups = await store.list(this.#stop.signal);
    if (store !== this.#deps.store) return this.list();
    this.#cachedBackups = backups;
    this.#listedMs = this.#deps.clock.monotonicMs();
    return this.#cachedBackups;
  }

  /** Backs up a replica set from the given local node. Idempotent per job. */
  take(node: string, job: number | null, signal: AbortSignal): Promise<DatabaseBackup> {
    return this.#enqueue(node, signal, async (source, replicaset, stopped) => {
      const existing =
        job === null
          ? undefined
          : backupOfJob(this.#deps.registry.state, ofSet(await this.list(), replicaset), job);
      return existing ?? this.#dumpAndUpload(source, { replicaset, job }, stopped);
    });
  }

  /** Makes a verified, unencrypted dump of a local node for `use`, and then deletes it. */
  export<T>(node: string, signal: AbortSignal, use: (dump: StagedDump) => Promise<T>): Promise<T> {
    return this.#enqueue(node, signal, (source, replicaset, stopped) =>
      this.#withDump(source, { replicaset, copies: 1 }, stopped, use),
    );
  }

  #enqueue<T>(
    node: string,
    signal: AbortSignal,
    work: (source: BackupDatabase, replicaset: string, signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const queued = this.#queue.then(async () => {
      const source = this.#sources.find(({ uuid }) => uuid === node);
      const set = source === undefined ? undefined : appliedSetOf(this.#deps.registry.state, node);
      if (source === undefined || set === undefined)
        throw new AppError("change_refused", {
          what: "back up the database",
          reason: "the database is not in a replica set",
        });
      return work(source, set.uuid, AbortSignal.any([signal, this.#stop.signal]));
    });
    this.#queue = queued.catch(() => undefined);
    return queued;
  }

  /** Returns whether this node should take a backup now, and updates its backup status. */
  async #isDue(uuid: string): Promise<boolean> {
    const { clock } = this.#deps;
    this.#unhealthy.delete(uuid);
    if (clock.monotonicMs() - this.#listedMs >= LIST_INTERVAL_MS) await this.list();
    const set = appliedSetOf(this.#deps.registry.state, uuid);
    const intervalMs =
      set?.backupIntervalH === undefined ? this.#options.intervalMs : set.backupIntervalH * 3_600_000;
    if (set === undefined || intervalMs === 0) {
      this.#statuses.delete(uuid);
      return false;
    }
    const ownMs =
      newestUsableBackup(this.#deps.registry.state, ofSet(this.#cachedBackups, set.uuid))?.at ?? null;
    // After an outage, the first replica to load its data must know of the backups on the other hosts.
    if (ownMs !== null && !this.#statuses.has(uuid))
      this.#statuses.set(uuid, { newestMs: ownMs, ownMs, isLate: false });
    const nodes = set.nodes.filter(({ off }) => !off);
    const candidates = await Promise.all(nodes.map((node) => this.#candidateOf(node.uuid, set.uuid)));
    if (!candidates.some(({ isHealthy }) => isHealthy)) {
      this.#unhealthy.add(uuid);
      return false;
    }
    const nowMs = clock.now();
    const elsewhere = nodes.flatMap((node) => {
      const peerReport = this.#peerReports.get(node.uuid);
      return peerReport === undefined || clock.monotonicMs() - peerReport.atMs >= PEER_REPORT_TTL_MS
        ? []
        : [{ at: peerReport.newestMs }];
    });
    const newestMs = newestOf([{ at: ownMs }, ...elsewhere]);
    const sinceMs = this.#sinceMs.get(set.uuid) ?? nowMs;
    this.#sinceMs.set(set.uuid, sinceMs);
    const isLate = isBackupLate(nowMs, { newestMs, sinceMs, intervalMs });
    this.#statuses.set(uuid, { newestMs, ownMs, isLate });
    if (!candidates.some((candidate) => candidate.node === uuid && candidate.isHealthy)) return false;
    return nowMs >= (newestMs === null ? sinceMs : newestMs + intervalMs) + backupDelayMs(candidates, uuid);
  }

  async #candidateOf(node: string, replicaset: string): Promise<BackupCandidate> {
    const { statusOf, registry, clock } = this.#deps;
    const status = await statusOf(node);
    if (status !== null && !this.#sources.some(({ uuid }) => uuid === node))
      this.#peerReports.set(node, { newestMs: status.backup?.ownMs ?? null, atMs: clock.monotonicMs() });
    const report = status?.report ?? null;
    const primary = registry.state.masters.get(replicaset);
    const cfg = appliedConfiguration(registry.state)?.nodes.find(({ uuid }) => uuid === node)?.cfg;
    return {
      node,
      // Take the primary role from the registry's record, whatever the database's current state.
      isMaster: (primary?.node ?? primary?.former) === node,
      isHealthy:
        report !== null && (report.history ?? []).length > 0 && status?.error === null && !isSyncing(report),
      isSpare: Number(cfg?.["replica-priority"] ?? 100) === 0,
    };
  }

  async #dumpAndUpload(
    source: BackupDatabase,
    of: Pick<DatabaseBackup, "replicaset" | "job">,
    signal: AbortSignal,
  ): Promise<DatabaseBackup> {
    const { uuid, name, kind } = source;
    const { registry, self, clock, log, store } = this.#deps;
    const { encryptionKeyFile, refusal } = this.#options;
    if (refusal !== undefined) throw new Error(refusal);
    const keys = encryptionKeyFile === undefined ? null : await readKeys(encryptionKeyFile);
    const host = nameOf(registry.state, self);
    const fromMs = clock.monotonicMs();
    return this.#withDump(source, { ...of, copies: keys === null ? 1 : 2 }, signal, async (dump) => {
      const { directory, files, at, version: engineVersion, position, memoryBytes, checked } = dump;
      const taken = new Set(this.#cachedBackups.map((one) => one.id));
      const id = newBackupId(registry.state, { at, host, node: name }, taken);
      const origin = { version: 1, id, node: name, host, engine: kind, engineVersion, at, position } as const;
      const settings = settingsOf(registry.state, uuid, kind);
      const manifest = {
        ...origin,
        ...of,
        memoryBytes,
        checked,
        ...(dump.product && { product: dump.product }),
        ...(settings && { settings }),
      };
      const plain: NewBackup<DatabaseBackup> = { directory, files, manifest };
      const final =
        keys === null ? plain : await encrypt(plain, { keys, into: join(directory, "encrypted") }, signal);
      const list = async () => ofSet(await this.list(), of.replicaset);
      const backup = await saveAndPrune(this.#deps, final, { list, keepMs: this.#options.keepMs }, signal);
      const tookMs = clock.monotonicMs() - fromMs;
      log.info({ id, bytes: backup.bytes, place: store.location, tookMs }, "backed up a replica set");
      if (this.#statuses.has(uuid)) this.#statuses.set(uuid, { newestMs: at, ownMs: at, isLate: false });
      return backup;
    });
  }

  /** Dumps a database into a staging directory with room for that many `copies`, and verifies the dump. */
  async #withDump<T>(
    source: BackupDatabase,
    { replicaset, copies }: { readonly replicaset: string; readonly copies: number },
    signal: AbortSignal,
    use: (dump: StagedDump) => Promise<T>,
  ): Promise<T> {
    const { uuid, kind, engine } = source;
    const { registry, clock } = this.#deps;
    const { dataBytes = 0 } = await engine.report();
    const stage = await chooseStagingDirectory(source, copies * dataBytes);
    await this.#catchUp(source, replicaset, signal);
    // A dump that an earlier run of the agent began lacks the writes since.
    await engine.releaseDump();
    try {
      const dump = await this.#dump(engine, signal);
      const at = clock.now();
      const files = dump.files.map((file) => normalize(file));
      const directory = await stageDump(stage, dump, source.locate);
      const cfg = appliedConfiguration(registry.state)?.nodes.find((node) => node.uuid === uuid)?.cfg ?? {};
      const checking = { engine: kind, directory, files, memoryBytes: dump.memoryBytes, cfg };
      const checked = await verifyDump(checking, { scratch: join(directory, "open"), signal });
      return await use({ ...dump, directory, files, at, checked });
    } finally {
      await engine.releaseDump().catch(() => {});
      await stage.remove().catch(() => {});
    }
  }

  /**
   * Waits for a replica to catch up, so that the backup has every write made before it was requested. Rejects on
   * timeout, leaving the backup to other nodes. Does not wait if no primary responds, because the replica's data may be
   * all that is left.
   */
  async #catchUp(
    { uuid, kind, engine }: BackupDatabase,
    replicaset: string,
    signal: AbortSignal,
  ): Promise<void> {
    const { registry, statusOf, clock } = this.#deps;
    const primary = registry.state.masters.get(replicaset)?.node ?? null;
    const primaryReport = primary === null || primary === uuid ? null : (await statusOf(primary))?.report;
    if (!primaryReport) return;
    const deadlineMs = clock.monotonicMs() + CATCH_UP_MS_MAX;
    while (!hasCaughtUp(kind, await engine.report(), primaryReport)) {
      if (clock.monotonicMs() >= deadlineMs)
        throw new Error("the replica did not catch up with the primary in time");
      await clock.sleep(DUMP_POLL_INTERVAL_MS, signal);
    }
  }

  async #dump(engine: BackupDatabase["engine"], signal: AbortSignal): Promise<EngineDump> {
    const { clock } = this.#deps;
    const deadlineMs = clock.monotonicMs() + DUMP_MS_MAX;
    let respondedMs = clock.monotonicMs();
    for (;;) {
      try {
        const dump = await engine.dump();
        if (dump !== null) return dump;
        respondedMs = clock.monotonicMs();
      } catch (error) {
        const mayBeBusy =
          error instanceof EngineUnreachable && clock.monotonicMs() - respondedMs < BUSY_MS_MAX;
        if (!mayBeBusy) throw error;
      }
      if (clock.monotonicMs() >= deadlineMs)
        throw new Error("the database did not save its data to disk in time");
      await clock.sleep(DUMP_POLL_INTERVAL_MS, signal);
    }
  }
}

function newestOf(backups: readonly { readonly at: number | null }[]): number | null {
  const known = backups.flatMap(({ at }) => at ?? []);
  return known.length === 0 ? null : Math.max(...known);
}

function ofSet(backups: readonly DatabaseBackup[], replicaset: string): readonly DatabaseBackup[] {
  return backups.filter((one) => one.replicaset === replicaset);
}
