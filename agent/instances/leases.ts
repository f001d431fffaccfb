// oxlint-disable-next-line no-restricted-imports -- uses no instance's directory
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LeaseOffice } from "#agent/supervision/lease.ts";
import { Rounds } from "#agent/supervision/rounds.ts";
import type { Supervisor } from "#agent/supervision/supervisor.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCE_FENCE_MS, INSTANCE_LEASE_MS } from "#shared/lib/limits.ts";

/** The program that ends instances: see there. */
export const FENCE_FILE = fileURLToPath(new URL("./fence.sh", import.meta.url));

/** Where it works, beside the folders of instances. */
export const FENCE_FOLDER = "fence";

/** Between two renewals. Milliseconds. */
const RENEW_EVERY_MS = 4000;
/** Until a renewal that has failed is tried again. Milliseconds. */
const RETRY_MS = 500;
/** An instance is asked to end so long before the fence does it by force. Milliseconds. */
const FAREWELL_MS = 4000;
/** Longest that the fence may take to start, and how often it is looked whether it has. Milliseconds. */
const FENCE_START_MS = 5000;
const FENCE_CHECK_MS = 20;
/** All lines of an instance are equally long. */
const UNTIL_CHARS = 15;
/** Nothing is to be done before something changes. Milliseconds. */
const IDLE_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly log: Log;
  readonly uptimeMs: () => number;
  readonly office: Pick<LeaseOffice, "renew" | "restMs">;
  readonly supervisor: Pick<Supervisor, "run" | "end" | "pidOf">;
  /** Its lease will end for want of a majority: it had better end by itself. */
  readonly onFading: (uuid: string) => void;
}

interface Options {
  readonly self: MemberId;
  /** Of all instances. */
  readonly folder: string;
}

/**
 * The leases of the instances that another host could run, too. An instance may run until its lease ends; the fence, a process of its own, then ends it, though this agent
 * may hang. No lease is prolonged but for what the registry gives this host at that moment, as a majority knows it.
 */
export class InstanceLeases implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #rounds: Rounds;
  /** When the lease of each ends, in milliseconds since the machine has started; 0: it has none yet. */
  readonly #untilMs = new Map<string, number>();
  /** Those that this agent has renewed itself. */
  readonly #renewed = new Set<string>();
  /** Those that were asked to end since a majority was last heard of. */
  readonly #told = new Set<string>();
  #isCutOff = false;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#rounds = new Rounds(deps, () => this.#round());
  }

  /** Those of a former life of the agent go on until their ends. */
  start(): void {
    const latestMs = this.#deps.uptimeMs() + INSTANCE_LEASE_MS;
    for (const line of this.#read().split("\n")) {
      const [until, uuid] = line.trim().split(" ");
      // The machine has been restarted since, and all instances have ended with it.
      if (uuid !== undefined && Number(until) <= latestMs) this.#untilMs.set(uuid, Number(until));
    }
    this.#rounds.start();
  }

  has(uuid: string): boolean {
    return this.#renewed.has(uuid);
  }

  /**
   * Keeps up a lease for an instance from now on, and resolves with when the present one ends. Rejects when there is no majority that could grant one, the
   * registry names another host, or the fence does not run.
   */
  async take(uuid: string): Promise<number> {
    this.#fence();
    if (!this.#untilMs.has(uuid)) this.#untilMs.set(uuid, 0);
    await this.#renew();
    if (!this.#isOwn(uuid))
      throw new AppError("change_refused", { what: "start it", reason: "another host may run it" });
    await this.#fenced();
    this.#rounds.wake();
    const untilMs = this.#untilMs.get(uuid) ?? 0;
    if (untilMs <= this.#deps.uptimeMs()) throw new AppError("overloaded", { what: "this host" });
    return untilMs;
  }

  /** It runs no more. */
  drop(uuid: string): void {
    this.#renewed.delete(uuid);
    if (!this.#untilMs.delete(uuid)) return;
    this.#write();
    if (this.#untilMs.size === 0) this.#rounds.wake();
  }

  /** Instances go on, and so does the fence. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#rounds[Symbol.asyncDispose]();
    if (this.#untilMs.size > 0) await this.#renew().catch(() => undefined);
  }

  /** Rejects when what would end instances with their leases does not run. */
  async #fenced(): Promise<void> {
    const { clock, supervisor } = this.#deps;
    const lateMs = clock.monotonicMs() + FENCE_START_MS;
    while (supervisor.pidOf(this.#fenceFolder) === null) {
      if (clock.monotonicMs() >= lateMs)
        throw new Error(`${FENCE_FILE} does not run; see ${this.#fenceFolder}/output.log`);
      await clock.sleep(FENCE_CHECK_MS);
    }
  }

  get #fenceFolder(): string {
    return join(this.#options.folder, FENCE_FOLDER);
  }

  #fence(): void {
    const command = ["bash", FENCE_FILE, this.#options.folder] as const;
    this.#deps.supervisor.run({ command: [...command], workDir: this.#fenceFolder });
  }

  async #round(): Promise<number> {
    if (this.#untilMs.size === 0) {
      await this.#deps.supervisor.end(this.#fenceFolder, { timeoutMs: 1000 }).catch(() => undefined);
      return IDLE_MS;
    }
    this.#fence();
    const { office, uptimeMs } = this.#deps;
    const fromMs = uptimeMs();
    try {
      await this.#renew();
      this.#isCutOff = false;
      this.#told.clear();
      return office.restMs(fromMs, RENEW_EVERY_MS);
    } catch (err) {
      const { log, onFading } = this.#deps;
      if (!this.#isCutOff) log.warn({ err }, "the leases of instances could not be renewed yet");
      this.#isCutOff = true;
      for (const [uuid, untilMs] of this.#untilMs) {
        if (this.#told.has(uuid) || untilMs - uptimeMs() >= FAREWELL_MS) continue;
        this.#told.add(uuid);
        onFading(uuid);
      }
      return RETRY_MS;
    }
  }

  async #renew(): Promise<void> {
    const untilMs = await this.#deps.office.renew(INSTANCE_LEASE_MS - INSTANCE_FENCE_MS);
    // From here to the file nothing may wait: what the registry says is true of this moment.
    for (const uuid of this.#untilMs.keys()) {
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
      return readFileSync(join(this.#options.folder, "leases"), "utf8");
    } catch {
      return "";
    }
  }

  /** Synchronous, and whole or not at all: the fence may read it at any time. Where the disk is full, the same room is used again. */
  #write(): void {
    const path = join(this.#options.folder, "leases");
    const lines = [...this.#untilMs].map(
      ([uuid, untilMs]) => `${String(Math.floor(untilMs)).padStart(UNTIL_CHARS)} ${uuid}\n`,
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
