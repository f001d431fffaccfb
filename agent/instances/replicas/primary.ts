import { randomBytes } from "node:crypto";

import type { MachineDriver } from "#agent/instances/machines/driver.ts";
import type { Attachment, Mirror } from "#agent/instances/machines/mirror.ts";
import { formed } from "#agent/instances/names.ts";
import type { Storage } from "#agent/instances/storage.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { BLOCK_BYTES } from "#shared/instances/blocks.ts";
import { DISK_TEMPLATES } from "#shared/model/instances.ts";
import type { Command } from "#shared/registry/commands.ts";
import { holderOf } from "#shared/registry/queries/instances.ts";
import type { Instance, Replica } from "#shared/registry/records/instance.ts";
import { catchUp, type Progress } from "./catch-up.ts";
import { DiskFile } from "./disk-file.ts";
import { claim, readHistory } from "./history.ts";
import { knock } from "./knock.ts";
import { OPEN, Opened } from "./protocol.ts";

const COMMIT_MS_MAX = 2500;
const ANSWER_MS_MAX = 120_000;
const KNOCK_EVERY_MS = 1000;
/** Bounds of the exponential backoff after a failed resync. */
const RETRY_MS = { first: 250, most: 10_000 };
/** Number of failed resync attempts after which a waiting caller gets the error. */
const ATTEMPTS = 4;
const LOOK_EVERY_MS = 25;
/** QEMU run states in which the guest may be resumed here. A guest paused by a migration must not be. */
const FREE: ReadonlySet<string> = new Set(["prelaunch", "running", "io-error"]);

export interface PrimaryDeps {
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly transport: Pick<Transport, "self" | "request">;
  readonly clock: Clock;
  readonly log: Log;
  readonly driver: Pick<MachineDriver, "see" | "mirrorOf">;
  readonly storage: Pick<Storage, "placeOf" | "folderOf">;
}

/** Replication state of a guest running on this host. */
interface Guest {
  readonly mirror: Mirror;
  attached: (Attachment & { readonly disks: string }) | null;
  /** The guest was started paused and has not written anything yet. */
  isHeld: boolean;
  isBroken: boolean;
  isOff: boolean;
}

interface CatchingUp {
  readonly epoch: number;
  readonly disks: string;
  readonly progress: Progress;
  readonly over: AbortController;
  readonly ended: Promise<void>;
}

/**
 * Keeps a local instance's disk replica up to date, driven by its reconciler. A guest write that the replica lacks is
 * acknowledged only after the registry has marked the replica as behind.
 */
export class Primary implements AsyncDisposable {
  readonly #deps: PrimaryDeps;
  readonly #uuid: string;
  readonly #wake: () => void;
  #guest: Guest | null = null;
  #catching: CatchingUp | null = null;
  #failures = { count: 0, last: "", untilMs: 0 };

  /** @param wake Wakes the reconciler, which calls `detachIfNeeded` and `resyncIfBehind`. */
  constructor(deps: PrimaryDeps, uuid: string, wake: () => void) {
    this.#deps = deps;
    this.#uuid = uuid;
    this.#wake = wake;
  }

  /** Lets the guest run unreplicated if it has just started, has lost its replica, or its disks are changing. */
  async guard({ diskTemplate, disks }: Instance): Promise<void> {
    if (!DISK_TEMPLATES[diskTemplate].isMirrored) return;
    const seen = await this.#deps.driver.see(this.#uuid);
    if (this.#own === null) return this.letGo();
    const catching = this.#catching;
    if (catching !== null && (catching.epoch !== this.#replica?.epoch || catching.disks !== textOf(disks)))
      await this.#halt();
    if (seen.state !== "up" || seen.replicaEpoch !== undefined || seen.migration?.side === "destination")
      return this.#guest === null ? undefined : this.#conclude(this.#guest);
    const guest = (this.#guest ??= await this.#find());
    const { attached, isHeld } = guest;
    const isAlone = attached === null && !isHeld && (this.#replica?.state ?? "behind") === "behind";
    const isTogether = attached?.disks === textOf(disks) && (this.#isWhole || this.#catching !== null);
    if ((isAlone || isTogether) && !guest.isBroken) return;
    await this.#halt();
    await this.#goAlone(guest).catch((error: unknown) => {
      this.#wakeIn(RETRY_MS.first);
      throw error;
    });
  }

  /**
   * Starts a resync if the replica is behind and the backoff has elapsed. Call after `detachIfNeeded`, once the local
   * disks match the registry.
   */
  follow(instance: Instance): void {
    const { clock, transport } = this.#deps;
    const replica = this.#replica;
    if (replica?.state !== "behind" || this.#catching !== null || instance.host !== transport.self) return;
    if (this.#guest?.isHeld || this.#guest?.attached || clock.monotonicMs() < this.#failures.untilMs) return;
    const [over, progress] = [new AbortController(), { all: 0, compared: 0, sent: 0 }];
    const ended = this.#catchUp(instance, replica, { progress, signal: over.signal })
      .catch((error: unknown) => this.#failed(error, over.signal))
      .finally(() => {
        this.#catching = null;
        this.#wake();
      });
    this.#catching = { epoch: replica.epoch, disks: textOf(instance.disks), progress, over, ended };
  }

  /**
   * Resolves once the replica is in sync and responsive. Rejects after repeated failures.
   *
   * @param onProgress Called repeatedly with the progress from 0 to 1. Throws to stop waiting.
   */
  async untilCaughtUp(signal: AbortSignal, watch: (done: number) => void): Promise<void> {
    this.#failures = { count: 0, last: "", untilMs: 0 };
    if (this.#guest !== null) await this.#knock(this.#guest);
    this.#wake();
    for (;;) {
      const replica = this.#replica;
      if (replica === undefined) throw new Error("it has no replica, or has another host by now");
      if (replica.state !== "behind" && this.#catching === null && !this.#guest?.isBroken) return;
      if (this.#failures.count >= ATTEMPTS) throw new Error(this.#failures.last);
      const { all = 0, compared = 0 } = this.#catching?.progress ?? {};
      watch(compared / Math.max(1, all));
      await this.#deps.clock.sleep(LOOK_EVERY_MS, signal);
    }
  }

  /** Cancels any resync and resolves once the disks are no longer read. A running guest is left as it is. */
  async letGo(): Promise<void> {
    const guest = this.#guest;
    this.#guest = null;
    await this.#halt();
    await guest?.mirror[Symbol.asyncDispose]();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.letGo();
  }

  /** Null if the instance belongs to another host. */
  get #own(): Instance | null {
    const instance = this.#deps.registry.state.instances.get(this.#uuid);
    return instance !== undefined && holderOf(instance) === this.#deps.transport.self ? instance : null;
  }

  get #replica(): Replica | undefined {
    return this.#own?.replica;
  }

  /** Whether the replica has had every write of the guest so far. */
  get #isWhole(): boolean {
    const [guest, replica] = [this.#guest, this.#replica];
    if (guest === null || replica === undefined) return false;
    if (guest.isHeld) return replica.state === "equal";
    return guest.attached?.epoch === replica.epoch && replica.state !== "behind";
  }

  async #find(): Promise<Guest> {
    const { registry, driver, clock } = this.#deps;
    // After an agent restart, the local registry may be older than the running guest's state.
    await registry.readBarrier({ timeoutMs: COMMIT_MS_MAX });
    const mirror = await driver.mirrorOf(this.#uuid);
    const guest: Guest = { mirror, attached: null, isHeld: false, isBroken: false, isOff: false };
    mirror.listen({
      failed: (epoch) => {
        guest.isBroken ||= epoch === guest.attached?.epoch;
        this.#wake();
      },
      poweredOff: () => void (guest.isOff = true),
    });
    try {
      const [attachment, status] = [await mirror.attachment(), await mirror.status()];
      guest.attached = attachment && { ...attachment, disks: textOf(await mirror.disks()) };
      guest.isHeld = status === "prelaunch";
      guest.isBroken ||= status === "io-error" || status === "paused";
    } catch (error) {
      // QEMU may be blocked on its connection to the replica.
      await mirror.cut().catch(() => undefined);
      await mirror[Symbol.asyncDispose]();
      throw error;
    }
    const knocking = async (): Promise<void> => {
      do await clock.sleep(KNOCK_EVERY_MS).then(() => this.#knock(guest));
      while (this.#guest === guest);
    };
    void knocking();
    return guest;
  }

  async #knock(guest: Guest): Promise<void> {
    const { attached } = guest;
    if (attached === null || guest.isBroken || (await knock(this.#address, attached.port))) return;
    if (guest.attached !== attached) return;
    guest.isBroken = true;
    this.#wake();
  }

  get #address(): string {
    return this.#deps.registry.state.members.get(this.#replica?.host ?? "")?.addr ?? "";
  }

  async #goAlone(guest: Guest): Promise<void> {
    const { registry, transport, storage, log } = this.#deps;
    const { mirror, attached } = guest;
    if (attached !== null) await mirror.cut();
    const wasLost = guest.isBroken && this.#isWhole;
    guest.isBroken = attached !== null;
    const [status, instance] = [await mirror.status(), this.#own];
    if (instance === null) return;
    if (!FREE.has(status) && (status !== "paused" || instance.migration !== undefined)) return;
    if (this.#isWhole) await mirror.track();
    const epoch = instance.replica?.epoch ?? 0;
    await this.#say({ type: "instance.behind", uuid: this.#uuid, host: transport.self, epoch });
    if (guest.isHeld) await claim(storage.folderOf(instance), instance, registry.state);
    await mirror.detach();
    await mirror.goOn();
    Object.assign(guest, { attached: null, isHeld: false, isBroken: false });
    if (wasLost && instance.migration === undefined)
      log.warn({ name: instance.name }, "instance lost its disk replica and continues unreplicated");
  }

  /**
   * Marks the replica as equal after a clean power-off. No writes were in flight, so the next start needs no
   * comparison.
   */
  async #conclude({ isOff, isBroken, attached }: Guest): Promise<void> {
    const [isEqual, instance] = [isOff && !isBroken && this.#isWhole, this.#own];
    await this.letGo();
    if (!isEqual || instance === null || attached === null) return;
    for (const disk of this.#deps.storage.placeOf(instance).disks) {
      await using file = await DiskFile.open(disk, "read");
      await file.sync();
    }
    await this.#say({ type: "instance.caught_up", uuid: this.#uuid, epoch: attached.epoch, state: "equal" });
  }

  async #catchUp(
    instance: Instance,
    { host, epoch }: Replica,
    { progress, signal }: { readonly progress: Progress; readonly signal: AbortSignal },
  ): Promise<void> {
    const { registry, transport, storage, log } = this.#deps;
    const { uuid, name } = instance;
    const [guest, folder] = [this.#guest, storage.folderOf(instance)];
    const mirror = guest?.mirror ?? null;
    if (mirror !== null && textOf(await mirror.disks()) !== textOf(instance.disks))
      throw new Error("its guest has other disks than it is to have");
    const writers =
      guest === null
        ? ((await readHistory(folder, uuid))?.writers ?? [])
        : await claim(folder, instance, registry.state);
    const request = (method: string, body: Wire): Promise<Wire> =>
      transport.request(host, "bulk", method, body, { timeoutMs: ANSWER_MS_MAX, signal });
    const key = guest === null ? null : randomBytes(32).toString("hex");
    const opened = formed(Opened, await request(OPEN, { uuid, epoch, writers, key }));
    if (guest !== null && key !== null) {
      guest.attached = { epoch, port: opened.port, disks: textOf(instance.disks) };
      await guest.mirror.attach({ ...guest.attached, host: this.#address, key });
    }
    const ask = (method: string, body: object): Promise<Wire> =>
      request(method, { ...body, uuid, session: opened.session });
    await catchUp({ disks: storage.placeOf(instance).disks, opened, mirror, ask, progress });
    signal.throwIfAborted();
    if (guest?.isBroken) throw new Error("its replica has not taken a write");
    await this.#say({
      type: "instance.caught_up",
      uuid,
      epoch,
      state: guest === null ? "equal" : "mirrored",
    });
    await mirror?.untrack();
    this.#failures = { count: 0, last: "", untilMs: 0 };
    const mib = (blocks: number): number => (blocks * BLOCK_BYTES) / 2 ** 20;
    log.info(
      { name, compared_mib: mib(progress.compared), sent_mib: mib(progress.sent) },
      "disk replica caught up",
    );
  }

  #failed(error: unknown, signal: AbortSignal): void {
    const { clock, log } = this.#deps;
    if (signal.aborted && !this.#guest?.isBroken) return;
    const last = signal.aborted ? "its replica has not taken a write" : (error as Error).message;
    if (last !== this.#failures.last) log.warn({ reason: last }, "failed to resync a disk replica; retrying");
    const { count } = this.#failures;
    const waitMs = Math.min(RETRY_MS.most, RETRY_MS.first * 2 ** count);
    this.#failures = { count: count + 1, last, untilMs: clock.monotonicMs() + waitMs };
    this.#wakeIn(waitMs + LOOK_EVERY_MS);
  }

  async #halt(): Promise<void> {
    const catching = this.#catching;
    catching?.over.abort();
    // QEMU may be blocked waiting for the replica.
    if (catching !== null && this.#guest?.attached) await this.#guest.mirror.cut().catch(() => undefined);
    await catching?.ended;
  }

  #wakeIn(ms: number): void {
    void this.#deps.clock.sleep(ms).then(this.#wake);
  }

  async #say(command: Command): Promise<void> {
    const { result } = await this.#deps.registry.submit(command, { by: "agent", timeoutMs: COMMIT_MS_MAX });
    if (!result.ok) throw AppError.of(result.refusal);
  }
}

/** Returns a key that is equal for the same disks with the same sizes, in any order. */
function textOf(disks: readonly { readonly uuid: string; readonly size: number }[]): string {
  return disks
    .map(({ uuid, size }) => `${uuid} ${size}`)
    .toSorted()
    .join();
}
