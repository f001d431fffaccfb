import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import type { KillableCluster } from "#test/bench/failure-detection.ts";

const PORT = 17_946;
const RPC_PORT = 17_373;

/** Serf agents on 127.0.1.x with the default LAN profile. */
export class SerfCluster implements KillableCluster, AsyncDisposable {
  readonly label = "Serf, LAN defaults";
  readonly size: number;
  readonly #launcher: readonly string[];
  readonly #children: ChildProcess[] = [];
  /** For each agent, the members that it has logged as alive. */
  readonly #alive: Set<number>[] = [];
  readonly #listeners = new Set<(from: number, line: string) => void>();

  /** @param launcher Command prefix that runs the agents on a test host. Empty to run them directly. */
  constructor(size: number, launcher: readonly string[] = []) {
    this.size = size;
    this.#launcher = launcher;
  }

  static async start(size: number): Promise<SerfCluster> {
    const cluster = new SerfCluster(size);
    for (let n = 0; n < size; n += 1) cluster.#spawn(n);
    while (!(await cluster.allAlive())) await sleep(200);
    return cluster;
  }

  get pids(): readonly number[] {
    return this.#children.map(({ pid }) => pid ?? Number.NaN);
  }

  /** Starts agent `n` and waits until it has discovered another member. */
  async join(n: number): Promise<void> {
    this.#spawn(n);
    if (n === 0) return;
    while ((this.#alive[n]?.size ?? 0) < 2) await sleep(20);
  }

  async kill(n: number, signal: "SIGKILL" | "SIGSTOP"): Promise<void> {
    const child = this.#children[n] as ChildProcess;
    const ended = signal === "SIGKILL" ? once(child, "exit") : null;
    child.kill(signal);
    await ended;
  }

  async restore(n: number): Promise<void> {
    const child = this.#children[n];
    child?.kill("SIGCONT");
    if (child?.signalCode !== null || child.exitCode !== null) this.#spawn(n);
  }

  onLine(listener: (from: number, line: string) => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  parseDeadMember(line: string): number | null {
    const name = /EventMemberFailed: n(\d+) /.exec(line)?.[1];
    return name === undefined ? null : Number(name);
  }

  async allAlive(): Promise<boolean> {
    return this.#alive.length === this.size && this.#alive.every(({ size }) => size === this.size);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(
      this.#children.map(async (child, n) => {
        if (child.exitCode === null && child.signalCode === null) await this.kill(n, "SIGKILL");
      }),
    );
  }

  #spawn(n: number): void {
    const [program, ...args] = [
      ...this.#launcher,
      "serf",
      "agent",
      `-node=n${n}`,
      `-bind=127.0.1.${n + 1}:${PORT}`,
      `-rpc-addr=127.0.1.${n + 1}:${RPC_PORT}`,
      "-profile=lan",
      ...(n === 0 ? [] : [`-retry-join=127.0.1.1:${PORT}`, "-retry-interval=1s"]),
    ] as [string, ...string[]];
    const child = spawn(program, args, { stdio: ["ignore", "pipe", "ignore"] });
    this.#children[n] = child;
    const alive = new Set<number>();
    this.#alive[n] = alive;
    createInterface({ input: child.stdout }).on("line", (line) => {
      const [, event, name] = /EventMember(Join|Failed): n(\d+) /.exec(line) ?? [];
      if (event === "Join") alive.add(Number(name));
      if (event === "Failed") alive.delete(Number(name));
      for (const listener of this.#listeners) listener(n, line);
    });
  }
}
