// oxlint-disable-next-line no-restricted-imports -- uses no instance's directory
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- uses no instance's directory
import { mkdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCE_FENCE_MS, INSTANCE_LEASE_MS } from "#shared/lib/limits.ts";

/** The fence script, which kills instances whose leases have expired. */
export const FENCE_FILE = fileURLToPath(new URL("./fence.sh", import.meta.url));

/** The fence script's working directory, next to the instance directories. */
export const FENCE_DIRECTORY = "fence";

const RENEW_EVERY_MS = 4000;
const RETRY_MS = 500;
/** A graceful stop is requested this long before the lease expires and the fence kills the instance. */
const GRACEFUL_STOP_MS = 4000;
const FENCE_START_TIMEOUT_MS = 5000;
const FENCE_CHECK_MS = 20;
/** Expiry times are padded so that a renewal does not change the length of the lease file. */
const EXPIRY_WIDTH = 15;
const IDLE_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly log: Log;
  readonly uptimeMs: () => number;
  readonly leaseManager: Pick<LeaseManager, "renew" | "nextRenewalInMs">;
  readonly supervisor: Pick<Supervisor, "run" | "end" | "pidOf">;
  /** Starts the fence of systemd units, which an instance that started without a lease did not need. */
  readonly startUnitFence: () => Promise<void>;
  /** Called when a lease is about to expire for lack of quorum, so that the instance can stop gracefully. */
  readonly onExpiring: (uuid: string) => void;
}

interface Options {
  readonly self: MemberId;
  /** The parent of all instance directories. */
  readonly directory: string;
}

/**
 * Manages the leases of instances that another host could also run. When a lease expires, a separate fence process
 * kills the instance, even if the agent hangs. A lease is renewed only while a quorum confirms that the instance is
 * assigned to this host.
 *
 * An exempt instance has no lease, and may start without a quorum. A file records that, since the local registry may be
 * stale after a restart.
 */
export class InstanceLeases implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #loop: Loop;
  /** Lease expiry per instance, in milliseconds since boot. 0 until the first lease is granted. */
  readonly #untilMs = new Map<string, number>();
  /** Instances whose leases this agent run has renewed. */
  readonly #renewed = new Set<string>();
  /** Instances that were sent a stop request since the last successful renewal. */
  readonly #stopRequested = new Set<string>();
  #isCutOff = false;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#loop = new Loop(deps, () => this.#tick(), {
      onError: (err) => deps.log.error({ err }, "failed to maintain the leases of instances"),
    });
  }

  /** Starts renewing instance leases. Those from the previous agent run stay valid until they expire. */
  start(): void {
    const latestMs = this.#deps.uptimeMs() + INSTANCE_LEASE_MS;
    for (const line of this.#read().split("\n")) {
      const [until, uuid] = line.trim().split(" ");
      // A lease expiry too far in the future predates a reboot, which stopped all instances.
      if (uuid !== undefined && Number(until) <= latestMs) this.#untilMs.set(uuid, Number(until));
    }
    this.#loop.start();
  }

  has(uuid: string): boolean {
    return this.#renewed.has(uuid) && !this.isExempt(uuid);
  }

  hasExpired(uuid: string): boolean {
    return (this.#untilMs.get(uuid) ?? Infinity) <= this.#deps.uptimeMs();
  }

  isExempt(uuid: string): boolean {
    return existsSync(this.#exemptionPath(uuid));
  }

  /** Drops an instance's lease and leaves it running. Call only after `instance.unfence` has been committed. */
  async exempt(uuid: string): Promise<void> {
    if (!this.isExempt(uuid)) {
      await mkdir(this.#fenceDirectory, { recursive: true, mode: 0o700 });
      await writeFile(this.#exemptionPath(uuid), "", { mode: 0o600 });
    }
    this.#drop(uuid);
  }

  /** Ends an exemption durably. Call before reporting that the instance is fenced or released. */
  async endExemption(uuid: string): Promise<void> {
    if (!this.isExempt(uuid)) return;
    await rm(this.#exemptionPath(uuid));
    await syncDirectory(this.#fenceDirectory);
  }

  /**
   * Acquires a lease, keeps renewing it, and returns its current expiry. Rejects if there is no quorum, the instance
   * belongs to another host, or the fence is not running.
   */
  async acquire(uuid: string): Promise<number> {
    // An exempt instance may be running, so the fence must not see it before it has a lease.
    if (this.isExempt(uuid)) await this.#deps.startUnitFence();
    else if (!this.#untilMs.has(uuid)) this.#untilMs.set(uuid, 0);
    this.#startFence();
    await this.#renew([uuid]);
    this.#loop.wake();
    if (!this.#isOwn(uuid))
      throw new AppError("change_refused", {
        what: "start the instance",
        reason: "another host may be running it",
      });
    await this.#waitForFence();
    const untilMs = this.#untilMs.get(uuid) ?? 0;
    if (untilMs <= this.#deps.uptimeMs()) throw new AppError("overloaded", { what: "this host" });
    return untilMs;
  }

  /** Forgets the lease or exemption of an instance that has stopped. */
  async release(uuid: string): Promise<void> {
    this.#drop(uuid);
    await this.endExemption(uuid);
  }

  #drop(uuid: string): void {
    this.#renewed.delete(uuid);
    if (!this.#untilMs.delete(uuid)) return;
    this.#write();
    if (this.#untilMs.size === 0) this.#loop.wake();
  }

  /** Renews the leases one last time. The instances and the fence keep running. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#loop[Symbol.asyncDispose]();
    if (this.#untilMs.size > 0) await this.#renew().catch(() => undefined);
  }

  async #waitForFence(): Promise<void> {
    const { clock, supervisor } = this.#deps;
    const deadlineMs = clock.monotonicMs() + FENCE_START_TIMEOUT_MS;
    while (supervisor.pidOf(this.#fenceDirectory) === null) {
      if (clock.monotonicMs() >= deadlineMs)
        throw new Error(`${FENCE_FILE} is not running; see ${this.#fenceDirectory}/output.log`);
      await clock.sleep(FENCE_CHECK_MS);
    }
  }

  get #fenceDirectory(): string {
    return join(this.#options.directory, FENCE_DIRECTORY);
  }

  #exemptionPath(uuid: string): string {
    return join(this.#fenceDirectory, `${uuid}.exempt`);
  }

  #startFence(): void {
    const command = ["bash", FENCE_FILE, this.#options.directory] as const;
    this.#deps.supervisor.run({ command: [...command], workDir: this.#fenceDirectory });
  }

  async #tick(): Promise<number> {
    if (this.#untilMs.size === 0) {
      await this.#deps.supervisor.end(this.#fenceDirectory, { timeoutMs: 1000 }).catch(() => undefined);
      return IDLE_MS;
    }
    this.#startFence();
    const { leaseManager, uptimeMs } = this.#deps;
    const fromMs = uptimeMs();
    try {
      await this.#renew();
      this.#isCutOff = false;
      this.#stopRequested.clear();
      return leaseManager.nextRenewalInMs(fromMs, RENEW_EVERY_MS);
    } catch (err) {
      const { log, onExpiring } = this.#deps;
      if (!this.#isCutOff) log.warn({ err }, "failed to renew the instance leases; retrying");
      this.#isCutOff = true;
      for (const [uuid, untilMs] of this.#untilMs) {
        if (this.#stopRequested.has(uuid) || untilMs - uptimeMs() >= GRACEFUL_STOP_MS) continue;
        this.#stopRequested.add(uuid);
        onExpiring(uuid);
      }
      return RETRY_MS;
    }
  }

  async #renew(added: readonly string[] = []): Promise<void> {
    const untilMs = await this.#deps.leaseManager.renew(INSTANCE_LEASE_MS - INSTANCE_FENCE_MS);
    // Do not await before the lease file is written: the registry's assignments are only valid at this moment.
    for (const uuid of [...this.#untilMs.keys(), ...added]) {
      if (!this.#isOwn(uuid)) continue;
      this.#untilMs.set(uuid, untilMs);
      this.#renewed.add(uuid);
    }
    this.#write();
  }

  #isOwn(uuid: string): boolean {
    return this.#deps.registry.state.instances.get(uuid)?.host === this.#options.self;
  }

  #read(): string {
    try {
      return readFileSync(join(this.#options.directory, "leases"), "utf8");
    } catch {
      return "";
    }
  }

  /**
   * Writes the lease file synchronously and atomically, as the fence may read it at any time. Overwrites in place if
   * the disk is full.
   */
  #write(): void {
    const path = join(this.#options.directory, "leases");
    const lines = [...this.#untilMs].map(
      ([uuid, untilMs]) => `${String(Math.floor(untilMs)).padStart(EXPIRY_WIDTH)} ${uuid}\n`,
    );
    const text = lines.join("");
    try {
      writeFileSync(`${path}.new`, text, { mode: 0o600 });
      renameSync(`${path}.new`, path);
    } catch (error) {
      if (text.length !== this.#read().length) throw error;
      writeFileSync(path, text, { flag: "r+" });
    }
  }
}
