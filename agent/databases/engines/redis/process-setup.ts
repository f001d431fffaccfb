import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type {
  EngineDriver,
  HostedEngine,
  HostingDeps,
  HostingOptions,
} from "#agent/databases/engines/engine-hosting-interface.ts";
import { syncData } from "#agent/databases/engines/data-files.ts";
import { isolationOf } from "#agent/databases/engines/process-isolation.ts";
import { lastLinesOf, runEngine } from "#agent/databases/engines/run-sandboxed.ts";
import { isLoopback } from "#agent/databases/engines/address.ts";
import { redisFiles, removeUnfinishedFiles } from "./data-files.ts";
import { redisPrograms } from "./binary-names.ts";
import { logicalDatabasesOf } from "#shared/databases/engines/redis/start-options.ts";
import { withOwnAccess } from "./connection-credentials.ts";
import { queryRedisAs } from "./query-as.ts";
import { describeDump } from "./rdb-header.ts";
import { probeQuietSource } from "./source-final-position.ts";
import { probeSource, readSourceSettings } from "./source-probe.ts";
import { explainRdbFailure } from "#shared/databases/engines/redis/rdb-failures.ts";
import { firstProgram } from "#agent/host/programs/find-program.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";

const LOAD_FILE = fileURLToPath(new URL("./load.sh", import.meta.url));

export const REDIS: EngineDriver = {
  findProgram: () => firstProgram(ENGINES.redis.programs),
  parseRelease: (text) => {
    const [, version] = /\bv=(\S+)/.exec(text) ?? [];
    return version === undefined ? null : { version, product: text.startsWith("Redis") ? "redis" : "valkey" };
  },
  load: loadRedis,
  uuidOf: async () => null,
  host: hostRedis,
  verifyDump: async ({ directory: cwd, files: [file = ""], cfg = {}, signal }, fitsInMemory) => {
    const { checkDump, server, client } = await redisPrograms();
    await runEngine([checkDump, file], { cwd, signal }, explainFailure);
    const databases = String(logicalDatabasesOf(cfg));
    if (fitsInMemory)
      await runEngine(["sh", LOAD_FILE, server, client, file, databases], { cwd, signal }, explainFailure);
  },
  rewriteIdentity: async () => {},
  sqlDumps: null,
  imports: { describeDump, probeSource, probeQuietSource, readSourceSettings },
};

function explainFailure(output: string): string {
  // redis-check-rdb ends with statistics, after its error.
  return explainRdbFailure(output) ?? lastLinesOf(output.replaceAll(/^\[(?:additional )?info\].*/gm, ""));
}

/** Imports the driver lazily, because the Redis client takes 26 MB of memory. */
function loadRedis() {
  return import("./driver.ts");
}

async function hostRedis(
  { clock, supervisor, certificates }: HostingDeps,
  setting: EngineSetting,
  { uuid, directory, watcher, watchdogDirectory = join(directory, "watchdog"), ...hosting }: HostingOptions,
): Promise<HostedEngine> {
  const driver = await loadRedis();
  const { workDir, listen, command, managed, files = {} } = setting;
  const { address, port } = listen;
  const isOwn = managed && command === null;
  const { bind, reachable } = isOwn ? withLoopback(address) : { bind: [], reachable: address };
  const endpoint = { host: reachable, port };
  // The config is outside the data directory, so that Redis starts fenced even after losing its data.
  const file = join(directory, "redis.conf");
  const locate: typeof hosting.locate = async (path, purpose) =>
    path === file ? WorkloadPath.entry(file) : hosting.locate(path, purpose);
  const base = { workDir, locate };
  const statePath = join(directory, "redis.json");
  const localState = driver.redisStateFile(statePath);
  // Create redis.conf now, because it may be read before Redis starts. The start reports any failure.
  if (isOwn) await driver.prepareStart(file, workDir, localState).catch(() => {});
  const options = ["--port", String(port), "--bind", ...bind, "--dir", workDir];
  const program = command ?? ([(await redisPrograms()).server, file, ...options] as const);
  const data = () => redisFiles(base, program, isOwn);
  const tls =
    isOwn && certificates
      ? new driver.ClusterTls({ clock, certificates, localState }, { directory, port })
      : null;
  const prepare = async (): Promise<readonly string[]> => {
    // Until muster has run its own Redis in the directory, the files may be another's.
    if (isOwn && (await localState.read()).configured) await removeUnfinishedFiles(workDir).catch(() => {});
    const extraArgs = isOwn
      ? await driver.prepareStart(file, workDir, localState, await tls?.startOptions())
      : await driver.prepareCustomStart(base, program, localState);
    await data()
      .then(syncData)
      .catch(() => {});
    return extraArgs;
  };
  const isolation = isolationOf(setting, {
    directory,
    shared: isOwn ? [{ path: directory, names: ["redis.conf"] }] : [],
    hasSignalPipes: true,
    obstacle: () => driver.whyNotIsolable({ ...setting, locate }, program),
  });
  const launched = { command: program, workDir, prepare, ...isolation };
  // Redis advances its offset only while it has a backlog, which it drops after an hour without replicas.
  const defaults = {
    ...(managed && { appendonly: "yes", "repl-backlog-ttl": "0" }),
    // If this Redis uses TLS for clients, its peers do too, so replication needs TLS.
    ...(files.tls_ca_file !== undefined && { "tls-replication": "yes" }),
  };
  const watchdog = new driver.LeaseExpiry(
    { clock, supervisor },
    { ...endpoint, directory, watchdogDirectory, localState, workDir },
  );
  const loadAccess = async () => (watchdog.access = await driver.readAccess(files));
  // The watchdog may need the credentials before the first connection, which reports any invalid file.
  await loadAccess().catch(() => {});
  const ownership = managed
    ? new driver.ManagedOwnership({ ...endpoint, address, workDir, isDirect: isOwn })
    : driver.UNMANAGED_OWNERSHIP;
  const managesConfigFile = managed && driver.configFileOf(program, workDir) !== null;
  const connection = { ...endpoint, access: loadAccess, ownership, localState };
  const settings = { uuid, ...connection, defaults, managesConfigFile, ownsCommand: isOwn, locate };
  return {
    engine: new driver.RedisEngine({ clock, watchdog, tls }, settings),
    run: managed ? () => supervisor.run(launched, watcher) : null,
    data,
    clearUpstream: () => driver.clearUpstream(base, program, localState),
    startWatchdog: () => watchdog.start(),
    leaseRecipient: { engine: "redis", leaseFile: watchdog.leaseFile },
    queryAs: async (login) => {
      await ownership.checkSocket();
      await queryRedisAs(login, endpoint, withOwnAccess(await loadAccess(), await localState.read()));
    },
    sharding: null,
    completeUpgrade: null,
  };
}

/**
 * Returns the addresses that Redis binds and the one that the agent connects to. Loopback is included, because
 * `protected-mode` rejects other connections until a password is set.
 */
function withLoopback(address: string): { readonly bind: readonly string[]; readonly reachable: string } {
  if (address === "::") return { bind: [address], reachable: "::1" };
  if (address === "0.0.0.0") return { bind: [address], reachable: "127.0.0.1" };
  if (isLoopback(address)) return { bind: [address], reachable: address };
  return { bind: [address, "127.0.0.1"], reachable: "127.0.0.1" };
}
