import { isDeepStrictEqual } from "node:util";

import { Loop } from "#agent/lib/clock/loop.ts";
import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import type { LocalBackupStore } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { DatabaseBackupSetting } from "#agent/ports/database-backups.ts";
import type { Log } from "#agent/ports/log.ts";
import type { BackupPlace, BackupStoreReport } from "#shared/model/backup-places.ts";

/** A share can be mounted or unmounted at any time. */
const CHECK_INTERVAL_MS = 60_000;
const HOUR_MS = 3_600_000;

type Setting = Pick<DatabaseBackupSetting, "place" | "bucket" | "intervalMs"> & {
  readonly dataDir: string;
  readonly isTrial: boolean;
};

/** Finds out where this host's backups go, for its report to the other hosts. */
export class StoreReporter implements LocalBackupStore, Disposable {
  readonly #loop: Loop;
  readonly #listeners = new Set<() => void>();
  #setting: Setting;
  report: BackupStoreReport | null = null;

  constructor(deps: { readonly clock: Clock; readonly log: Log }, setting: Setting) {
    this.#setting = setting;
    this.#loop = new Loop(deps, () => this.#check(), {
      everyMs: CHECK_INTERVAL_MS,
      onError: (err) => deps.log.debug({ err }, "failed to check the backup directory"),
    });
  }

  start(): void {
    this.#loop.start().wake();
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

  async #check(): Promise<void> {
    const { intervalMs, isTrial } = this.#setting;
    const place = await placeOf(this.#setting);
    const report = { place, databaseIntervalH: intervalMs / HOUR_MS, ...(isTrial && { isTrial }) };
    if (isDeepStrictEqual(report, this.report)) return;
    this.report = report;
    for (const listener of this.#listeners) listener();
  }
}

async function placeOf({ bucket, place: path, dataDir }: Setting): Promise<BackupPlace> {
  if (bucket !== undefined) return "bucket";
  return (await new BackupDirectory({ path, dataDir }).isRemote()) ? "share" : "host";
}
