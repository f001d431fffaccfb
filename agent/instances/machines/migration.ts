import { Type, type Static } from "typebox";

import { backendName, type MachineDisk } from "#shared/instances/machine.ts";
import type { Monitor } from "./monitor.ts";

// QMP commands that migrate a guest between two QEMU processes. The target never resumes the guest on its own, and the
// source considers the migration complete only once the target confirms it.

const MIB = 1024 * 1024;
/** QEMU object ID of the migration's TLS key. `KEY_USER` is the user name in the key file. */
const KEY = "migration-key";
export const KEY_USER = "qemu";
/** Interval between progress polls. State changes arrive immediately as events. */
const LOOK_EVERY_MS = 200;
/** A migration fails if it transfers nothing for this long. */
const STALLED_MS_MAX = 10_000;
/** Bandwidth used when no limit is configured. */
const FASTEST = 2 ** 40;

const Port = Type.Integer({ minimum: 1, maximum: 65_535 });
/** The address and ports on which a migration target listens. */
export const Reception = Type.Object({ host: Type.String({ maxLength: 253 }), memory: Port, disks: Port });
export type Reception = Readonly<Static<typeof Reception>>;

const Status = Type.Object({ status: Type.String() });
const Migration = Type.Object({
  status: Type.Optional(Type.String()),
  "error-desc": Type.Optional(Type.String()),
  downtime: Type.Optional(Type.Number()),
  ram: Type.Optional(
    Type.Object({ transferred: Type.Number(), remaining: Type.Number(), total: Type.Number() }),
  ),
});
const Jobs = Type.Array(
  Type.Object({
    id: Type.String(),
    status: Type.String(),
    "current-progress": Type.Number(),
    "total-progress": Type.Number(),
    error: Type.Optional(Type.String()),
  }),
);
const Nodes = Type.Array(Type.Object({ "node-name": Type.String() }));

interface Way {
  readonly at: Reception;
  /** Directory of the TLS key, relative to QEMU's working directory. */
  readonly keyFolder: string;
  /** Disks that must be copied because the two hosts do not share them. */
  readonly disks: readonly MachineDisk[];
}

export interface Sending {
  /** Whether the guest keeps running during the migration. */
  readonly isLive: boolean;
  readonly downtimeMs: number;
  /** Bandwidth limit in MiB/s, or 0 for none. */
  readonly bandwidth: number;
  /** Called repeatedly with the progress (`done`, from 0 to 1). Throws to cancel the migration. */
  readonly watch: (what: "disks" | "memory", done: number) => void;
}

export async function statusOf(monitor: Monitor): Promise<string> {
  return (await monitor.ask("query-status", Status)).status;
}

export async function beginReceiving(monitor: Monitor, { at, keyFolder, disks }: Way): Promise<void> {
  await useKey(monitor, keyFolder, "server", ["late-block-activate"]);
  if (disks.length > 0) {
    await monitor.tell("nbd-server-start", {
      addr: { type: "inet", data: addressOf(at, at.disks) },
      "tls-creds": KEY,
    });
    // Use write-through, because the guest's flushes on the source do not reach the target.
    for (const name of disks.map(backendName))
      await monitor.tell("block-export-add", {
        type: "nbd",
        id: name,
        "node-name": name,
        writable: true,
        writethrough: true,
      });
  }
  await monitor.tell("migrate-incoming", { uri: uriOf(at) });
}

/** Resolves once the target QEMU has loaded the incoming VM state. */
export async function untilLoaded(monitor: Monitor): Promise<void> {
  const stalls = stallWatch();
  await monitor.until(async () => {
    stalls(0);
    return (await statusOf(monitor)) === "inmigrate" ? null : true;
  }, LOOK_EVERY_MS);
}

/** Resumes the guest and discards the migration key. Call only once the registry assigns the VM to this host. */
export async function takeOver(monitor: Monitor): Promise<void> {
  await monitor.tell("cont");
  await monitor.tellAnyway("nbd-server-stop");
  await monitor.tellAnyway("object-del", { id: KEY });
}

/**
 * Resolves with the downtime so far, in milliseconds, once the target has all state and the guest is paused on both
 * hosts. On rejection the guest keeps running here or waits for `resumeOnSource`.
 */
export async function send(monitor: Monitor, way: Way, how: Sending): Promise<number> {
  const bytesPerS = how.bandwidth * MIB;
  try {
    await useKey(monitor, way.keyFolder, "client", ["pause-before-switchover", "auto-converge"]);
    await monitor.tell("migrate-set-parameters", {
      "downtime-limit": how.downtimeMs,
      "max-bandwidth": bytesPerS || FASTEST,
    });
    for (const disk of way.disks) await mirror(monitor, disk, way.at, bytesPerS / way.disks.length);
    await untilJobs(monitor, "ready", how.watch);
    // Lift the speed limit: from now on the mirrors carry only the guest's own writes.
    for (const disk of way.disks)
      await monitor.tell("block-job-set-speed", { device: mirrorOf(disk), speed: 0 });
    if (!how.isLive) await monitor.tell("stop");
    await monitor.tell("migrate", { uri: uriOf(way.at) });
    await untilMigration(monitor, "pre-switchover", how.watch);
    // Canceling a mirror job in the ready state leaves a complete copy.
    for (const disk of way.disks) await monitor.tell("block-job-cancel", { device: mirrorOf(disk) });
    await untilJobs(monitor, "concluded", how.watch);
    await removeMirrors(monitor);
    await monitor.tell("migrate-continue", { state: "pre-switchover" });
    return (await untilMigration(monitor, "completed", how.watch)).downtime ?? 0;
  } catch (error) {
    await breakOff(monitor).catch(() => undefined); // `resumeOnSource` retries the cancellation.
    throw error;
  }
}

/** Cancels the migration and resumes the guest. Call only once the registry records that the VM stays here. */
export async function takeBack(monitor: Monitor): Promise<void> {
  await breakOff(monitor);
  if ((await statusOf(monitor)) !== "running") await monitor.tell("cont");
}

async function breakOff(monitor: Monitor): Promise<void> {
  await monitor.yank();
  await monitor.tell("migrate_cancel");
  const stalls = stallWatch();
  await monitor.until(async () => {
    const { status = "none" } = await monitor.ask("query-migrate", Migration);
    const jobs = (await monitor.ask("query-jobs", Jobs)).filter((job) => job.status !== "concluded");
    for (const { id } of jobs) await monitor.tellAnyway("block-job-cancel", { device: id, force: true });
    stalls(0);
    return jobs.length === 0 && ["none", "completed", "failed", "cancelled"].includes(status) ? true : null;
  }, LOOK_EVERY_MS);
  await removeMirrors(monitor);
  await monitor.tellAnyway("object-del", { id: KEY });
}

async function useKey(
  monitor: Monitor,
  dir: string,
  endpoint: "client" | "server",
  more: readonly string[],
): Promise<void> {
  await monitor.tellAnyway("object-del", { id: KEY });
  await monitor.tell("object-add", { "qom-type": "tls-creds-psk", id: KEY, endpoint, dir });
  await monitor.tell("migrate-set-parameters", { "tls-creds": KEY });
  const capabilities = ["events", "return-path", ...more].map((capability) => ({ capability, state: true }));
  await monitor.tell("migrate-set-capabilities", { capabilities });
}

/** Mirrors a disk synchronously: a guest write is acknowledged once both hosts have it. */
async function mirror(monitor: Monitor, disk: MachineDisk, at: Reception, bytesPerS: number): Promise<void> {
  const [name, target] = [backendName(disk), mirrorOf(disk)];
  const server = { type: "inet", ...addressOf(at, at.disks) };
  await monitor.tell("blockdev-add", {
    driver: "nbd",
    "node-name": target,
    server,
    export: name,
    "tls-creds": KEY,
    discard: "unmap",
  });
  const how = {
    sync: "full",
    "copy-mode": "write-blocking",
    speed: Math.ceil(bytesPerS),
    "auto-dismiss": false,
  };
  await monitor.tell("blockdev-mirror", { "job-id": target, device: name, target, ...how });
}

async function removeMirrors(monitor: Monitor): Promise<void> {
  for (const { id } of await monitor.ask("query-jobs", Jobs)) await monitor.tell("job-dismiss", { id });
  for (const { "node-name": name } of await monitor.ask("query-named-block-nodes", Nodes, { flat: true }))
    if (name.startsWith(MIRROR)) await monitor.tell("blockdev-del", { "node-name": name });
}

function untilJobs(monitor: Monitor, wanted: "ready" | "concluded", watch: Sending["watch"]): Promise<true> {
  const stalls = stallWatch();
  return monitor.until(async () => {
    const jobs = await monitor.ask("query-jobs", Jobs);
    const failed = jobs.find(
      ({ error, status }) => error !== undefined || (status === "concluded" && wanted !== status),
    );
    if (failed !== undefined)
      throw new Error(`a disk could not be copied: ${failed.error ?? "that was broken off"}`);
    if (jobs.every(({ status }) => status === wanted)) return true;
    const sum = (of: "current-progress" | "total-progress"): number =>
      jobs.reduce((all, job) => all + job[of], 0);
    stalls(sum("current-progress"));
    watch("disks", sum("current-progress") / Math.max(1, sum("total-progress")));
    return null;
  }, LOOK_EVERY_MS);
}

function untilMigration(
  monitor: Monitor,
  wanted: string,
  watch: Sending["watch"],
): Promise<Static<typeof Migration>> {
  const stalls = stallWatch();
  return monitor.until(async () => {
    const now = await monitor.ask("query-migrate", Migration);
    const { status, ram } = now;
    if (status === wanted) return now;
    if (status === "failed" || status === "cancelled")
      throw new Error(
        `its memory could not be sent: ${now["error-desc"] ?? "the other side did not take it"}`,
      );
    stalls(ram?.transferred ?? 0);
    watch("memory", ram === undefined ? 0 : 1 - ram.remaining / ram.total);
    return null;
  }, LOOK_EVERY_MS);
}

/** Returns a function that takes the bytes sent so far and throws if they stop changing for too long. */
function stallWatch(): (bytes: number) => void {
  let last = { bytes: -1, sinceMs: 0 };
  return (bytes) => {
    if (bytes !== last.bytes) last = { bytes, sinceMs: performance.now() };
    if (performance.now() - last.sinceMs > STALLED_MS_MAX)
      throw new Error(`nothing has reached the other host for ${STALLED_MS_MAX / 1000} s`);
  };
}

const MIRROR = "mirror";
const mirrorOf = ({ slot }: MachineDisk): string => `${MIRROR}${slot}`;
const addressOf = ({ host }: Reception, port: number) => ({ host, port: String(port) });
const uriOf = ({ host, memory }: Reception): string =>
  `tcp:${host.includes(":") ? `[${host}]` : host}:${memory}`;
