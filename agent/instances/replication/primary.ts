import { randomBytes } from "node:crypto";

import { Loop } from "#agent/lib/clock/loop.ts";
import type { QemuDriver } from "#agent/instances/drivers/qemu/driver.ts";
import type { Attachment, DiskMirror } from "#agent/instances/drivers/qemu/disk-mirror.ts";
import type { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import { BLOCK_BYTES } from "#shared/instances/block-ranges.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { diskOwnerOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Replica } from "#shared/registry/records/replica.ts";
import { catchUp, sessionWith, type Progress } from "./resync.ts";
import { DiskFile } from "./disk-file.ts";
import { claimDisks, readHistory } from "./writer-history.ts";
import { probeNbdServer } from "./nbd-probe.ts";
import { OPEN } from "./protocol.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

const QUORUM_TIMEOUT_MS = 2500;
const REQUEST_TIMEOUT_MS = 120_000;
const PROBE_INTERVAL_MS = 1000;
const RESYNC_BACKOFF_MS = { first: 250, most: 10_000 };
/** Number of failed attempts to resync a disk replica after which a waiting caller gets the error. */
const ATTEMPTS = 4;
const POLL_INTERVAL_MS = 25;
/** QEMU run states in which the guest may be resumed here. A guest paused by a migration must not be. */
const RESUMABLE_STATES: ReadonlySet<string> = new Set(["prelaunch", "running", "io-error"]);

export interface PrimaryDeps {
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly transport: Omit<FileTransport, "onRequest">;
  readonly clock: Clock;
  readonly log: Log;
  readonly driver: Pick<QemuDriver, "inspect" | "mirrorOf">;
  readonly storage: Pick<InstanceStorage, "pathsOf" | "directoryOf">;
}

/** Replication state of a guest running on this host. */
interface Guest {
  readonly mirror: DiskMirror;
  readonly probes: Loop;
  attached: (Attachment & { readonly disks: string }) | null;
  /** The guest was started paused and has not written anything yet. */
  isHeld: boolean;
  isBroken: boolean;
  isOff: boolean;
}

interface Resync {
  readonly epoch: number;
  readonly disks: string;
  readonly progress: Progress;
  readonly controller: AbortController;
  readonly ended: Promise<void>;
}

/**
 * Keeps a local instance's disk replica up to date, driven by its reconciler. A guest write that the replica lacks is
 * acknowledged only after the registry has marked the replica as behind.
 */
export class ReplicationPrimary implements AsyncDisposable {
  readonly #deps: PrimaryDeps;
  readonly #uuid: string;
  readonly #wake: () => void;
  #guest: Guest | null = null;
  #resync: Resync | null = null;
  #failures = { count: 0, last: "", untilMs: 0 };

  /** @param wake Wakes the instance's reconciler, which detaches or resyncs the disk replica as needed. */
  constructor(deps: PrimaryDeps, uuid: string, wake: () => void) {
    this.#deps = deps;
    this.#uuid = uuid;
    this.#wake = wake;
  }

  /** Lets the guest run unreplicated if it has just started, has lost its replica, or its disks are changing. */
  async detachIfNeeded({ diskTemplate, disks }: Instance): Promise<void> {
    if (!DISK_TEMPLATES[diskTemplate].isMirrored) return;
    const status = await this.#deps.driver.inspect(this.#uuid);
    if (this.#ownedInstance === null) return this.release();
    const resync = this.#resync;
    if (resync !== null && (resync.epoch !== this.#replica?.epoch || resync.disks !== diskSetKey(disks)))
      await this.#cancelResync();
    if (
      status.state !== "up" ||
      status.replicaEpoch !== undefined ||
      status.migration?.side === "destination"
    )
      return this.#guest === null ? undefined : this.#handleGuestExit(this.#guest);
    const guest = (this.#guest ??= await this.#connectToGuest());
    const { attached, isHeld } = guest;
    const isDetached = attached === null && !isHeld && (this.#replica?.state ?? "behind") === "behind";
    const isAttached = attached?.disks === diskSetKey(disks) && (this.#isInSync || this.#resync !== null);
    if ((isDetached || isAttached) && !guest.isBroken) return;
    await this.#cancelResync();
    await this.#detachReplica(guest).catch((error: unknown) => {
      this.#wakeIn(RESYNC_BACKOFF_MS.first);
      throw error;
    });
  }

  /**
   * Starts a resync if the replica is behind and the backoff has elapsed. Call after `detachIfNeeded`, once the local
   * disks match the registry.
   */
  resyncIfBehind(instance: Instance): void {
    const { clock, transport } = this.#deps;
    const replica = this.#replica;
    if (replica?.state !== "behind" || this.#resync !== null || instance.host !== transport.self) return;
    if (this.#guest?.isHeld || this.#guest?.attached || clock.monotonicMs() < this.#failures.untilMs) return;
    const [controller, progress] = [new AbortController(), { all: 0, compared: 0, sent: 0 }];
    const ended = this.#catchUp(instance, replica, { progress, signal: controller.signal })
      .catch((error: unknown) => this.#recordFailure(error, controller.signal))
      .finally(() => {
        this.#resync = null;
        this.#wake();
      });
    this.#resync = { epoch: replica.epoch, disks: diskSetKey(instance.disks), progress, controller, ended };
  }

  /**
   * Resolves once the disk replica is in sync and responsive. Rejects after repeated failures.
   * @param onProgress Called repeatedly with the progress from 0 to 1. Throws to stop waiting.
   */
  async untilCaughtUp(signal: AbortSignal, onProgress: (done: number) => void): Promise<void> {
    this.#failures = { count: 0, last: "", untilMs: 0 };
    if (this.#guest !== null) await this.#probeReplica(this.#guest);
    this.#wake();
    for (;;) {
      const replica = this.#replica;
      if (replica === undefined)
        throw new Error("the instance has no disk replica, or has moved to another host");
      if (replica.state !== "behind" && this.#resync === null && !this.#guest?.isBroken) return;
      if (this.#failures.count >= ATTEMPTS) throw new Error(this.#failures.last);
      const { all = 0, compared = 0 } = this.#resync?.progress ?? {};
      onProgress(compared / Math.max(1, all));
      await this.#deps.clock.sleep(POLL_INTERVAL_MS, signal);
    }
  }

  /** Cancels any resync and resolves once the disks are no longer read. A running guest is left as it is. */
  async release(): Promise<void> {
    const guest = this.#guest;
    this.#guest = null;
    guest?.probes[Symbol.dispose]();
    await this.#cancelResync();
    await guest?.mirror[Symbol.asyncDispose]();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  get #ownedInstance(): Instance | null {
    const instance = this.#deps.registry.state.instances.get(this.#uuid);
    return instance !== undefined && diskOwnerOf(instance) === this.#deps.transport.self ? instance : null;
  }

  get #replica(): Replica | undefined {
    return this.#ownedInstance?.replica;
  }

  /** Whether the replica has had every write of the guest so far. */
  get #isInSync(): boolean {
    const [guest, replica] = [this.#guest, this.#replica];
    if (guest === null || replica === undefined) return false;
    if (guest.isHeld) return replica.state === "equal";
    return guest.attached?.epoch === replica.epoch && replica.state !== "behind";
  }

  async #connectToGuest(): Promise<Guest> {
    const { registry, driver, log } = this.#deps;
    // After an agent restart, the local registry may be older than the running guest's state.
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    const mirror = await driver.mirrorOf(this.#uuid);
    const probes = new Loop(this.#deps, () => this.#probeReplica(guest), {
      everyMs: PROBE_INTERVAL_MS,
      onError: (err) => log.error({ err }, "failed to probe a disk replica"),
    });
    const guest: Guest = { mirror, probes, attached: null, isHeld: false, isBroken: false, isOff: false };
    mirror.listen({
      failed: (epoch) => {
        guest.isBroken ||= epoch === guest.attached?.epoch;
        this.#wake();
      },
      poweredOff: () => void (guest.isOff = true),
    });
    try {
      const [attachment, status] = [await mirror.attachment(), await mirror.status()];
      guest.attached = attachment && { ...attachment, disks: diskSetKey(await mirror.disks()) };
      guest.isHeld = status === "prelaunch";
      guest.isBroken ||= status === "io-error" || status === "paused";
    } catch (error) {
      // QEMU may be blocked on its connection to the replica.
      await mirror.disconnect().catch(() => undefined);
      await mirror[Symbol.asyncDispose]();
      throw error;
    }
    probes.start();
    return guest;
  }

  async #probeReplica(guest: Guest): Promise<void> {
    const { attached } = guest;
    if (attached === null || guest.isBroken || (await probeNbdServer(this.#address, attached.port))) return;
    if (guest.attached !== attached) return;
    guest.isBroken = true;
    this.#wake();
  }

  get #address(): string {
    return this.#deps.registry.state.members.get(this.#replica?.host ?? "")?.addr ?? "";
  }

  async #detachReplica(guest: Guest): Promise<void> {
    const { registry, transport, storage, log } = this.#deps;
    const { mirror, attached } = guest;
    if (attached !== null) await mirror.disconnect();
    const wasLost = guest.isBroken && this.#isInSync;
    guest.isBroken = attached !== null;
    const [status, instance] = [await mirror.status(), this.#ownedInstance];
    if (instance === null) return;
    if (!RESUMABLE_STATES.has(status) && (status !== "paused" || instance.migration !== undefined)) return;
    if (this.#isInSync) await mirror.track();
    const epoch = instance.replica?.epoch ?? 0;
    await this.#submit({ type: "instance.behind", uuid: this.#uuid, host: transport.self, epoch });
    if (guest.isHeld) await claimDisks(storage.directoryOf(instance), instance, registry.state);
    await mirror.detach();
    await mirror.resume();
    Object.assign(guest, { attached: null, isHeld: false, isBroken: false });
    if (wasLost && instance.migration === undefined)
      log.warn({ name: instance.name }, "instance lost its disk replica and continues unreplicated");
  }

  /** Marks the disk replica identical after a clean power-off: with no writes in flight, it needs no comparison. */
  async #handleGuestExit({ isOff, isBroken, attached }: Guest): Promise<void> {
    const [isEqual, instance] = [isOff && !isBroken && this.#isInSync, this.#ownedInstance];
    await this.release();
    if (!isEqual || instance === null || attached === null) return;
    for (const disk of this.#deps.storage.pathsOf(instance).disks) {
      await using file = await DiskFile.open(disk, "read");
      await file.sync();
    }
    const { epoch } = attached;
    await this.#submit({ type: "instance.caught_up", uuid: this.#uuid, epoch, state: "equal" });
  }

  async #catchUp(
    instance: Instance,
    { host, epoch }: Replica,
    { progress, signal }: { readonly progress: Progress; readonly signal: AbortSignal },
  ): Promise<void> {
    const { registry, transport, storage, log } = this.#deps;
    const { uuid, name } = instance;
    const [guest, directory] = [this.#guest, storage.directoryOf(instance)];
    const mirror = guest?.mirror ?? null;
    if (mirror !== null && diskSetKey(await mirror.disks()) !== diskSetKey(instance.disks))
      throw new Error("the running VM's disks differ from its configured disks");
    const writers =
      guest === null
        ? ((await readHistory(directory, uuid))?.writers ?? [])
        : await claimDisks(directory, instance, registry.state);
    const options = { timeoutMs: REQUEST_TIMEOUT_MS, signal };
    const key = guest === null ? null : randomBytes(32).toString("hex");
    const opened = await OPEN.call(transport, host, { uuid, epoch, writers, key }, options);
    if (guest !== null && key !== null) {
      guest.attached = { epoch, port: opened.port, disks: diskSetKey(instance.disks) };
      await guest.mirror.attach({ ...guest.attached, host: this.#address, key });
    }
    await catchUp({
      disks: storage.pathsOf(instance).disks,
      ...sessionWith(transport, { host, uuid, opened }, options),
      mirror,
      progress,
    });
    signal.throwIfAborted();
    if (guest?.isBroken) throw new Error("a write to the disk replica failed");
    const state = guest === null ? "equal" : "mirrored";
    await this.#submit({ type: "instance.caught_up", uuid, epoch, state });
    await mirror?.untrack();
    this.#failures = { count: 0, last: "", untilMs: 0 };
    const mib = (blocks: number): number => (blocks * BLOCK_BYTES) / 2 ** 20;
    log.info(
      { name, compared_mib: mib(progress.compared), sent_mib: mib(progress.sent) },
      "disk replica caught up",
    );
  }

  #recordFailure(error: unknown, signal: AbortSignal): void {
    const { clock, log } = this.#deps;
    if (signal.aborted && !this.#guest?.isBroken) return;
    const last = signal.aborted ? "a write to the disk replica failed" : errorMessage(error);
    if (last !== this.#failures.last) log.warn({ reason: last }, "failed to resync a disk replica; retrying");
    const { count } = this.#failures;
    const waitMs = backoffMs(count, RESYNC_BACKOFF_MS.first, RESYNC_BACKOFF_MS.most);
    this.#failures = { count: count + 1, last, untilMs: clock.monotonicMs() + waitMs };
    this.#wakeIn(waitMs + POLL_INTERVAL_MS);
  }

  async #cancelResync(): Promise<void> {
    const resync = this.#resync;
    resync?.controller.abort();
    // QEMU may be blocked waiting for the replica.
    if (resync !== null && this.#guest?.attached)
      await this.#guest.mirror.disconnect().catch(() => undefined);
    await resync?.ended;
  }

  #wakeIn(ms: number): void {
    void this.#deps.clock.sleep(ms).then(this.#wake);
  }

  async #submit(command: Command): Promise<void> {
    const { registry } = this.#deps;
    await submitOrThrow(registry, command, { timeoutMs: QUORUM_TIMEOUT_MS });
  }
}

/** Returns a key that is equal for the same disks with the same sizes, in any order. */
function diskSetKey(disks: readonly { readonly uuid: string; readonly size: number }[]): string {
  return disks
    .map(({ uuid, size }) => `${uuid} ${size}`)
    .toSorted()
    .join();
}
