import { listStoredBackups } from "#agent/api/native/backup-lookup.ts";
import { surveyLeftovers } from "#agent/api/native/leftovers.ts";
import { DATABASE_BACKUPS } from "#agent/databases/backups/peer-transfer.ts";
import { INSTANCE_BACKUPS } from "#agent/instances/backups/backup-files.ts";
import { ImageRetention } from "#agent/instances/images/image-retention.ts";
import type { InstanceManager } from "#agent/instances/instance-manager.ts";
import { HostLeftovers } from "#agent/jobs/host-leftovers.ts";
import { openStore } from "#agent/lib/backup-store/open-store.ts";
import { ImageFileSizes } from "#agent/lib/image-file-sizes.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import type { LeftoverPaths } from "#agent/ports/leftovers.ts";
import { LeftoverMonitor } from "#agent/telemetry/issues/leftover-monitor.ts";
import type { ClusterComponents } from "./cluster.ts";
import type { WiringContext } from "./host.ts";

/** Starts what keeps old images and leftovers from piling up unnoticed. Only a leader acts by itself. */
export function startBoundingData(
  { settings, clock, stack, part }: WiringContext,
  { replica: registry, membership, mesh: transport, databaseBackups }: ClusterComponents,
  { instances, databases }: { readonly instances: InstanceManager; readonly databases: LeftoverPaths },
  imageFiles: ImageFiles,
) {
  const common = { registry, membership, transport, self: transport.self, clock, log: part("backup") };
  const leftovers = new HostLeftovers({
    ...common,
    directories: { former: databases, export: instances.exports },
    openStore(kind) {
      const { database, dataDir } = settings.config;
      const setting = { ...database.backups, dataDir };
      if (setting.refusal !== undefined) throw new Error(setting.refusal);
      return kind === "database"
        ? openStore(common, setting, DATABASE_BACKUPS)
        : openStore(common, setting, INSTANCE_BACKUPS);
    },
  });
  const instanceBackups = instances.backups.mesh;
  const queries = () => ({
    registry: registry.state,
    membership,
    agent: { peer: transport.self },
    databaseBackups,
  });
  const listBackups = () => listStoredBackups(queries(), instanceBackups);
  stack
    .use(new ImageRetention({ ...common, listBackups, fileSizes: new ImageFileSizes(imageFiles) }))
    .start();
  const survey = async () =>
    (await surveyLeftovers({ queries: queries(), leftovers, instanceBackups })).found.map(
      (one) => one.leftover,
    );
  const leftoverMonitor = stack.use(new LeftoverMonitor({ ...common, survey }));
  leftoverMonitor.start();
  return { leftovers, leftoverMonitor };
}
