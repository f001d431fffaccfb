import { existsSync } from "node:fs";
import { access, constants, readdir } from "node:fs/promises";
import { userInfo } from "node:os";
import { join } from "node:path";

import { isBelow } from "#agent/bootstrap/preflight/is-below.ts";
import type { SystemClock } from "#agent/clock/system-clock.ts";
import type { Config } from "#agent/config/decide.ts";
import { forgetLoginKeys } from "#agent/credentials/login-key-files.ts";
import { makeFolder } from "#agent/files/make-folder.ts";
import { foreignAmong } from "#agent/files/owner.ts";
import { HostInventory } from "#agent/inventory/collect.ts";
import { loadIdentity } from "#agent/mesh/identity.ts";
import type { WorkMetrics } from "#agent/metrics/work-metrics.ts";
import type { KeptLog, Log } from "#agent/ports/log.ts";
import { openStores } from "#agent/store/open.ts";
import type { BootstrapState } from "#shared/bootstrap/machine.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

// In the data folder, which only the agent's user may read:
// - store/, store.journal: the registry, its log, and who this host is. store.canary and store.proof test the disk.
// - peer-key.json: the host's key. login-keys/: what logins of databases are encrypted with. api-certificate.pem, api-cross-certificate.pem, api-key.pem.
// - hardware.json: processor and hypervisor, read once after each boot.
// - engines/: what the agent remembers of each database. balancers/: each HAProxy's output and `admin` socket. persist/backups/.

/** What every part is built with. Whatever is put on the stack is closed in reverse order. */
export interface Base {
  readonly config: Config;
  readonly clock: SystemClock;
  readonly stack: AsyncDisposableStack;
  /** The log of one part of the agent. */
  readonly part: (name: string) => Log;
  /** Null: nothing of the log is kept. */
  readonly keptLog: KeptLog | null;
  readonly work: WorkMetrics;
}

/** This host by itself: its folders, what it stores, who it is, what it has. */
export async function openHost({ config, clock, stack, part }: Base) {
  await ensureFolder(config.dataDir, 0o700);
  await demandOwn(config.dataDir);
  for (const path of [config.paths.persistent, config.paths.ephemeral, config.paths.bigstore]) {
    if (path === null) continue;
    if (isBelow(config.dataDir, path)) await ensureFolder(path, 0o750);
    else if (!existsSync(path)) part("agent").warn({ path }, MISSING_STORAGE);
    else await access(path, constants.W_OK).catch(() => part("agent").warn({ path }, CLOSED_STORAGE));
  }
  const stores = stack.use(await openStores(join(config.dataDir, "store"), { log: part("store") }));
  const inventory = new HostInventory(
    { log: part("inventory"), clock },
    { paths: config.paths, keepIn: join(config.dataDir, "hardware.json") },
  );
  await inventory.start();
  stack.defer(() => inventory.close());
  const owner = await stores.identity.peer();
  const state = await stores.bootstrap.load();
  const retired = retiredPeer(state);
  const key = await loadIdentity(config.dataDir, { owner, retired });
  if (owner !== key.peerId) {
    // Before that is noted: killed in between, the agent does it at its next start.
    if (state.name === "idle" && state.clusterGoesOn === true)
      await forgetLoginKeys(loginKeysIn(config), { log: part("credentials") });
    await stores.identity.savePeer(key.peerId, retired);
  }
  return { stores, inventory, key, ...(await stores.identity.host()) };
}

export type Host = Awaited<ReturnType<typeof openHost>>;

/** The peer id that this host may never use again; null when there is none. */
export function retiredPeer(state: BootstrapState): MemberId | null {
  return state.name === "idle" ? (state.retired ?? null) : null;
}

export function loginKeysIn({ dataDir }: Config): string {
  return join(dataDir, "login-keys");
}

/** Made here, it would hide that its disk is not mounted. */
const MISSING_STORAGE = "a storage folder is missing; mount its disk, or make the folder";

const CLOSED_STORAGE =
  "a storage folder cannot be written; muster config check tells what the service has to be allowed";

/** What lies there and is somebody else's would fail later, in words that name no owner. */
async function demandOwn(dataDir: string): Promise<void> {
  // By name, for other things may lie there, such as `lost+found`.
  const own = ["", "store", "store.journal", "peer-key.json", "api-key.pem", "persist", "persist/backups"];
  const stored = await readdir(join(dataDir, "store")).catch(() => []);
  const foreign = await foreignAmong([
    ...own.map((name) => join(dataDir, name)),
    ...stored.map((name) => join(dataDir, "store", name)),
  ]);
  if (foreign === null) return;
  const { username } = userInfo();
  const cause = `${foreign}, and this agent runs as ${username}; give it back: chown -R ${username} ${dataDir}`;
  throw new AppError("path_error", { path: dataDir, cause });
}

async function ensureFolder(path: string, mode: number): Promise<void> {
  try {
    await makeFolder(path, mode);
  } catch (error) {
    throw new AppError("path_error", { path, cause: error instanceof Error ? error.message : String(error) });
  }
}
