import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { createClient } from "redis";

import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { freePort } from "#test/support/fleet/free-port.ts";

interface Login {
  readonly name: string;
  readonly password: string;
}

/** Three Redis servers and three Sentinels on loopback, with the same failure timeout as muster. */
export class SentinelSet implements AsyncDisposable {
  static readonly NAME = "bench";

  readonly #root: string;
  readonly #sentinels = new Map<number, ChildProcess>();
  readonly #instances = new Map<number, ChildProcess>();

  private constructor(root: string) {
    this.#root = root;
  }

  /** @param login Credentials that applications write with. Null means no authentication. */
  static async start(login: Login | null = null): Promise<SentinelSet> {
    const set = new SentinelSet(await mkdtemp(join(tmpdir(), "muster-bench-sentinel-")));
    const ports = [await freePort(), await freePort(), await freePort()];
    const [primary = 0] = ports;
    const user = login === null ? "" : `user ${login.name} on >${login.password} ~* &* +@all\n`;
    for (const port of ports) {
      const replicates = port === primary ? "" : `replicaof 127.0.0.1 ${primary}\n`;
      await set.#writeConfig(port, `${replicates}${user}repl-diskless-sync-delay 0\nsave ""\n`);
      set.#run(port);
    }
    for (let n = 0; n < 3; n += 1) {
      const port = await freePort();
      const options = {
        monitor: `127.0.0.1 ${primary} 2`,
        "down-after-milliseconds": ENGINE_LEASE_MS,
        "failover-timeout": 2000,
      };
      const lines = Object.entries(options).map(
        ([option, value]) => `sentinel ${option} ${SentinelSet.NAME} ${value}\n`,
      );
      const file = await set.#writeConfig(port, lines.join(""));
      set.#sentinels.set(port, spawn("redis-server", [file, "--sentinel"], { stdio: "ignore" }));
    }
    return set;
  }

  get addresses(): readonly string[] {
    return [...this.#instances.keys()].map((port) => `127.0.0.1:${port}`);
  }

  get sentinels(): readonly string[] {
    return [...this.#sentinels.keys()].map((port) => `127.0.0.1:${port}`);
  }

  /** Requests a switchover and resolves once it has started. */
  async switch(): Promise<void> {
    await this.#command(["SENTINEL", "FAILOVER", SentinelSet.NAME]);
  }

  /** Waits until all Sentinels and replicas are discovered and healthy. Returns the primary's address. */
  async settled(): Promise<string> {
    for (;;) {
      const known = await this.#queryPrimary().catch(() => null);
      if (known !== null) return known;
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }

  async kill(address: string): Promise<void> {
    const process = this.#instances.get(portOf(address));
    if (process === undefined) return;
    const ended = once(process, "exit");
    process.kill("SIGKILL");
    await ended;
  }

  restart(address: string): void {
    this.#run(portOf(address));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const process of [...this.#sentinels.values(), ...this.#instances.values()]) {
      if (process.exitCode !== null || process.signalCode !== null) continue;
      const ended = once(process, "exit");
      process.kill("SIGKILL");
      await ended;
    }
    await rm(this.#root, { recursive: true });
  }

  async #writeConfig(port: number, lines: string): Promise<string> {
    const directory = join(this.#root, String(port));
    await mkdir(directory, { recursive: true });
    const file = join(directory, "redis.conf");
    await writeFile(file, `port ${port}\nbind 127.0.0.1\ndir ${directory}\n${lines}`);
    return file;
  }

  #run(port: number): void {
    const file = join(this.#root, String(port), "redis.conf");
    this.#instances.set(port, spawn("redis-server", [file], { stdio: "ignore" }));
  }

  /** Returns the primary's address, or null while a Redis server or Sentinel is missing. */
  async #queryPrimary(): Promise<string | null> {
    const fields = (list: readonly string[]) =>
      new Map(list.flatMap((name, at) => (at % 2 === 0 ? [[name, list[at + 1] ?? ""] as const] : [])));
    const primary = fields(await this.#command<string[]>(["SENTINEL", "MASTER", SentinelSet.NAME]));
    const replicas = await this.#command<string[][]>(["SENTINEL", "REPLICAS", SentinelSet.NAME]);
    const healthy = replicas
      .map(fields)
      .filter((one) => one.get("flags") === "slave" && one.get("master-link-status") === "ok");
    const isComplete =
      healthy.length === 2 && primary.get("num-other-sentinels") === "2" && primary.get("flags") === "master";
    return isComplete ? `127.0.0.1:${primary.get("port")}` : null;
  }

  #command<T>(words: readonly string[]): Promise<T> {
    return querySentinel<T>(this.sentinels.at(-1) ?? "", words);
  }
}

/** Sends a command to one Sentinel and returns the reply. */
export async function querySentinel<T>(address: string, words: readonly string[]): Promise<T> {
  const [host = "", port] = address.split(":");
  const socket = { host, port: Number(port), reconnectStrategy: false } as const;
  const client = createClient({ RESP: 2, socket, disableClientInfo: true }).on("error", () => {});
  await client.connect();
  try {
    return await client.sendCommand<T>([...words]);
  } finally {
    client.destroy();
  }
}

function portOf(address: string): number {
  return Number(address.slice(address.lastIndexOf(":") + 1));
}
