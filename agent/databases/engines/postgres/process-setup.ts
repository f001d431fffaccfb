import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { joinAddress } from "#agent/databases/engines/address.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import type {
  EngineDriver,
  HostedEngine,
  HostingDeps,
  HostingOptions,
} from "#agent/databases/engines/engine-hosting-interface.ts";
import { isolationOf } from "#agent/databases/engines/process-isolation.ts";
import { SMALL_NODE } from "#agent/host/supervision/small-node.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import { storedTlsFiles } from "./cluster-tls.ts";
import { PostgresEngine } from "./driver.ts";
import { DATA_DIRECTORY, REWOUND_WAL_PREFIX } from "./guard/messages.ts";
import { findInstallations, parseVersion } from "./installations.ts";
import { LocalControl } from "./local-control.ts";
import { localSessions } from "./open-session.ts";
import { queryPostgresAs } from "./query-as.ts";
import { loadClientLibrary } from "./session.ts";
import { slowestQueries } from "./slowest-queries.ts";
import { updateExtensions } from "./update-extensions.ts";
import { exportDump } from "./transfer/export-dump.ts";
import { importDump } from "./transfer/import-dump.ts";
import { describeInstallations } from "./describe-installations.ts";
import { PostgresArchive } from "./archive/postgres-archive.ts";
import { exitCausesIn } from "#shared/databases/engines/postgres/server-log.ts";

export const GUARD_COMMAND = [
  ...SMALL_NODE,
  fileURLToPath(new URL("./guard/postgres-guard.ts", import.meta.url)),
] as const;

const REWOUND_REASON = "this WAL was not on the new primary; `pg_waldump` shows its records";

const noDump = (): Promise<never> =>
  Promise.reject(new Error("PostgreSQL is backed up to a continuous archive"));

export const POSTGRES: EngineDriver = {
  findProgram: async () => {
    const [installation] = await findInstallations();
    return installation === undefined
      ? null
      : { name: "postgres", path: `${installation.directory}/postgres` };
  },
  parseRelease: (text) => {
    const version = parseVersion(text);
    return version === null ? null : { version, product: "postgres" };
  },
  sqlDumps: { load: importDump, save: exportDump },
  slowestQueries: (clock, { workDir, listen: { port } }) =>
    slowestQueries(localSessions(clock, { workDir, port })),
  imports: null,
  installations: {
    describe: describeInstallations,
    versionOf: async (major) =>
      (await findInstallations()).find((one) => one.major === major)?.version ?? null,
  },
  exitCausesIn,
  load: loadClientLibrary,
  uuidOf: async () => null,
  host: hostPostgres,
  verifyDump: noDump,
  rewriteIdentity: noDump,
};

async function hostPostgres(
  { clock, supervisor, certificates }: HostingDeps,
  setting: EngineSetting,
  { uuid, directory, watcher, retain }: HostingOptions,
): Promise<HostedEngine> {
  const { workDir, listen } = setting;
  const root = new WorkloadPath(workDir);
  const retainRewoundWal = async (): Promise<void> => {
    for (const name of await root.list())
      if (name.startsWith(REWOUND_WAL_PREFIX)) await retain?.(root.below(name), REWOUND_REASON);
  };
  const tlsFiles = certificates && storedTlsFiles({ clock, certificates }, directory);
  const open = localSessions(clock, { workDir, port: listen.port });
  const control = new LocalControl(
    { clock, tlsFiles, retainRewoundWal, damageFile: join(directory, "damage.json") },
    { workDir, port: listen.port },
  );
  const isolation = isolationOf(setting, { directory, hasUserEntry: true });
  const data = async (): Promise<DataFiles> => {
    // Only the server's user can read its directory while it runs.
    const { state } = await control.guard({ type: "state" }).catch(() => ({ state: null }));
    return {
      directory: root,
      names: (await root.list()).filter((name) => name === DATA_DIRECTORY),
      spaceFactor: 1.25,
      ...(state !== null && { bytes: state.hasData ? Math.max(1, state.dataBytes + state.walBytes) : 0 }),
    };
  };
  return {
    engine: new PostgresEngine(
      { clock, control },
      { uuid, listen: joinAddress(listen.address, String(listen.port)) },
    ),
    run: () => supervisor.run({ command: GUARD_COMMAND, workDir, ...isolation }, watcher),
    data,
    // The server starts only once it has been configured.
    clearUpstream: async () => {},
    startWatchdog: () => {},
    leaseRecipient: { engine: "postgres", workDir },
    // The shutdown's own checkpoint then has little left to write.
    prepareSwitchover: () => control.checkpoint(),
    archive: new PostgresArchive({ clock, control }, { workDir, port: listen.port }),
    queryAs: (login, { usesTls }) =>
      queryPostgresAs(clock, login, { host: listen.address, port: listen.port, usesTls }),
    sharding: null,
    completeUpgrade: async ({ isReconfiguration, desired, appendLog }) => {
      const state = isReconfiguration ? undefined : desired();
      if (state !== undefined) await updateExtensions({ clock, open, appendLog }, state);
    },
  };
}
