import { existsSync } from "node:fs";
import { access, constants, readdir } from "node:fs/promises";
import { userInfo } from "node:os";
import { join } from "node:path";

import { isSubpath } from "#agent/cluster/bootstrap/preflight/is-subpath.ts";
import type { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { Config } from "#agent/config/config.ts";
import { deleteLoginKeys } from "#agent/credentials/database-login-key-files.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { findOwnershipProblem } from "#agent/lib/files/ownership-check.ts";
import { HostInventory } from "#agent/host/inventory/facts-collector.ts";
import { loadIdentity } from "#agent/cluster/mesh/peer-key.ts";
import type { TimingMetrics } from "#agent/telemetry/metrics/timing-metrics.ts";
import type { RecentLog, Log } from "#agent/ports/log.ts";
import { openStores } from "#agent/cluster/store/open-stores.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { pathError } from "#agent/lib/path-error.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { LiveSettings } from "#agent/config/live-settings.ts";

// Layout of the data directory, which only the agent's user may read:
// - store/, store.journal: the registry, its log and the host's identity.
// - store.canary, store.proof: disk checks.
// - peer-key.json: the host's key. login-keys/: encryption keys for database logins.
// - api-certificate.pem, api-cross-certificate.pem, api-key.pem.
// - cluster-settings.json: a copy of the registry's settings for this host.
// - network.json: the containers' addresses, and the last plan of the workloads' network.
// - hardware.json: processor and hypervisor, read once per boot.
// - engines/: each database's local state.
// - kept-output/: the output of instances that this host no longer runs.
// - balancers/host/: HAProxy's configuration, certificates, output and sockets.
// - persist/backups/.

/** Dependencies shared by all components. Resources on `stack` are disposed in reverse order. */
export interface WiringContext {
  /** The configuration at the start. Settings that change at runtime must be taken from `settings`. */
  readonly config: Config;
  readonly settings: LiveSettings;
  readonly clock: SystemClock;
  readonly stack: AsyncDisposableStack;
  /** Returns the logger for a named component. */
  readonly part: (name: string) => Log;
  /** This agent's recent log lines, or null if they are not retained in memory. */
  readonly logBuffer: RecentLog | null;
  readonly timings: TimingMetrics;
}

/** Opens the host's local resources: directories, stores, identity and inventory. */
export async function openHost({ config, clock, stack, part }: WiringContext) {
  await ensureDirectory(config.dataDir, 0o700);
  await requireOwnership(config.dataDir);
  for (const path of [config.paths.persistent, config.paths.ephemeral, config.paths.bigstore]) {
    if (path === null) continue;
    if (isSubpath(config.dataDir, path)) await ensureDirectory(path, 0o750);
    else if (!existsSync(path)) part("agent").warn({ path }, MISSING_STORAGE);
    else await access(path, constants.W_OK).catch(() => part("agent").warn({ path }, UNWRITABLE_STORAGE));
  }
  const stores = stack.use(await openStores(join(config.dataDir, "store"), { log: part("store") }));
  const inventory = new HostInventory(
    { log: part("inventory"), clock },
    { paths: config.paths, cacheFile: join(config.dataDir, "hardware.json") },
  );
  await inventory.start();
  stack.defer(() => inventory.close());
  const owner = await stores.identity.peer();
  const state = await stores.bootstrap.load();
  const retired = retiredPeer(state);
  const key = await loadIdentity(config.dataDir, { owner, retired });
  if (owner !== key.peerId) {
    // Delete the login encryption keys before saving the new peer id, so a crash in between repeats the deletion.
    if (state.name === "idle" && state.clusterGoesOn === true)
      await deleteLoginKeys(loginKeysIn(config), { log: part("credentials") });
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

/** The agent does not create a missing storage directory, since that would hide an unmounted disk. */
const MISSING_STORAGE = "a storage directory is missing; mount its disk or create the directory";

const UNWRITABLE_STORAGE =
  "a storage directory is not writable; `muster config check` lists the permissions that the service needs";

/** Fails early if another user owns the agent's files. Later errors would not mention the owner. */
async function requireOwnership(dataDir: string): Promise<void> {
  // Check the owner of known files only, since the data directory may hold others such as `lost+found`.
  const own = ["", "store", "store.journal", "peer-key.json", "api-key.pem", "persist", "persist/backups"];
  const stored = await readdir(join(dataDir, "store")).catch(() => []);
  const foreign = await findOwnershipProblem([
    ...own.map((name) => join(dataDir, name)),
    ...stored.map((name) => join(dataDir, "store", name)),
  ]);
  if (foreign === null) return;
  const { username } = userInfo();
  const cause = `${foreign}, but this agent runs as ${username}; run \`chown -R ${username} ${dataDir}\``;
  throw new AppError("path_error", { path: dataDir, cause });
}

async function ensureDirectory(path: string, mode: number): Promise<void> {
  try {
    await makeDirectory(path, mode);
  } catch (error) {
    throw pathError(path, error);
  }
}
