import { isDeepStrictEqual } from "node:util";

import { Loop } from "#agent/lib/clock/loop.ts";
import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import type { LocalBackupStore } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatabaseBackupSetting } from "#agent/ports/database-backups.ts";
import type { Log } from "#agent/ports/log.ts";
import type { BackupPlace, BackupStoreReport } from "#shared/model/backup-places.ts";
import { readKeys } from "./encryption.ts";
import { readS3Credentials } from "./s3-key-file.ts";

/** A share can be mounted or unmounted at any time. */
const CHECK_INTERVAL_MS = 60_000;
/** A join installs the key files just after the settings that name them have arrived. */
const KEY_RETRY_MS = 2000;
const HOUR_MS = 3_600_000;

type Setting = Pick<DatabaseBackupSetting, "place" | "bucket" | "intervalMs" | "encryptionKeyFile"> & {
  readonly dataDir: string;
  readonly isTrial: boolean;
};

/** Finds out where this host's backups go and whether it has their keys, for its report to the other hosts. */
export class StoreReporter implements LocalBackupStore, Disposable {
  readonly #loop: Loop;
  readonly #listeners = new Set<() => void>();
  #setting: Setting;
  report: BackupStoreReport | null = null;

  constructor(deps: { readonly clock: Clock; readonly log: Log }, setting: Setting) {
    this.#setting = setting;
    this.#loop = new Loop(deps, () => this.#check(), {
      retryMs: CHECK_INTERVAL_MS,
      onError: (err) => deps.log.debug({ err }, "failed to check the backup directory"),
    });
  }

  start(): void {
    this.#loop.start();
  }

  configure(setting: Setting): void {
    this.#setting = setting;
    this.#loop.wake();
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  [Symbol.dispose](): void {
    this.#loop[Symbol.dispose]();
    this.#listeners.clear();
  }

  async #check(): Promise<number> {
    const { intervalMs, isTrial } = this.#setting;
    const [place, lacksKeys] = await Promise.all([placeOf(this.#setting), lacksKeyFiles(this.#setting)]);
    const report = {
      place,
      databaseIntervalH: intervalMs / HOUR_MS,
      ...(isTrial && { isTrial }),
      ...(lacksKeys && { lacksKeys }),
    };
    if (!isDeepStrictEqual(report, this.report)) {
      this.report = report;
      for (const listener of this.#listeners) listener();
    }
    return lacksKeys ? KEY_RETRY_MS : CHECK_INTERVAL_MS;
  }
}

async function lacksKeyFiles({ bucket, encryptionKeyFile }: Setting): Promise<boolean> {
  const reads = await Promise.allSettled([
    bucket && readS3Credentials(bucket.keyFile),
    encryptionKeyFile && readKeys(encryptionKeyFile),
  ]);
  return reads.some(({ status }) => status === "rejected");
}

async function placeOf({ bucket, place: path, dataDir }: Setting): Promise<BackupPlace> {
  if (bucket !== undefined) return "bucket";
  return (await new BackupDirectory({ path, dataDir }).isRemote()) ? "share" : "host";
}
