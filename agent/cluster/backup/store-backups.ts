import { copyFile, link, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { encrypt, readKeys } from "#agent/lib/backup-store/encryption.ts";
import { openStore } from "#agent/lib/backup-store/open-store.ts";
import { removeBackups, saveAndPrune } from "#agent/lib/backup-store/retention.ts";
import { BackupScheduler } from "#agent/lib/backup-store/scheduler.ts";
import type { BackupStore, NewBackup } from "#agent/lib/backup-store/store-interface.ts";
import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import type { BackupStoreSetting } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { LoginKeyBackup } from "#agent/ports/database-logins.ts";
import type { ImageArchive } from "#agent/ports/images.ts";
import type { Log } from "#agent/ports/log.ts";
import type { StoreBackupHealth } from "#agent/ports/registry-backup.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { BackupGap, ImageBackup, RegistryBackup } from "#shared/model/registry-backups.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { loginKeyOf } from "#shared/registry/queries/database-login-encryption.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import {
  clusterBackups,
  expiredRegistryBackups,
  hasData,
  isRegistryBackupDue,
  lastRegistryBackup,
  unusedImageBackups,
  uploadedImageFiles,
  usableImageBackups,
} from "#shared/registry/queries/registry-backups.ts";
import { CHECK_INTERVAL_MS, healthyIdentity, type RegistrySource } from "./schedule.ts";
import { packBackup } from "./serialization.ts";
import {
  archivedImages,
  clearStaging,
  fetchFiles,
  IMAGE_BACKUPS,
  IMAGE_FILE,
  keyIdOf,
  LOGIN_KEYS_FILE,
  makeStaging,
  REGISTRY_BACKUPS,
  REGISTRY_FILE,
  withArchived,
} from "./stored-files.ts";
import { verifyBackup } from "./verify.ts";

/** The shortest time between two backups. */
const GAP_MS = 10_000;
const FIRST_RETRY_MS = 10_000;
/** The longest time in which a lost or archived file goes unnoticed. */
const LIST_INTERVAL_MS = 3_600_000;
/** The subjects besides the checksums of image files. */
const [LOCATION, REGISTRY] = ["location", "registry"];

interface Deps extends RegistrySource {
  readonly self: MemberId;
  readonly loginKeys: Pick<LoginKeyBackup, "export">;
  /** Returns the path of an image file, once this host has it. */
  readonly imageFile: (checksum: string, signal: AbortSignal) => Promise<string>;
  readonly clock: Clock;
  readonly log: Log;
}

export interface StoreBackupSetting extends BackupStoreSetting {
  readonly dataDir: string;
  /** Whether `place` is the default, beside the backups and image files that the host has anyway. */
  readonly isDefaultPlace: boolean;
  /** 0 disables the backups. */
  readonly intervalMs: number;
}

/** What this cluster has in the store, as listed at a monotonic time. Files whose key has been discarded do not count. */
interface Contents {
  readonly listedMs: number;
  readonly keyId: string | null;
  last: RegistryBackup | null;
  /** The checksums of the image files that can be read. */
  images: Set<string>;
  /** The ids of those that only reading showed to be archived. */
  readonly archived: ReadonlySet<string>;
}

/** Copies the registry, the login keys and the image files to the backup store while this host leads, and reads image files back. */
export class StoreBackups implements ImageArchive, StoreBackupHealth, AsyncDisposable {
  readonly #deps: Deps;
  readonly #scheduler: BackupScheduler;
  readonly #imageReads = new Set<string>();
  #setting: StoreBackupSetting;
  #opened: Promise<{ backups: BackupStore<RegistryBackup>; images: BackupStore<ImageBackup> }> | null = null;
  #contents: Contents | null = null;
  /** Whether the store outlives the cluster's hosts; null until checked. */
  #isRemote: boolean | null = null;
  #cleared: Promise<void> | null = null;

  constructor(deps: Deps, setting: StoreBackupSetting) {
    this.#deps = deps;
    this.#setting = setting;
    this.#scheduler = new BackupScheduler(deps, {
      kind: "registry and images",
      subjects: () => this.#subjects(),
      isDue: (subject, signal) => this.#isDue(subject, signal),
      backUp: (subject, signal) =>
        subject === REGISTRY ? this.#saveRegistry(signal) : this.#saveImage(subject, signal),
      checkIntervalMs: () => CHECK_INTERVAL_MS,
      firstRetryMs: FIRST_RETRY_MS,
    });
  }

  start(): void {
    this.#scheduler.start();
  }

  configure(setting: StoreBackupSetting): void {
    [this.#setting, this.#opened, this.#contents, this.#isRemote] = [setting, null, null, null];
    this.#scheduler.retry();
  }

  get failure(): string | null {
    const subjects = this.#subjects().toReversed();
    return subjects.flatMap((subject) => this.#scheduler.failureOf(subject)?.error ?? [])[0] ?? null;
  }

  get gap(): BackupGap | null {
    if (this.#isRemote === null || !this.#isResponsible || !hasData(this.#deps.registry.state)) return null;
    if (!this.#isRemote) return "on_hosts";
    if (this.#setting.intervalMs === 0) return "registry_off";
    return this.#setting.encryptionKeyFile === undefined ? "no_key" : null;
  }

  async withImageFile(
    checksum: string,
    use: (path: string) => Promise<void>,
    signal: AbortSignal,
  ): Promise<boolean> {
    const { encryptionKeyFile } = this.#setting;
    const { images } = await this.#stores;
    // `use` verifies the checksum, so any incarnation's copy will do, even an unauthenticated one.
    const copies = clusterBackups(this.#deps.registry.state, await images.list(signal))
      .filter((one) => one.checksum === checksum)
      .toSorted((a, b) => b.at - a.at);
    for (const copy of copies)
      try {
        this.#imageReads.add(checksum);
        await using staging = await this.#makeStaging(2 * copy.bytes);
        await fetchFiles(
          images,
          copy,
          { directory: staging.path, keys: () => readKeys(encryptionKeyFile) },
          signal,
        );
        await use(join(staging.path, IMAGE_FILE));
        return true;
      } catch (error) {
        if (copy === copies.at(-1)) throw error;
      } finally {
        this.#imageReads.delete(checksum);
      }
    return false;
  }

  isReadingImageFile(checksum: string): boolean {
    return this.#imageReads.has(checksum);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#scheduler[Symbol.asyncDispose]();
  }

  get #stores() {
    const open = async (setting: StoreBackupSetting) => ({
      backups: await openStore(this.#deps, setting, REGISTRY_BACKUPS),
      images: await openStore(this.#deps, setting, IMAGE_BACKUPS),
    });
    this.#opened ??= open(this.#setting);
    return this.#opened;
  }

  get #isResponsible(): boolean {
    const { registry, self } = this.#deps;
    const { isProvisional = false, refusal } = this.#setting;
    if (registry.status().leader !== self || isProvisional || refusal !== undefined) return false;
    return healthyIdentity(this.#deps) !== null;
  }

  /** Image files go first, so that the newest registry backup rarely names one that the store lacks. */
  #subjects(): readonly string[] {
    if (!this.#isResponsible) {
      this.#contents = null;
      return [];
    }
    if (this.#setting.intervalMs === 0) return [LOCATION];
    return [LOCATION, ...uploadedImageFiles(this.#deps.registry.state), REGISTRY];
  }

  async #isDue(subject: string, signal: AbortSignal): Promise<boolean> {
    const { registry, clock } = this.#deps;
    const setting = this.#setting;
    const { bucket, place: path, dataDir, isDefaultPlace, intervalMs } = setting;
    if (subject === LOCATION) {
      const isRemote = bucket !== undefined || (await new BackupDirectory({ path, dataDir }).isRemote());
      if (setting === this.#setting) this.#isRemote = isRemote;
      return false;
    }
    if (!this.#isResponsible || (isDefaultPlace && this.#isRemote !== true)) return false;
    const { last, images } = await this.#list(signal);
    if (subject !== REGISTRY) return !images.has(subject);
    return isRegistryBackupDue(registry.state, last, { nowMs: clock.now(), intervalMs, gapMs: GAP_MS });
  }

  /** Lists the store again after an interval, or when the backup key has changed. */
  async #list(signal: AbortSignal): Promise<Contents> {
    const { registry, identity, clock } = this.#deps;
    const [setting, stores, known] = [this.#setting, this.#stores, this.#contents];
    const keyId = (await keysOf(setting))?.map(keyIdOf).at(-1) ?? null;
    const validMs = Math.min(setting.intervalMs, LIST_INTERVAL_MS);
    if (known?.keyId === keyId && clock.monotonicMs() - known.listedMs < validMs) return known;
    const { backups, images } = await stores;
    const last = lastRegistryBackup(registry.state, await backups.list(signal), identity()?.incarnation ?? 0);
    const listed = await images.list(signal);
    const archived = await archivedImages(images, usableImageBackups(registry.state, listed), signal);
    const contents = {
      listedMs: clock.monotonicMs(),
      keyId,
      last: last?.keyId === keyId ? last : null,
      images: this.#readableImages(withArchived(listed, archived)),
      archived,
    };
    if (setting === this.#setting) this.#contents = contents;
    return contents;
  }

  #readableImages(listed: readonly ImageBackup[]): Set<string> {
    const usable = usableImageBackups(this.#deps.registry.state, listed);
    // With a key, only a backup whose key is still there is authenticated.
    const readable = usable.filter(({ keyId, authenticated }) => keyId === null || authenticated === true);
    return new Set(readable.map(({ checksum }) => checksum));
  }

  async #saveImage(checksum: string, signal: AbortSignal): Promise<void> {
    const [setting, stores, contents] = [this.#setting, this.#stores, this.#contents];
    const keys = await keysOf(setting);
    const path = await this.#deps.imageFile(checksum, signal);
    await using staging = await this.#makeStaging(keys === null ? 0 : (await stat(path)).size);
    const staged = join(staging.path, IMAGE_FILE);
    await link(path, staged).catch(() => copyFile(path, staged));
    const { images } = await stores;
    const manifest = { ...(await this.#originOf(checksum, images, keys, signal)), checksum };
    await this.#save(images, { directory: staging.path, files: [IMAGE_FILE], manifest }, keys, signal);
    contents?.images.add(checksum);
  }

  async #saveRegistry(signal: AbortSignal): Promise<void> {
    const { registry, loginKeys, clock } = this.#deps;
    const [setting, stores, contents] = [this.#setting, this.#stores, this.#contents];
    const [keys, { backups }] = [await keysOf(setting), await stores];
    const origin = await this.#originOf(REGISTRY, backups, keys, signal);
    const identity = healthyIdentity(this.#deps);
    if (identity === null) return;
    // No await separates these from the capture of the state.
    const [images, held] = [uploadedImageFiles(registry.state), loginKeys.export()];
    const activeKey = loginKeyOf(registry.state)?.id;
    if (keys !== null && activeKey !== undefined && !held.has(activeKey))
      throw new Error("this host does not have the current login key yet");
    const maker = { host: origin.host, softwareVersion: SOFTWARE_VERSION, at: origin.at };
    const { head, bytes } = await packBackup(registry.state, identity, maker, clock);

    await using staging = await this.#makeStaging();
    const files = {
      [REGISTRY_FILE]: bytes,
      ...(keys !== null && { [LOGIN_KEYS_FILE]: `${[...held.values()].join("\n")}\n` }),
    };
    for (const [name, data] of Object.entries(files))
      await writeFile(join(staging.path, name), data, { mode: 0o600 });
    const verdict = await verifyBackup(join(staging.path, REGISTRY_FILE), head.bytes, this.#deps);
    if ("problem" in verdict) throw new Error(`backup verification failed: the file ${verdict.problem}`);
    const { cluster_name: clusterName, incarnation, index } = head;
    const ancestors = registry.state.cluster?.ancestry?.ancestors;
    const manifest = { ...origin, clusterName, incarnation, ...(ancestors && { ancestors }), index, images };
    const saved = await this.#save(
      backups,
      { directory: staging.path, files: Object.keys(files), manifest },
      keys,
      signal,
    );
    if (contents !== null) contents.last = saved;
    if (setting === this.#setting) await this.#prune(saved, identity, signal);
  }

  /** Returns the manifest's fields that both kinds have. */
  async #originOf(
    node: string,
    store: BackupStore<RegistryBackup> | BackupStore<ImageBackup>,
    keys: readonly string[] | null,
    signal: AbortSignal,
  ) {
    const { registry, self, clock } = this.#deps;
    const taken = new Set((await store.list(signal)).map(({ id }) => id));
    const [at, host, key] = [clock.now(), nameOf(registry.state, self), keys?.at(-1)];
    const id = newBackupId(registry.state, { at, host, node }, taken);
    const owner = {
      clusterId: registry.state.cluster?.id ?? "",
      keyId: key === undefined ? null : keyIdOf(key),
    };
    return { version: 1, id, host, at, job: null, ...owner } as const;
  }

  async #save<M extends RegistryBackup | ImageBackup>(
    store: BackupStore<M>,
    plain: NewBackup<M>,
    keys: readonly string[] | null,
    signal: AbortSignal,
  ): Promise<M> {
    const final =
      keys === null
        ? plain
        : await encrypt(plain, { keys, into: join(plain.directory, "encrypted") }, signal);
    // Neither kind gives way when space is short; `#prune` decides what expires.
    const saved = await saveAndPrune(
      { ...this.#deps, store },
      final,
      { list: async () => [], keepMs: 0 },
      signal,
    );
    this.#deps.log.info(
      { id: saved.id, bytes: saved.bytes, place: store.location },
      "saved to the backup store",
    );
    return saved;
  }

  async #prune(saved: RegistryBackup, { incarnation }: ClusterIdentity, signal: AbortSignal): Promise<void> {
    const { registry, clock } = this.#deps;
    const [{ keepMs }, { backups, images }] = [this.#setting, await this.#stores];
    const limits = { incarnation, nowMs: clock.now(), keepMs };
    const expired = expiredRegistryBackups(registry.state, await backups.list(signal), limits);
    await removeBackups(
      { ...this.#deps, store: backups },
      expired.map(({ id }) => id),
      signal,
    );
    // A locked backup stays, and so must its images. A listing without the new backup proves nothing.
    const kept = await backups.list(signal);
    if (!kept.some(({ id }) => id === saved.id)) return;
    const contents = this.#contents;
    const listed = withArchived(await images.list(signal), contents?.archived ?? new Set());
    const unused = unusedImageBackups(registry.state, listed, kept, limits);
    if (contents !== null)
      contents.images = this.#readableImages(listed.filter((one) => !unused.includes(one)));
    await removeBackups(
      { ...this.#deps, store: images },
      unused.map(({ id }) => id),
      signal,
    );
  }

  async #makeStaging(bytes = 0): ReturnType<typeof makeStaging> {
    const { dataDir } = this.#setting;
    await (this.#cleared ??= clearStaging(dataDir).catch(() => undefined));
    return makeStaging(dataDir, bytes);
  }
}

async function keysOf({ encryptionKeyFile }: BackupStoreSetting): Promise<readonly string[] | null> {
  return encryptionKeyFile === undefined ? null : readKeys(encryptionKeyFile);
}
