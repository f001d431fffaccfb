import { join } from "node:path";

import { localRegistryBackups } from "#agent/cluster/backup/schedule.ts";
import { StoreBackups, type StoreBackupSetting } from "#agent/cluster/backup/store-backups.ts";
import { StoreIncarnations } from "#agent/cluster/backup/store-incarnations.ts";
import { DATABASE_BACKUPS } from "#agent/databases/backups/peer-transfer.ts";
import { INSTANCE_BACKUPS } from "#agent/instances/backups/backup-files.ts";
import type { Config } from "#agent/config/config.ts";
import { BackupScheduler } from "#agent/lib/backup-store/scheduler.ts";
import type { ApiComponents } from "./api.ts";
import type { ClusterComponents } from "./cluster.ts";
import type { WiringContext } from "./host.ts";
import { StoreReporter } from "#agent/lib/backup-store/store-reporter.ts";

/** Opens the registry's and the images' part of the backup store, without copying anything yet. */
export function openStoreBackups(
  { settings, clock, part }: WiringContext,
  { replica: registry, cluster, mesh, loginKeyBackup: loginKeys }: ClusterComponents,
  imageFile: (checksum: string, signal: AbortSignal) => Promise<string>,
): StoreBackups {
  const deps = { registry, identity: () => cluster.identity, self: mesh.self, loginKeys, imageFile, clock };
  const backups = new StoreBackups({ ...deps, log: part("backup") }, storeSettingOf(settings.config));
  settings.watch(storeSettingOf, (setting) => backups.configure(setting));
  return backups;
}

export function openStoreIncarnations(
  { settings, clock }: WiringContext,
  { replica: registry }: ClusterComponents,
): StoreIncarnations {
  const kinds = { databases: DATABASE_BACKUPS, instances: INSTANCE_BACKUPS };
  return new StoreIncarnations({ registry, clock, kinds }, () => storeSettingOf(settings.config));
}

export function startRegistryBackups(
  { settings, clock, stack, part }: WiringContext,
  { replica: registry, cluster, deps: { random } }: ClusterComponents,
  { bootstrap, backups }: ApiComponents,
  storeBackups: StoreBackups,
): void {
  const identity = () => (bootstrap.state.name === "completed" ? cluster.identity : null);
  const deps = { backups, registry, identity, clock, random, log: part("backup") };
  const plan = localRegistryBackups(
    deps,
    settings.options(({ backup }) => backup),
  );
  stack.use(new BackupScheduler(deps, plan)).start();
  stack.use(storeBackups).start();
}

export function startStoreReporter({ settings, clock, stack, part }: WiringContext): StoreReporter {
  const settingOf = ({ dataDir, database, instances }: Config) => ({
    ...database.backups,
    dataDir,
    isTrial: instances.isTrial,
  });
  const reporter = stack.use(new StoreReporter({ clock, log: part("backup") }, settingOf(settings.config)));
  settings.watch(settingOf, (setting) => reporter.configure(setting));
  reporter.start();
  return reporter;
}

function storeSettingOf({ dataDir, paths, database, backup }: Config): StoreBackupSetting {
  const isDefaultPlace = database.backups.place === join(paths.persistent, "databases");
  return { ...database.backups, dataDir, isDefaultPlace, intervalMs: backup.intervalMs };
}
