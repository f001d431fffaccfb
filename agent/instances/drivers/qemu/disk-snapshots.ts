import { setTimeout as sleep } from "node:timers/promises";

import { Type } from "typebox";

import type { InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import { backendName, GUEST_AGENT_CHANNEL, type VmDisk } from "#shared/instances/qemu-config.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { GuestState } from "#shared/model/instance-backups.ts";
import { GuestAgent, GuestAgentRefusal } from "./guest-agent.ts";
import { blockJobsOf, blockNodeNamesOf, progressOf } from "./block-queries.ts";
import type { QmpClient } from "./qmp-client.ts";
import type { VmStore } from "./vm-store.ts";
import { raceAbort } from "#agent/lib/timeouts.ts";
import { SnapshotInterrupted } from "#agent/instances/drivers/snapshot-interrupted.ts";

// QEMU's backup jobs copy all disks as they were at one instant: a block that the guest overwrites is copied first.

const PREFIX = "snapshot";
/** An empty block node that exists from before a freeze until the thaw is confirmed. It outlives the agent, but not the guest. */
const FROZEN_MARKER = "maybe-frozen";
const POLL_INTERVAL_MS = 200;
/** Each request of a backup job buffers 1 MiB, which counts against the VM's memory limit. QEMU's default is 64 per disk. */
const REQUESTS_MAX = 16;
const PING_MS_MAX = 5000;
/** A freeze runs the guest's hooks and flushes its caches. */
const FREEZE_MS_MAX = 60_000;
const THAW_MS_MAX = 20_000;
/** A thaw that is repeated until it succeeds must not hold up the VM's other operations. */
const LATE_THAW_MS_MAX = 1000;
const CANCEL_MS_MAX = 30_000;

const Channels = Type.Array(Type.Object({ label: Type.String(), "frontend-open": Type.Boolean() }));

const nameOf = ({ slot }: VmDisk): string => `${PREFIX}${slot}`;

export interface SnapshotOptions {
  readonly signal: AbortSignal;
  readonly appendLog: (line: string) => void;
  /** Logs a line that the snapshot's result repeats. */
  readonly addNote: (line: string) => void;
  /** Called repeatedly with the progress from 0 to 1. */
  readonly onProgress: (done: number) => void;
}

/** Copies the disks of running VMs to raw files. */
export class DiskSnapshots {
  readonly #vms: VmStore;
  readonly #active = new Map<string, { readonly stop: AbortController; readonly ended: Promise<void> }>();
  /** VMs that are known to have no remains of a snapshot. */
  readonly #clean = new Set<string>();

  constructor(vms: VmStore) {
    this.#vms = vms;
  }

  /** Copies each disk to its target, an empty file of the disk's size. Calls for one VM must not overlap. */
  async take(uuid: string, targets: InstancePaths["disks"], options: SnapshotOptions): Promise<GuestState> {
    const stop = new AbortController();
    const signal = AbortSignal.any([stop.signal, options.signal]);
    const ended = Promise.withResolvers<void>();
    this.#active.set(uuid, { stop, ended: ended.promise });
    try {
      return await this.#copy(uuid, targets, { ...options, signal });
    } finally {
      await this.#cleanUp(uuid).catch(() => undefined); // `recover` tries again.
      this.#active.delete(uuid);
      ended.resolve();
    }
  }

  /** Ends a VM's snapshot, whose block jobs would conflict with a migration or a change of devices. */
  async interrupt(uuid: string, reason: string): Promise<void> {
    const active = this.#active.get(uuid);
    active?.stop.abort(new SnapshotInterrupted(reason));
    await active?.ended;
    await this.recover(uuid);
  }

  /** Thaws the guest and ends the block jobs of a snapshot that was cut short. Call it periodically. */
  async recover(uuid: string): Promise<void> {
    if (!this.#active.has(uuid) && !this.#clean.has(uuid)) await this.#cleanUp(uuid);
  }

  forget(uuid: string): void {
    this.#clean.delete(uuid);
  }

  async #copy(uuid: string, targets: InstancePaths["disks"], options: SnapshotOptions): Promise<GuestState> {
    const { signal, onProgress } = options;
    await this.#cleanUp(uuid);
    const disks = await this.#addTargets(uuid, targets);
    const limits = { "x-perf": { "max-workers": Math.ceil(REQUESTS_MAX / disks.length) } };
    const actions = disks.map((disk) => {
      const [device, target] = [backendName(disk), nameOf(disk)];
      const data = { "job-id": target, device, target, sync: "full", "auto-dismiss": false, ...limits };
      return { type: "blockdev-backup", data };
    });
    const state = await this.#whileFrozen(uuid, options, async () => {
      signal.throwIfAborted();
      await this.#vms.withMonitor(uuid, (monitor) => monitor.execute("transaction", { actions }));
    });
    for (; ; await sleep(POLL_INTERVAL_MS)) {
      signal.throwIfAborted();
      const jobs = await this.#vms.withMonitor(uuid, jobsOf).catch((error: unknown) => {
        throw new Error(`the VM has stopped, or does not respond (${errorMessage(error)})`);
      });
      if (jobs.length < disks.length) throw new SnapshotInterrupted("the VM has restarted");
      const failure = jobs.find(({ error }) => error !== undefined)?.error;
      if (failure !== undefined) throw new Error(`a disk could not be copied: ${failure}`);
      if (jobs.every(({ status }) => status === "concluded")) return state;
      onProgress(progressOf(jobs).done);
    }
  }

  #addTargets(uuid: string, targets: InstancePaths["disks"]): Promise<readonly VmDisk[]> {
    return this.#vms.withMonitor(uuid, async (monitor, home) => {
      const { machine, migration } = await this.#vms.require(uuid);
      if (migration !== undefined) throw new SnapshotInterrupted("the VM is migrating");
      const disks = [];
      for (const { uuid: id, size, path } of targets) {
        const disk = machine.disks.find((one) => one.uuid === id && one.size === size);
        if (disk === undefined) throw new Error("the VM has pending disk changes; restart it");
        await home.share(path);
        const add = (direct: boolean): Promise<void> =>
          monitor.execute("blockdev-add", {
            driver: "raw",
            "node-name": nameOf(disk),
            file: { driver: "file", filename: path, discard: "unmap", locking: "off", cache: { direct } },
            discard: "unmap",
            "detect-zeroes": "unmap",
          });
        // Dirty pages count against the VM's memory limit too, but not every file system allows direct I/O.
        await add(true).catch(() => add(false));
        disks.push(disk);
      }
      return disks;
    });
  }

  /** Runs `work` with the guest's file systems frozen, if it has a guest agent that can freeze them. */
  async #whileFrozen(
    uuid: string,
    { signal: given, addNote }: SnapshotOptions,
    work: () => Promise<void>,
  ): Promise<GuestState> {
    using agent = await this.#connectToAgent(uuid);
    using guard = agent?.guardFreeze(FREEZE_MS_MAX + THAW_MS_MAX);
    // A guard that has thawed the guest may also have taken the guest agent's responses.
    const stalled = new AbortController();
    void guard?.ended.then(
      (hasHeld) => hasHeld || stalled.abort(new SnapshotInterrupted("the agent has stalled")),
    );
    const signal = AbortSignal.any([given, stalled.signal]);
    let mayBeFrozen = false;
    let state: GuestState = "running";
    try {
      if (agent === null) throw new Error("no guest agent is running");
      await raceAbort(agent.execute("guest-ping", PING_MS_MAX), signal);
      await this.#setMarker(uuid, true);
      mayBeFrozen = true;
      await raceAbort(agent.execute("guest-fsfreeze-freeze", FREEZE_MS_MAX), signal);
      state = "frozen";
    } catch (error) {
      signal.throwIfAborted();
      // A guest agent undoes a failed freeze itself, and refuses one while the guest has made its own.
      if (error instanceof GuestAgentRefusal) {
        mayBeFrozen = false;
        await this.#setMarker(uuid, false);
      }
      if (!mayBeFrozen) await guard?.release();
      addNote(
        `the file systems are not frozen, so they are saved as after a power cut: ${errorMessage(error)}`,
      );
    }
    try {
      await work();
    } finally {
      if (mayBeFrozen) await raceAbort(this.#thaw(uuid, agent, THAW_MS_MAX).catch(throwStillFrozen), signal);
    }
    await guard?.release();
    stalled.signal.throwIfAborted();
    return state;
  }

  /** Without a guest agent there is nothing to thaw: the guest has rebooted. */
  async #thaw(uuid: string, agent: GuestAgent | null, timeoutMs: number): Promise<void> {
    await agent?.execute("guest-fsfreeze-thaw", timeoutMs);
    await this.#setMarker(uuid, false);
  }

  #setMarker(uuid: string, isSet: boolean): Promise<void> {
    const node = { "node-name": FROZEN_MARKER };
    return this.#vms.withMonitor(uuid, (monitor) =>
      isSet
        ? monitor.tryExecute("blockdev-add", { ...node, driver: "null-co" })
        : monitor.tryExecute("blockdev-del", node),
    );
  }

  async #connectToAgent(uuid: string): Promise<GuestAgent | null> {
    return this.#vms.withMonitor(uuid, async (monitor, home) => {
      const channels = await monitor.query("query-chardev", Channels);
      const isOpen = channels.some((one) => one.label === GUEST_AGENT_CHANNEL && one["frontend-open"]);
      return isOpen ? new GuestAgent(await home.connect(this.#vms.files.agent)) : null;
    });
  }

  async #cleanUp(uuid: string): Promise<void> {
    this.#clean.delete(uuid);
    const mayBeFrozen = await this.#vms.withMonitor(uuid, async (monitor) => {
      const names = await blockNodeNamesOf(monitor);
      await removeTargets(
        monitor,
        names.filter((name) => name.startsWith(PREFIX)),
      );
      return names.includes(FROZEN_MARKER);
    });
    try {
      using agent = mayBeFrozen ? await this.#connectToAgent(uuid) : null;
      if (mayBeFrozen) await this.#thaw(uuid, agent, LATE_THAW_MS_MAX);
      this.#clean.add(uuid);
    } catch {
      // The guest agent is still busy with the freeze, or the freeze's guard still has the connection.
    }
  }
}

function throwStillFrozen(error: unknown): never {
  throw new Error(`the guest's file systems may still be frozen: ${errorMessage(error)}`);
}

async function jobsOf(monitor: QmpClient) {
  return (await blockJobsOf(monitor)).filter(({ id }) => id.startsWith(PREFIX));
}

async function removeTargets(monitor: QmpClient, targets: readonly string[]): Promise<void> {
  const deadlineMs = performance.now() + CANCEL_MS_MAX;
  await monitor.pollUntil(async () => {
    const jobs = await jobsOf(monitor);
    if (performance.now() > deadlineMs) throw new Error("QEMU did not end a snapshot's block jobs");
    for (const { id, status } of jobs)
      await monitor.tryExecute(status === "concluded" ? "job-dismiss" : "job-cancel", { id });
    return jobs.every(({ status }) => status === "concluded") ? true : null;
  }, POLL_INTERVAL_MS);
  for (const name of targets) await monitor.execute("blockdev-del", { "node-name": name });
}
