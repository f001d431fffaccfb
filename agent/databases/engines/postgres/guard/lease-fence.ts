import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";

import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import { LEASE_FILE } from "#agent/databases/engines/lease-file.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { serverProcesses, signal } from "./server-processes.ts";

// PostgreSQL has no read-only switch that binds its sessions. When the lease lapses, the guard therefore stops the
// postmaster, so that no session begins, and terminates the others. A process that is still there a moment later, as in
// a slow commit, is stopped too. A late renewal continues them all, so a lapse costs no crash recovery.

const CHECK_MS = 200;
/** With less of the lease left than this, the agent's renewal is overdue, and the watchdog's may be in the file. */
const OVERDUE_MS = 1000;
/** The shares of `ENGINE_FENCE_MS` for a last look at the lease file, and for sessions to end. */
const READ_MS_MAX = ENGINE_FENCE_MS / 8;
const TERMINATE_MS = ENGINE_FENCE_MS / 4;

interface Deps {
  /** Null while the primary restarts. */
  readonly postmaster: () => number | null;
  /** Called instead of suspending a server that is restarting or shutting down. */
  readonly isStopping: () => boolean;
  readonly onLapseWhileStopping: () => void;
}

/** Enforces the lease of one promotion. */
export class LeaseFence implements Disposable {
  readonly term: number;
  hasLapsed = false;
  readonly #deps: Deps;
  #untilMs: number;
  #stopped: number[] = [];
  #reading: Promise<void> | null = null;
  #isDisposed = false;

  constructor(deps: Deps, { term, untilMs }: Lease) {
    this.#deps = deps;
    this.term = term;
    this.#untilMs = untilMs;
  }

  async enforce(): Promise<void> {
    while (!this.#isDisposed) {
      if (this.#leftMs() < OVERDUE_MS) await Promise.race([this.#readLeaseFile(), sleep(READ_MS_MAX)]);
      if (this.#leftMs() <= 0 && !this.hasLapsed && !this.#isDisposed) await this.#suspend();
      await sleep(this.hasLapsed ? CHECK_MS : Math.max(1, Math.min(CHECK_MS, this.#leftMs())));
    }
  }

  renew({ term, untilMs }: Lease): void {
    if (term !== this.term || this.#isDisposed) return;
    this.#untilMs = Math.max(this.#untilMs, untilMs);
    if (!this.hasLapsed || this.#leftMs() <= 0) return;
    this.hasLapsed = false;
    for (const pid of this.#stopped.splice(0)) signal(pid, "SIGCONT");
    console.error("muster: the lease was renewed; the server accepts connections again");
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
  }

  #leftMs(): number {
    return this.#untilMs - uptimeMs();
  }

  #readLeaseFile(): Promise<void> {
    const read = async (): Promise<void> => {
      const text = await readFile(LEASE_FILE, "utf8").catch(() => "");
      const [term = NaN, untilMs = NaN] = text.trim().split(" ").map(Number);
      // A longer lease than the watchdog's is from before a reboot.
      if (untilMs <= uptimeMs() + ENGINE_LEASE_MS) this.renew({ term, untilMs });
      this.#reading = null;
    };
    return (this.#reading ??= read());
  }

  async #suspend(): Promise<void> {
    this.hasLapsed = true;
    const postmaster = this.#deps.postmaster();
    if (postmaster === null || this.#deps.isStopping()) return this.#deps.onLapseWhileStopping();
    const others = (): number[] =>
      serverProcesses().flatMap(({ pid, kind }) => (pid === postmaster || kind === "agent" ? [] : [pid]));
    this.#stop(postmaster);
    for (const pid of others()) signal(pid, "SIGTERM");
    await sleep(TERMINATE_MS);
    if (this.hasLapsed && !this.#isDisposed) for (const pid of others()) this.#stop(pid);
    console.error("muster: the lease has lapsed; all sessions were ended");
  }

  #stop(pid: number): void {
    signal(pid, "SIGSTOP");
    this.#stopped.push(pid);
  }
}
