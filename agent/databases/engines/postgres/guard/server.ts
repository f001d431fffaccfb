import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readdir, rm, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import { readSettings } from "./config-files.ts";
import {
  adoptHistory,
  installationOfData,
  limitsForStandby,
  prepareStandby,
  readTimelines,
} from "./data-directory.ts";
import { LeaseFence } from "./lease-fence.ts";
import { ACCESS_FILE, CONFIG_DIRECTORY, DATA_DIRECTORY, SETTINGS_FILE, type GuardState } from "./messages.ts";
import { startProgram } from "./programs.ts";
import { killServer, serverProcesses, signal, stateOf } from "./server-processes.ts";

const POLL_MS = 20;
const HANG_CHECK_MS = 1000;
/** How long a shutdown may take before the server is killed. */
const SHUTDOWN_MS_MAX = 50_000;

interface Deps {
  readonly onPostmaster: (pid: number | null) => void;
  /** Called when the server has exited without being asked to, and none of its processes is left. */
  readonly onCrash: (reason: string) => void;
}

interface Run {
  readonly id: string;
  readonly pid: number;
  readonly version: string;
  readonly startedMs: number;
  /** Resolves with whether the shutdown was clean, once none of the server's processes is left. */
  readonly ended: Promise<boolean>;
  isStopping: boolean;
}

/** The PostgreSQL server of one replica. Only `renew` and `fence` may be called while another method runs. */
export class Server {
  stoppedCleanly = false;
  readonly #deps: Deps;
  #run: Run | null = null;
  /** Set from a promotion until the server has stopped. */
  #primary: { readonly fence: LeaseFence | null; isEnding: boolean } | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  get id(): string | null {
    return this.#run?.id ?? null;
  }

  get version(): string | null {
    return this.#run?.version ?? null;
  }

  get uptimeMs(): number {
    return this.#run === null ? 0 : performance.now() - this.#run.startedMs;
  }

  get primary(): GuardState["primary"] {
    if (this.#primary === null) return null;
    const { fence, isEnding } = this.#primary;
    return { term: fence?.term ?? null, hasLapsed: fence?.hasLapsed ?? false, isEnding };
  }

  async startStandby(): Promise<void> {
    if (this.#run !== null) return;
    await prepareStandby();
    await this.#start(await limitsForStandby(await readSettings()));
  }

  reload(): void {
    if (this.#run !== null) signal(this.#run.pid, "SIGHUP");
  }

  async promote(lease: Lease | null, timeline: number | null): Promise<void> {
    const run = this.#run;
    if (run === null || run.isStopping || this.#primary !== null) throw new Error("no standby is running");
    const { history, target } = await readTimelines();
    if (target !== history.timeline) {
      // Recovery aims at a timeline that it never reached, which would become the new one's parent.
      await this.stop();
      await adoptHistory(history);
      await this.startStandby();
      return;
    }
    await adoptHistory(history, { last: Math.max(target, (timeline ?? 0) - 1) });
    if (lease !== null && lease.untilMs <= uptimeMs()) throw new Error("the lease has expired");
    const fence = lease && new LeaseFence(this.#fenceDeps, lease);
    this.#primary = { fence, isEnding: run.isStopping };
    void fence?.enforce();
    await writeFile(join(DATA_DIRECTORY, "promote"), "");
    signal(run.pid, "SIGUSR1");
  }

  renew(lease: Lease): void {
    if (this.#primary?.isEnding === false) this.#primary.fence?.renew(lease);
  }

  /** Begins to stop the server for good. It waits for nothing, so a slow disk cannot delay the end of the sessions. */
  fence(): void {
    if (this.#primary !== null) this.#primary.isEnding = true;
    this.#beginShutdown();
  }

  /** Resolves once none of the server's processes is left. */
  async stop(): Promise<void> {
    this.fence();
    await this.#awaitShutdown();
    this.#primary?.fence?.[Symbol.dispose]();
    this.#primary = null;
  }

  /** Only a server that starts as a primary can lower `SHARED_LIMITS`. It has all its WAL, so the timeline goes on. */
  async restartPrimary(overrides: Settings): Promise<void> {
    this.#beginShutdown();
    await this.#awaitShutdown();
    const mayGoOn = (): boolean => this.#primary?.isEnding === false && this.primary?.hasLapsed === false;
    if (this.stoppedCleanly && mayGoOn()) await this.#start(overrides);
    if (this.#run !== null && mayGoOn()) return;
    await this.stop();
    await this.startStandby();
  }

  readonly #fenceDeps = {
    postmaster: () => this.#run?.pid ?? null,
    isStopping: () => this.#run?.isStopping === true,
    onLapseWhileStopping: (): void => {
      // Without sessions, the shutdown checkpoint may take its time.
      if (serverProcesses().some(({ kind }) => kind === "client")) killServer(this.#run?.pid ?? null);
    },
  };

  #beginShutdown(): void {
    const run = this.#run;
    if (run === null || run.isStopping) return;
    run.isStopping = true;
    // A stopped session must not continue, or it would acknowledge its commit.
    if (this.primary?.hasLapsed === true) killServer(run.pid);
    else signal(run.pid, "SIGINT");
  }

  async #awaitShutdown(): Promise<void> {
    const run = this.#run;
    if (run === null) return;
    const deadlineMs = performance.now() + SHUTDOWN_MS_MAX;
    let isArchiving = false;
    while (this.#run === run) {
      await Promise.race([run.ended, sleep(POLL_MS)]);
      const left = serverProcesses().filter(({ pid }) => pid !== run.pid);
      // The archiver ends last, and an unreachable archive would hold it up. Its work is done after the next start.
      isArchiving ||= left.length > 0 && left.every(({ kind }) => kind === "archiver");
      if (this.#run === run && (isArchiving || performance.now() > deadlineMs)) killServer(run.pid);
    }
    this.stoppedCleanly = (await run.ended) || isArchiving;
  }

  async #start(overrides: Settings): Promise<void> {
    const installation = await installationOfData();
    // After a reboot, another process may have the pid in these files. PostgreSQL still detects a live server by its shared memory.
    await killLeftovers();
    const locks = (await readdir(".")).filter((name) => /^\.s\.PGSQL\.\d+\.lock$/.test(name));
    for (const path of [join(DATA_DIRECTORY, "postmaster.pid"), ...locks]) await rm(path, { force: true });
    const settings = {
      config_file: resolve(CONFIG_DIRECTORY, SETTINGS_FILE),
      hba_file: resolve(CONFIG_DIRECTORY, ACCESS_FILE),
      ident_file: "/dev/null",
      data_directory: resolve(DATA_DIRECTORY),
      ...overrides,
    };
    const args = Object.entries(settings).flatMap(([name, value]) => ["-c", `${name}=${value}`]);
    // In a group of its own, the postmaster gets no SIGTERM with the guard. That would let its sessions go on.
    const child = startProgram(installation, ["postgres", ...args], { stdio: "inherit", detached: true });
    const exited = once(child, "exit") as Promise<[number | null, string | null]>;
    if (child.pid === undefined) await exited;
    const pid = child.pid ?? 0;
    this.#deps.onPostmaster(pid);
    const hangCheck = this.#killIfHung(pid);
    const ended = exited.then(async ([code, killedBy]) => {
      clearInterval(hangCheck);
      await killLeftovers();
      this.#deps.onPostmaster(null);
      this.#run = null;
      if (!run.isStopping) this.#deps.onCrash(killedBy ?? String(code));
      return code === 0 && this.primary?.hasLapsed !== true;
    });
    const { version } = installation;
    const run: Run = {
      id: randomUUID(),
      pid,
      version,
      startedMs: performance.now(),
      ended,
      isStopping: false,
    };
    this.#run = run;
  }

  /** A stopped postmaster accepts no connection, while the agent's own session goes on reporting good health. */
  #killIfHung(pid: number): NodeJS.Timeout {
    let wasStopped = false;
    return setInterval(() => {
      const isHung = stateOf(pid) === "T" && this.primary?.hasLapsed !== true;
      if (isHung && wasStopped) killServer(pid);
      wasStopped = isHung;
    }, HANG_CHECK_MS);
  }
}

async function killLeftovers(): Promise<void> {
  for (; serverProcesses().length > 0; await sleep(POLL_MS)) killServer(null);
}
