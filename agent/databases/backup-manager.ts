import { join } from "node:path";

import { Value } from "typebox/value";

import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatabaseBackupSetting, SetBackupStatus } from "#agent/ports/database-backups.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { FLUSH_MS_MAX, type MeshDatabaseBackups, type OfferedBatch } from "./backups/peer-transfer.ts";
import { ReplicaSetBackups } from "./backups/replica-set-backups.ts";
import type { Database } from "./local-database-runtime.ts";
import type { PeerDatabases } from "#agent/databases/ha/peer-status.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import type { RestoreSources } from "#agent/databases/tasks/restore-backup.ts";
import { ExportParams } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { DumpTransfer } from "./backups/dump-transfer.ts";
import { HostArchives } from "./backups/host-archives.ts";
import { openDatabaseStore, type DatabaseStore as Store } from "./backups/log-store.ts";
import { refusingOnError } from "#agent/lib/task-errors.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { adoptBatch } from "./backups/remote-log.ts";

const LIST_MS_MAX = 4000;

interface Deps {
  readonly registry: Registry;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  /** Transfers database backups between hosts. Absent if this host does not serve its backups over the mesh. */
  readonly backups?: MeshDatabaseBackups;
  readonly files: ImageFiles;
  readonly secrets: Pick<Secrets, "open">;
  readonly neighbours: Pick<PeerDatabases, "statusOf">;
}

type Setting = DatabaseBackupSetting & { readonly dataDir: string };

/** Schedules this host's database backups and gives access to the backup store. */
export class BackupManager implements Disposable {
  readonly #deps: Deps;
  /** The database backup settings. Null if backups are disabled. */
  #setting: Setting | null;
  #scheduler: ReplicaSetBackups | null = null;
  #archives: HostArchives | null = null;
  #store: Promise<Store> | null = null;
  readonly dumps: DumpTransfer;
  readonly #stack = new DisposableStack();

  constructor(deps: Deps, setting: Setting | null) {
    this.#deps = deps;
    this.#setting = setting;
    this.dumps = new DumpTransfer({ ...deps, backupDirectory: () => this.#setting?.place });
  }

  /** Serves backups over the mesh. A host without databases may still have backups of deleted ones. */
  serve(hasDatabases: () => boolean): void {
    const { backups } = this.#deps;
    const setting = this.#setting;
    if (setting === null || backups === undefined) return;
    recordMount(setting);
    const store = (): Promise<Store> => this.#storeOf(this.#setting ?? setting);
    const list = async () =>
      this.#scheduler?.list() ?? (await store()).list(AbortSignal.timeout(LIST_MS_MAX));
    const source = {
      readChunk: async (...args: Parameters<Store["readChunk"]>) => (await store()).readChunk(...args),
    };
    const statuses = () =>
      new Map([...(this.#scheduler?.setStatuses ?? []), ...(this.#archives?.setStatuses ?? [])]);
    const flushLog = (node: string) => this.#flushLog(node);
    const adopt = async (batch: OfferedBatch, from: MemberId, signal: AbortSignal) =>
      adoptBatch({ ...setting, store: await store(), source: backups.sourceAt(from) }, batch, signal);
    // Peers can list an S3 bucket themselves, so a host without databases does not list it for them.
    const listsForPeers = () => this.#setting?.bucket === undefined || hasDatabases();
    this.#stack.use(backups.serve({ list, source, statuses, flushLog, adoptBatch: adopt, listsForPeers }));
  }

  /** Starts scheduled backups of `databases`. Returns what stops them, or null if backups are disabled. */
  async startSchedulers(databases: readonly Database[]): Promise<AsyncDisposable | null> {
    const { registry, self, clock, log, neighbours } = this.#deps;
    const setting = this.#setting;
    if (setting === null) return null;
    const store = await this.#storeOf(setting);
    if (setting !== this.#setting) return this.startSchedulers(databases);
    const statusOf = (uuid: string) => neighbours.statusOf(uuid);
    const deps = { registry, self, clock, log, store, statusOf };
    const scheduler = new ReplicaSetBackups(deps, databases, setting);
    scheduler.start();
    const archives = new HostArchives({ ...deps, peers: this.#deps.backups }, databases);
    archives.start(store, setting);
    [this.#scheduler, this.#archives] = [scheduler, archives];
    const stop = async (): Promise<void> => {
      await Promise.all([scheduler, archives].map((one) => one[Symbol.asyncDispose]()));
    };
    return { [Symbol.asyncDispose]: stop };
  }

  /** Returns the backup status of a node's replica set, or undefined if the set needs no backups. */
  backupStatusOf(node: string): SetBackupStatus | undefined {
    return this.#archives?.ofNode(node)?.status ?? this.#scheduler?.backupStatusOf(node);
  }

  configure(setting: Setting): void {
    [this.#setting, this.#store] = [setting, null];
    recordMount(setting);
    this.#scheduler?.configure(this.#storeOf(setting), setting);
    if (this.#archives === null) return;
    // The scheduler reports a store that cannot be opened.
    this.#storeOf(setting).then(
      (store) => setting === this.#setting && this.#archives?.configure(store, setting),
      () => {},
    );
  }

  take({ uuid }: Database, { job, signal }: HostTask): Promise<unknown> {
    return refusingOnError("back up the database", signal, async () => {
      const backup = await (this.#archives?.ofNode(uuid)?.take(job, signal) ??
        this.#scheduler?.take(uuid, job, signal));
      return { id: backup?.id, bytes: backup?.bytes, checked: backup?.checked };
    });
  }

  /** Writes a Redis database's data as a plain RDB file. Returns its path, or its checksum for a download. */
  export({ uuid, kind }: Database, { params, signal }: HostTask): Promise<unknown> {
    const { path } = Value.Parse(ExportParams, params);
    return refusingOnError("export the database", signal, async () => {
      if (!ENGINES[kind].hasRdbFormat)
        throw new Error(`only Redis has RDB files; a backup of ${kind} holds its plain files`);
      if (path !== undefined && this.#setting?.refusal !== undefined) throw new Error(this.#setting.refusal);
      return this.#scheduler?.export(uuid, signal, async ({ directory, files: [name = ""] }) => {
        const file = join(directory, name);
        if (path === undefined) return { checksum: await this.dumps.offer(file, signal) };
        await this.dumps.save(file, path, signal);
        return { path };
      });
    });
  }

  /** Returns where a restore reads from. `peer` is a host that can reach the backup. */
  restoreSources(peer: MemberId, { uuid }: Database): RestoreSources {
    const { backups } = this.#deps;
    if (backups === undefined) throw new AppError("not_found", { what: "a backup location on this host" });
    const encryptionKeyFile = this.#setting?.encryptionKeyFile;
    const flushLog = () => this.#flushLog(uuid);
    return { source: backups.sourceAt(peer), encryptionKeyFile, flushLog, dumps: this.dumps };
  }

  [Symbol.dispose](): void {
    this.#stack.dispose();
  }

  async #flushLog(node: string): Promise<string | null> {
    const archive = this.#archives?.ofNode(node);
    return archive === undefined ? "the replica has no archive" : archive.flush(FLUSH_MS_MAX);
  }

  #storeOf(setting: Setting): Promise<Store> {
    this.#store ??= openDatabaseStore(this.#deps, setting);
    return this.#store;
  }
}

/** Records the backup directory's mount, which may be gone by the first backup. That backup reports failures. */
function recordMount({ bucket, place: path, dataDir }: Setting): void {
  if (bucket === undefined) void new BackupDirectory({ path, dataDir }).requireMounted().catch(() => {});
}
