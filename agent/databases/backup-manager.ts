import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { BucketSetting, DatabaseBackupSetting } from "#agent/ports/database-backups.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { MeshDatabaseBackups } from "./backups/peer-transfer.ts";
import { DirectoryStore } from "./backups/directory-store.ts";
import { BackupScheduler } from "./backups/scheduler.ts";
import type { BackupSource, BackupStore } from "./backups/store-interface.ts";
import type { Database } from "./local-database-runtime.ts";
import type { PeerDatabases } from "#agent/databases/ha/peer-status.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

const LIST_MS_MAX = 4000;

interface Deps {
  readonly registry: Registry;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  /** Transfers database backups between hosts. Absent if this host does not serve its backups over the mesh. */
  readonly backups?: MeshDatabaseBackups;
  readonly neighbours: Pick<PeerDatabases, "statusOf">;
}

type Setting = DatabaseBackupSetting & { readonly dataDir: string };

/** Schedules this host's database backups and gives access to the backup store. */
export class BackupManager implements Disposable {
  readonly #deps: Deps;
  /** The database backup settings. Null if backups are disabled. */
  #setting: Setting | null;
  #scheduler: BackupScheduler | null = null;
  #store: Promise<BackupStore> | null = null;
  readonly #stack = new DisposableStack();

  constructor(deps: Deps, setting: Setting | null) {
    this.#deps = deps;
    this.#setting = setting;
  }

  /** Serves backups over the mesh. A host without databases may still have backups of deleted ones. */
  serve(hasDatabases: () => boolean): void {
    const { backups } = this.#deps;
    const setting = this.#setting;
    if (setting === null || backups === undefined) return;
    recordMount(setting);
    const store = (): Promise<BackupStore> => this.#storeOf(this.#setting ?? setting);
    const list = async () =>
      this.#scheduler?.list() ?? (await store()).list(AbortSignal.timeout(LIST_MS_MAX));
    const source = {
      readChunk: async (...args: Parameters<BackupStore["readChunk"]>) => (await store()).readChunk(...args),
    };
    const statuses = () => this.#scheduler?.setStatuses ?? new Map<string, never>();
    // Peers can list an S3 bucket themselves, so a host without databases does not list it for them.
    const listsForPeers = () => this.#setting?.bucket === undefined || hasDatabases();
    this.#stack.use(backups.serve({ list, source, statuses, listsForPeers }));
  }

  /** Starts scheduled backups of `databases`. Returns the scheduler, or null if backups are disabled. */
  async startScheduler(databases: readonly Database[]): Promise<BackupScheduler | null> {
    const { registry, self, clock, log, neighbours } = this.#deps;
    const setting = this.#setting;
    if (setting === null) return null;
    const store = await this.#storeOf(setting);
    if (setting !== this.#setting) return this.startScheduler(databases);
    const statusOf = (uuid: string) => neighbours.statusOf(uuid);
    const deps = { registry, self, clock, log, store, statusOf };
    const scheduler = new BackupScheduler(deps, databases, setting);
    scheduler.start();
    this.#scheduler = scheduler;
    return scheduler;
  }

  configure(setting: Setting): void {
    [this.#setting, this.#store] = [setting, null];
    recordMount(setting);
    this.#scheduler?.configure(this.#storeOf(setting), setting);
  }

  async take({ uuid }: Database, { job, signal }: HostTask): Promise<unknown> {
    try {
      const backup = await this.#scheduler?.take(uuid, job, signal);
      return { id: backup?.id, bytes: backup?.bytes, checked: backup?.checked };
    } catch (error) {
      signal.throwIfAborted();
      if (error instanceof AppError) throw error;
      throw new AppError("change_refused", { what: "back up the database", reason: errorMessage(error) });
    }
  }

  get encryptionKeyFile(): string | undefined {
    return this.#setting?.encryptionKeyFile;
  }

  sourceAt(peer: MemberId): BackupSource {
    const { backups } = this.#deps;
    if (backups === undefined) throw new AppError("not_found", { what: "a backup location on this host" });
    return backups.sourceAt(peer);
  }

  [Symbol.dispose](): void {
    this.#stack.dispose();
  }

  #storeOf({ place: directory, bucket, dataDir }: Setting): Promise<BackupStore> {
    this.#store ??=
      bucket === undefined
        ? Promise.resolve(new DirectoryStore({ directory, dataDir }))
        : openBucket(this.#deps, bucket);
    return this.#store;
  }
}

/** Records the backup directory's mount, which may be gone by the first backup. That backup reports failures. */
function recordMount({ bucket, place: path, dataDir }: Setting): void {
  if (bucket === undefined) void new BackupDirectory({ path, dataDir }).requireMounted().catch(() => {});
}

/** Imports the S3 client lazily, so that only hosts with a bucket load it. */
async function openBucket(deps: { readonly clock: Clock }, bucket: BucketSetting): Promise<BackupStore> {
  const { S3Store } = await import("./backups/s3-store.ts");
  return new S3Store(deps, bucket);
}
