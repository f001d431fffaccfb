import { totalmem } from "node:os";
import { join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { runEngine } from "#agent/databases/engines/run-sandboxed.ts";
import type {
  EngineDriver,
  HostedEngine,
  HostingDeps,
  HostingOptions,
} from "#agent/databases/engines/engine-hosting-interface.ts";
import { syncData } from "#agent/databases/engines/data-files.ts";
import { isolationOf } from "#agent/databases/engines/process-isolation.ts";
import { AdminConsole } from "./admin-console.ts";
import { queryTarantoolAs } from "./query-as.ts";
import { consoleChannel } from "./control-channel.ts";
import { tarantoolFiles } from "./data-files.ts";
import { INIT_FILE, TarantoolEngine } from "./driver.ts";
import { rewriteIdentity } from "./rewrite-data-uuids.ts";
import { ConsoleOwnership } from "./console-ownership.ts";
import { uuidOfTarantool } from "./instance-uuid.ts";
import { luaPath } from "./lua-modules.ts";
import { isIntact, repairWal } from "./wal-repair.ts";
import { firstProgram } from "#agent/host/programs/find-program.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";

export const TARANTOOL: EngineDriver = {
  findProgram: () => firstProgram(ENGINES.tarantool.programs),
  parseRelease: (text) => {
    const [, version] = /^Tarantool (\S+)/.exec(text) ?? [];
    return version === undefined ? null : { version, product: "tarantool" };
  },
  sqlDumps: null,
  imports: null,
  load: async () => {},
  uuidOf: uuidOfTarantool,
  host: hostTarantool,
  verifyDump: async ({ directory: cwd, files, memoryBytes, signal }, fitsInMemory) => {
    const snapshots = files.filter((name) => name.endsWith(".snap"));
    // Verify checksums here: `xlog.pairs` skips damaged blocks, and startup does not read vinyl's run files.
    const runFiles = files.filter((name) => /\.(?:run|index)$/.test(name));
    for (const name of fitsInMemory ? runFiles : [...snapshots, ...runFiles])
      if (!(await isIntact(new WorkloadPath(cwd).below(name), signal)))
        throw new Error(`the backup cannot be opened: ${name} is damaged`);
    const args = fitsInMemory
      ? [luaPath("count-records"), String(memoryBytes)]
      : [luaPath("decode-snapshots"), ...snapshots];
    await runEngine(["tarantool", ...args], { cwd, signal });
  },
  rewriteIdentity: ({ directory: cwd, memoryBytes, signal }, to) =>
    rewriteIdentity(cwd, { ...to, memoryBytes }, (command) => runEngine(command, { cwd, signal })),
};

const SELF_CONFIGURED_REASON =
  "the Tarantool application calls box.cfg itself and would not start with restored data; remove that call so that muster configures Tarantool";

async function hostTarantool(
  { clock, supervisor }: HostingDeps,
  setting: EngineSetting,
  { uuid, directory, locate, watcher }: HostingOptions,
): Promise<HostedEngine> {
  const { workDir, listen, command, managed } = setting;
  // If repairing the WAL fails, Tarantool reports why it cannot start.
  const prepare = async (): Promise<readonly string[]> => {
    await repairWal(workDir).catch(() => {});
    await syncData(await tarantoolFiles(workDir)).catch(() => {});
    return [];
  };
  const adminSocket = join(workDir, "admin.sock");
  const isolation = isolationOf(setting, { directory });
  const program = { command: command ?? (["tarantool", INIT_FILE] as const), prepare, ...isolation };
  const run = (): void => supervisor.run({ ...program, workDir }, watcher);
  const console = new ConsoleOwnership(workDir);
  const channel = consoleChannel(clock, {
    ...(managed && command === null && { checkOwnership: () => console.check() }),
    adminSocket,
    locate,
  });
  const address = `${hostInUrl(listen.address)}:${listen.port}`;
  const engine = new TarantoolEngine(channel, {
    uuid,
    listen: address,
    hostMemoryBytes: totalmem(),
    isSupervised: managed,
  });
  return {
    engine,
    run: managed ? run : null,
    data: async () => ({
      ...(await tarantoolFiles(workDir)),
      ...(engine.isSelfConfigured && { whyNotReplaceable: SELF_CONFIGURED_REASON }),
    }),
    clearUpstream: async () => {},
    startWatchdog: () => {},
    leaseRecipient: { engine: "tarantool", workDir },
    queryAs: async (login) => {
      if (managed && command === null) await console.check();
      await queryTarantoolAs(login, address, new AdminConsole(clock, adminSocket, locate));
    },
    sharding: engine,
    completeUpgrade: () => engine.completeUpgrade(),
  };
}
