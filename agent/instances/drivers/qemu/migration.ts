import { Type, type Static } from "typebox";

import { backendName, type VmDisk } from "#shared/instances/qemu-config.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { nbdClient, openRelay, type TcpAddress } from "./peer-connections.ts";
import type { QmpClient } from "./qmp-client.ts";
import { blockJobsOf, blockNodeNamesOf, progressOf } from "./block-queries.ts";

// QMP commands that migrate a guest between two QEMU processes. The target never resumes the guest on its own, and the
// source considers the migration complete only once the target confirms it.

const MIB = 1024 * 1024;
/** QEMU object ID of the migration's TLS key. */
const KEY = "migration-key";
/** Interval between polls of a VM migration's progress. State changes arrive immediately as QEMU events. */
const POLL_INTERVAL_MS = 200;
/** A migration fails if it transfers nothing for this long. */
const STALLED_MS_MAX = 10_000;
const UNLIMITED_BYTES_PER_S = 2 ** 40;

const Port = Type.Integer({ minimum: 1, maximum: 65_535 });
export const MigrationEndpoint = Type.Object({
  host: Type.String({ maxLength: 253 }),
  memory: Port,
  disks: Port,
});
export type MigrationEndpoint = Readonly<Static<typeof MigrationEndpoint>>;

const Status = Type.Object({ status: Type.String() });
const Migration = Type.Object({
  status: Type.Optional(Type.String()),
  "error-desc": Type.Optional(Type.String()),
  downtime: Type.Optional(Type.Number()),
  ram: Type.Optional(
    Type.Object({ transferred: Type.Number(), remaining: Type.Number(), total: Type.Number() }),
  ),
});

type TlsRole = "client" | "server";

interface MigrationChannel {
  readonly at: MigrationEndpoint;
  /** Directory of the TLS key, relative to QEMU's working directory. */
  readonly keyDirectory: string;
  /** Disks that must be copied because the two hosts do not share them. */
  readonly disks: readonly VmDisk[];
}

export interface MigrationOptions {
  /** Whether the guest keeps running during the migration. */
  readonly isLive: boolean;
  readonly downtimeMs: number;
  /** The migration's bandwidth limit in MiB/s, or 0 for none. */
  readonly bandwidth: number;
  /** Called repeatedly with the progress (`done`, from 0 to 1). Throws to cancel the migration. */
  readonly onProgress: (what: "disks" | "memory", done: number) => void;
}

export async function statusOf(monitor: QmpClient): Promise<string> {
  return (await monitor.query("query-status", Status)).status;
}

export async function beginReceiving(
  monitor: QmpClient,
  { at, keyDirectory, disks }: MigrationChannel,
): Promise<void> {
  await useKey(monitor, keyDirectory, "server", ["late-block-activate"]);
  if (disks.length > 0) {
    await monitor.execute("nbd-server-start", {
      addr: { type: "inet", data: { host: at.host, port: String(at.disks) } },
      "tls-creds": KEY,
    });
    // Use write-through, because the guest's flushes on the source do not reach the target.
    for (const name of disks.map(backendName))
      await monitor.execute("block-export-add", {
        type: "nbd",
        id: name,
        "node-name": name,
        writable: true,
        writethrough: true,
      });
  }
  await monitor.execute("migrate-incoming", { uri: uriOf(memoryAddressOf(at)) });
}

export async function waitForLoadedState(monitor: QmpClient): Promise<void> {
  const checkProgress = createStallDetector();
  await monitor.pollUntil(async () => {
    checkProgress(0);
    return (await statusOf(monitor)) === "inmigrate" ? null : true;
  }, POLL_INTERVAL_MS);
}

/** Resumes the guest and discards the migration key. Call only once the registry assigns the VM to this host. */
export async function resumeOnTarget(monitor: QmpClient): Promise<void> {
  await monitor.execute("cont");
  await monitor.tryExecute("nbd-server-stop");
  await monitor.tryExecute("object-del", { id: KEY });
}

/**
 * Resolves with the downtime so far, in milliseconds, once the target has all state and the guest is paused on both
 * hosts. On rejection the guest keeps running here or waits for `resumeOnSource`.
 */
export async function migrateOut(
  monitor: QmpClient,
  channel: MigrationChannel,
  options: MigrationOptions,
): Promise<number> {
  const bytesPerS = options.bandwidth * MIB;
  try {
    await useKey(monitor, channel.keyDirectory, "client", ["pause-before-switchover", "auto-converge"]);
    await monitor.execute("migrate-set-parameters", {
      "downtime-limit": options.downtimeMs,
      "max-bandwidth": bytesPerS || UNLIMITED_BYTES_PER_S,
    });
    for (const disk of channel.disks)
      await mirror(monitor, disk, channel.at, bytesPerS / channel.disks.length);
    await waitForBlockJobs(monitor, "ready", options.onProgress);
    // Lift the speed limit: from now on the migration's disk mirror jobs carry only the guest's own writes.
    for (const disk of channel.disks)
      await monitor.execute("block-job-set-speed", { device: mirrorOf(disk), speed: 0 });
    if (!options.isLive) await monitor.execute("stop");
    using relay = await openRelay(memoryAddressOf(channel.at));
    await monitor.execute("migrate", { uri: uriOf(relay) });
    // QEMU responds to no poll while it sends a paused guest's memory, which may be all of it.
    options.onProgress("memory", 0);
    await waitForMigrationStatus(monitor, "pre-switchover", options.onProgress);
    // Canceling a mirror job in the ready state leaves a complete copy.
    for (const disk of channel.disks) await monitor.execute("block-job-cancel", { device: mirrorOf(disk) });
    await waitForBlockJobs(monitor, "concluded", options.onProgress);
    await removeMirrors(monitor);
    await monitor.execute("migrate-continue", { state: "pre-switchover" });
    return (await waitForMigrationStatus(monitor, "completed", options.onProgress)).downtime ?? 0;
  } catch (error) {
    await cancelMigration(monitor).catch(() => undefined); // If canceling the migration fails, `resumeOnSource` retries it.
    throw error;
  }
}

/** Cancels the migration and resumes the guest. Call only once the registry records that the VM stays here. */
export async function resumeOnSource(monitor: QmpClient): Promise<void> {
  await cancelMigration(monitor);
  if ((await statusOf(monitor)) !== "running") await monitor.execute("cont");
}

async function cancelMigration(monitor: QmpClient): Promise<void> {
  await monitor.yank();
  await monitor.execute("migrate_cancel");
  const checkProgress = createStallDetector();
  await monitor.pollUntil(async () => {
    const { status = "none" } = await monitor.query("query-migrate", Migration);
    const jobs = (await blockJobsOf(monitor)).filter((job) => job.status !== "concluded");
    for (const { id } of jobs) await monitor.tryExecute("block-job-cancel", { device: id, force: true });
    checkProgress(0);
    return jobs.length === 0 && ["none", "completed", "failed", "cancelled"].includes(status) ? true : null;
  }, POLL_INTERVAL_MS);
  await removeMirrors(monitor);
  await monitor.tryExecute("object-del", { id: KEY });
}

/** Creates or replaces the TLS key object `id` from the key file in `dir`. */
export async function loadKey(monitor: QmpClient, id: string, dir: string, endpoint: TlsRole): Promise<void> {
  await monitor.tryExecute("object-del", { id });
  await monitor.execute("object-add", { "qom-type": "tls-creds-psk", id, endpoint, dir });
}

async function useKey(monitor: QmpClient, dir: string, role: TlsRole, features: string[]): Promise<void> {
  await loadKey(monitor, KEY, dir, role);
  await monitor.execute("migrate-set-parameters", { "tls-creds": KEY });
  const capabilities = ["events", "return-path", ...features].map((capability) => ({
    capability,
    state: true,
  }));
  await monitor.execute("migrate-set-capabilities", { capabilities });
}

/** Mirrors a disk to the migration target: a guest write is acknowledged only once both hosts have it. */
async function mirror(
  monitor: QmpClient,
  disk: VmDisk,
  at: MigrationEndpoint,
  bytesPerS: number,
): Promise<void> {
  const [name, target] = [backendName(disk), mirrorOf(disk)];
  await monitor.execute("blockdev-add", {
    ...nbdClient(monitor, { host: at.host, port: at.disks }, name, KEY),
    "node-name": target,
    discard: "unmap",
  });
  const options = {
    sync: "full",
    "copy-mode": "write-blocking",
    speed: Math.ceil(bytesPerS),
    "auto-dismiss": false,
  };
  await monitor.execute("blockdev-mirror", { "job-id": target, device: name, target, ...options });
}

async function removeMirrors(monitor: QmpClient): Promise<void> {
  for (const { id } of await blockJobsOf(monitor)) await monitor.execute("job-dismiss", { id });
  for (const name of await blockNodeNamesOf(monitor))
    if (name.startsWith(MIRROR)) await monitor.execute("blockdev-del", { "node-name": name });
}

function waitForBlockJobs(
  monitor: QmpClient,
  desired: "ready" | "concluded",
  onProgress: MigrationOptions["onProgress"],
): Promise<true> {
  const checkProgress = createStallDetector();
  return monitor.pollUntil(async () => {
    const jobs = await blockJobsOf(monitor);
    const failed = jobs.find(
      ({ error, status }) => error !== undefined || (status === "concluded" && desired !== status),
    );
    if (failed !== undefined)
      throw new Error(`a disk could not be copied: ${failed.error ?? "the transfer was interrupted"}`);
    if (jobs.every(({ status }) => status === desired)) return true;
    const { bytes, done } = progressOf(jobs);
    checkProgress(bytes);
    onProgress("disks", done);
    return null;
  }, POLL_INTERVAL_MS);
}

function waitForMigrationStatus(
  monitor: QmpClient,
  desired: string,
  onProgress: MigrationOptions["onProgress"],
): Promise<Static<typeof Migration>> {
  const checkProgress = createStallDetector();
  return monitor.pollUntil(async () => {
    const now = await monitor.query("query-migrate", Migration);
    const { status, ram } = now;
    if (status === desired) return now;
    if (status === "failed" || status === "cancelled")
      throw new Error(
        `the VM's memory could not be sent: ${now["error-desc"] ?? "the target host did not accept it"}`,
      );
    checkProgress(ram?.transferred ?? 0);
    onProgress("memory", ram === undefined ? 0 : 1 - ram.remaining / ram.total);
    return null;
  }, POLL_INTERVAL_MS);
}

/** Returns a function that takes the bytes sent so far and throws if they stop changing for too long. */
function createStallDetector(): (bytes: number) => void {
  let last = { bytes: -1, sinceMs: 0 };
  return (bytes) => {
    if (bytes !== last.bytes) last = { bytes, sinceMs: performance.now() };
    if (performance.now() - last.sinceMs > STALLED_MS_MAX)
      throw new Error(`no data has reached the target host for ${STALLED_MS_MAX / 1000} s`);
  };
}

const MIRROR = "mirror";
const mirrorOf = ({ slot }: VmDisk): string => `${MIRROR}${slot}`;
const memoryAddressOf = ({ host, memory }: MigrationEndpoint): TcpAddress => ({ host, port: memory });
const uriOf = ({ host, port }: TcpAddress): string => `tcp:${hostInUrl(host)}:${port}`;
