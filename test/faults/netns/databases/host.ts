import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdir, readlink, rm } from "node:fs/promises";
import { join } from "node:path";

import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { fill } from "#test/faults/netns/full-disk.ts";
import { pause } from "#test/faults/netns/load-generator.ts";
import type { Network } from "#test/faults/netns/network.ts";

import { Disk } from "./power-loss-disk.ts";
import type { TrialDatabase } from "./trial-engines.ts";

/** Delay before restarting an exited agent, as a service manager would. */
const RESTART_MS = 500;

/** Reverts a host fault. An effect shared by several faults lasts until the last one is reverted. */
type Heal = () => Promise<void>;

/** A test host with databases, an automatically restarted agent, and a client relay that host faults do not affect. */
export class DatabaseHost implements AsyncDisposable {
  readonly agent: AgentProcess;
  readonly databases: TrialDatabase[];
  /** Host number in the test network. */
  readonly number: number;
  /** Times of the host's power failures, in milliseconds since the epoch. */
  readonly powerCutsMs: number[] = [];
  readonly #network: Network;
  readonly #record: (text: string) => void;
  /** Active faults by effect: power off, agent stopped, disk full. */
  readonly #activeFaults = { dark: new Set<object>(), stopped: new Set<object>(), full: new Set<object>() };
  readonly #abort = new AbortController();
  readonly #stack = new AsyncDisposableStack();
  #disk: Disk | null = null;
  #relay: ChildProcess | null = null;
  #supervision: Promise<void> = Promise.resolve();
  #hasPower = true;
  /** Serializes power changes and agent starts. */
  #queue: Promise<unknown> = Promise.resolve();

  constructor(
    deps: { readonly network: Network; readonly record: (text: string) => void },
    options: {
      readonly agent: AgentProcess;
      readonly number: number;
      readonly databases: readonly TrialDatabase[];
    },
  ) {
    this.#network = deps.network;
    this.#record = deps.record;
    this.agent = options.agent;
    this.number = options.number;
    this.databases = [...options.databases];
  }

  async start(diskMib: number): Promise<void> {
    this.#disk = this.#stack.use(await Disk.create(this.agent.dir, diskMib));
    await this.agent.start();
    this.#supervision = this.#superviseAgent();
  }

  /** Lets clients on this host connect to the addresses. Call once. */
  async relayTo(addresses: readonly string[]): Promise<void> {
    await mkdir(this.#socketDir);
    const relay = new URL("relay.ts", import.meta.url).pathname;
    const launch = [
      ...this.#network.onHost(this.number),
      process.execPath,
      relay,
      this.#socketDir,
      ...addresses,
    ];
    const [program, ...args] = launch as [string, ...string[]];
    this.#relay = spawn(program, args, { stdio: ["ignore", "pipe", "inherit"] });
    await once(this.#relay.stdout as NodeJS.ReadableStream, "data");
  }

  /** Returns the host's processes that work in a directory, or below it. */
  async pidsIn(directory: string): Promise<readonly number[]> {
    const pids = await this.#network.pidsOn(this.number);
    const paths = await Promise.all(pids.map((pid) => readlink(`/proc/${pid}/cwd`).catch(() => "")));
    return pids.filter((_, at) => `${paths[at]}/`.startsWith(`${directory}/`));
  }

  get hasFreeDisk(): boolean {
    return this.#activeFaults.full.size === 0;
  }

  get hasPower(): boolean {
    return this.#hasPower;
  }

  /** Returns the Unix socket through which a client on this host reaches `address`. */
  socketFor(address: string): string {
    return join(this.#socketDir, address.replace(":", "-"));
  }

  /** Simulates a power failure: kills the host's processes, cuts its network and discards unsynced data. */
  async cutPower(): Promise<Heal> {
    return this.#addFault("dark", () => this.#enqueue(() => this.#setPower()));
  }

  /** Stops only the agent, leaving the databases running. */
  async stopAgent(signal: "SIGTERM" | "SIGKILL"): Promise<Heal> {
    return this.#addFault("stopped", async (isStopped) => {
      if (isStopped) await this.agent.stop(signal);
    });
  }

  async fillDisk(): Promise<Heal> {
    return this.#addFault("full", async (isFull) => {
      if (!this.#hasPower) return;
      if (isFull) {
        await fill(this.agent.dir).catch((error: unknown) => {
          // A power failure may interrupt filling the disk.
          if (this.#hasPower) throw error;
        });
      } else await this.#freeDisk();
    });
  }

  /** Suspends the host's processes, as during a VM migration. */
  async freeze(): Promise<Heal> {
    await this.#signalAll("SIGSTOP");
    return async () => {
      await this.#signalAll("SIGCONT");
    };
  }

  /** Permanently stops all processes on the host. Its disk stays readable. */
  async end(): Promise<void> {
    this.#abort.abort();
    await this.#supervision;
    await this.#signalAll("SIGKILL");
    await this.agent.stop("SIGKILL");
    this.#relay?.kill("SIGKILL");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.end();
    await this.#stack.disposeAsync();
  }

  get #socketDir(): string {
    return `${this.agent.dir}.doors`;
  }

  async #addFault(
    what: "dark" | "stopped" | "full",
    change: (holds: boolean) => Promise<void>,
  ): Promise<Heal> {
    const reason = {};
    const reasons = this.#activeFaults[what];
    reasons.add(reason);
    await change(true);
    return async () => {
      reasons.delete(reason);
      if (reasons.size === 0) await change(false);
    };
  }

  async #enqueue(action: () => Promise<void>): Promise<void> {
    const done = this.#queue.then(action);
    this.#queue = done.catch(() => {});
    await done;
  }

  async #setPower(): Promise<void> {
    const shouldHavePower = this.#activeFaults.dark.size === 0;
    if (shouldHavePower === this.#hasPower) return;
    const disk = this.#disk as Disk;
    if (shouldHavePower) {
      await disk.restorePower();
      if (this.#activeFaults.full.size === 0) await this.#freeDisk();
      await this.#network.plug(this.number);
    } else {
      this.#hasPower = false;
      await this.#network.unplug(this.number);
      await this.#signalAll("SIGKILL");
      // Record the time after the kill: on a busy machine, writes may have continued until now.
      this.powerCutsMs.push(Date.now());
      await disk.losePower();
      // The first kill may have missed processes that were just starting.
      while (await this.#signalAll("SIGKILL")) await pause(20);
    }
    this.#hasPower = shouldHavePower;
  }

  #freeDisk(): Promise<void> {
    return rm(join(this.agent.dir, "filler"), { force: true });
  }

  async #superviseAgent(): Promise<void> {
    while (!this.#abort.signal.aborted) {
      await this.#enqueue(() => this.#startAgent());
      await pause(RESTART_MS);
    }
  }

  async #startAgent(): Promise<void> {
    const isStopped = () => this.#activeFaults.stopped.size > 0;
    if (!this.#hasPower || isStopped() || this.agent.running) return;
    this.#record(`the agent of ${this.agent.name} starts (exit code before: ${this.agent.exitCode})`);
    // On a full disk, even writing the agent's settings may fail.
    await this.agent.launch().catch((error: unknown) => this.#record(String(error)));
    if (isStopped()) await this.agent.stop("SIGKILL");
  }

  /** Signals all of the host's processes except the relay. Returns whether there were any. */
  async #signalAll(signal: NodeJS.Signals): Promise<boolean> {
    const all = await this.#network.pidsOn(this.number);
    const pids = all.filter((pid) => pid !== this.#relay?.pid);
    for (const pid of pids) {
      try {
        process.kill(pid, signal);
      } catch {
        // The process has already exited.
      }
    }
    return pids.length > 0;
  }
}
