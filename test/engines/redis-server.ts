import { execFile, spawn } from "node:child_process";
import type { ChildProcess } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { access, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

import { createClient } from "redis";
import { vi } from "vitest";

import { anywhere } from "#test/support/locate.ts";
import { SystemClock } from "#agent/clock/system-clock.ts";
import type { Login, Peer } from "#agent/databases/engines/engine.ts";
import { OPEN } from "#agent/databases/engines/redis/access.ts";
import { RedisEngine } from "#agent/databases/engines/redis/driver.ts";
import { ADOPTED } from "#agent/databases/engines/redis/ownership.ts";
import { GUARD_FILE } from "#agent/databases/engines/redis/guard.ts";
import { redisMemory } from "#agent/databases/engines/redis/memory.ts";
import { POSITION_FILE } from "#agent/databases/engines/redis/position-file.ts";
import type { TestInstance } from "#test/suites/engines.ts";
import { APPLICATION } from "#test/support/application.ts";
import { freePort } from "#test/support/free-port.ts";
import { freezeIdle } from "#test/support/freeze.ts";

const run = promisify(execFile);

/** An administrator of the database that the agent does not know. */
export const TESTER: Login = { name: "tester", password: "kept-by-the-tester" };
/** How long a frozen database may keep its driver waiting. */
const CALL_MS = 3000;

const clientOf = (port: number, login: Login | null) =>
  createClient({
    RESP: 2,
    socket: { host: "127.0.0.1", port, reconnectStrategy: false },
    ...(login === null ? {} : { username: login.name, password: login.password }),
  }).on("error", () => {}); // What was under way rejects with it.
type Client = ReturnType<typeof clientOf>;

interface StartOptions {
  /** More lines of its configuration. */
  readonly lines?: readonly string[];
  /** As whom the agent has to log in. */
  readonly login?: Login | null;
  readonly hasFile?: boolean;
  /** Where its folder is made. */
  readonly under?: string;
  /** See RedisEngine. */
  readonly defaults?: Readonly<Record<string, string>>;
}

/** A Redis of its own on loopback, in a temporary folder, with its driver. */
export class RedisServer implements TestInstance, AsyncDisposable {
  readonly self: Peer;
  readonly folder: string;
  readonly #port: number;
  readonly #login: Login | null;
  readonly #defaults: Readonly<Record<string, string>>;
  #process: ChildProcess | null = null;
  #guard: ChildProcess | null = null;
  #engine: RedisEngine;
  #application: Client | null = null;

  private constructor(folder: string, port: number, { login = null, defaults = {} }: StartOptions) {
    this.folder = folder;
    this.#port = port;
    this.#login = login;
    this.#defaults = defaults;
    this.self = { uuid: randomUUID(), address: `127.0.0.1:${port}` };
    this.#engine = this.#driver();
  }

  static async start(options: StartOptions = {}): Promise<RedisServer> {
    const { lines = [], hasFile = true, under = tmpdir() } = options;
    const folder = await mkdtemp(join(under, "muster-redis-"));
    const server = new RedisServer(folder, await freePort(), options);
    if (!hasFile) {
      await server.#run(["--port", String(server.#port), "--dir", folder]);
      return server;
    }
    const configuration = [
      `port ${server.#port}`,
      "bind 127.0.0.1",
      `dir ${folder}`,
      "repl-diskless-sync-delay 0",
      "repl-ping-replica-period 3600", // Pings move a master's position.
      `user ${TESTER.name} on >${TESTER.password} ~* +@all`,
      ...lines,
    ];
    await writeFile(server.file, `${configuration.join("\n")}\n`);
    await server.#run();
    return server;
  }

  get file(): string {
    return join(this.folder, "redis.conf");
  }

  get memoryPath(): string {
    return join(this.folder, "agent.json");
  }

  get engine(): RedisEngine {
    return this.#engine;
  }

  async write(key: string, value: string): Promise<void> {
    await (await this.#asApplication()).sendCommand(["SET", key, value]);
  }

  async read(key: string): Promise<string | null> {
    return (await this.#asApplication()).sendCommand(["GET", key]);
  }

  /** As the application, on its one connection. */
  async ask(command: readonly string[]): Promise<unknown> {
    return (await this.#asApplication()).sendCommand([...command]);
  }

  async option(name: string): Promise<string> {
    const [, value] = (await this.send(["CONFIG", "GET", name])) as string[];
    return value ?? "";
  }

  logsIn(login: Login): Promise<boolean> {
    return this.send(["PING"], login).then(
      () => true,
      () => false,
    );
  }

  async send(command: readonly string[], login: Login | null = TESTER): Promise<unknown> {
    const client = clientOf(this.#port, login);
    try {
      await client.connect();
      return await client.sendCommand(command);
    } finally {
      if (client.isOpen) client.destroy();
    }
  }

  /** What `ACL LIST` says of each, in an order that is always the same. */
  async users(): Promise<readonly string[]> {
    const users = (await this.send(["ACL", "LIST"])) as string[];
    return users.map((user) => user.split(" ").toSorted().join(" "));
  }

  /** A connection of its own, as that of an agent. */
  async connect(login: Login | null = null) {
    const client = clientOf(this.#port, login);
    await client.connect();
    return {
      client,
      async [Symbol.asyncDispose]() {
        if (client.isOpen) client.destroy();
      },
    };
  }

  async reopen(): Promise<void> {
    await this.#engine[Symbol.asyncDispose]();
    this.#engine = this.#driver();
  }

  kill(): Promise<void> {
    return this.#end("SIGKILL");
  }

  async freeze(): Promise<void> {
    this.#process?.kill("SIGSTOP");
  }

  /** The same, at a moment at which it waits for its clients. */
  async freezeIdle(): Promise<void> {
    await freezeIdle(this.#process?.pid ?? 0);
  }

  async guard(): Promise<void> {
    const args = ["127.0.0.1", String(this.#port), this.memoryPath];
    const guard = spawn(GUARD_FILE, args, { cwd: this.folder, stdio: "inherit" });
    this.#guard = guard;
    await once(guard, "spawn");
    await vi.waitFor(() => access(join(this.folder, "lease")));
    await this.reopen(); // The guard may have ended the driver's connections.
  }

  /** Ends the guard, as a host that is short of memory might. */
  async endGuard(): Promise<void> {
    const guard = this.#guard;
    this.#guard = null;
    if (guard === null) return;
    guard.kill("SIGKILL");
    await once(guard, "exit");
  }

  /** Puts it and its guard on one core, where it goes first: it reads each piece as soon as the guard has written it. For others than root only mostly. */
  async preemptGuard(): Promise<void> {
    const redis = String(this.#process?.pid);
    for (const pid of [redis, String(this.#guard?.pid)]) await run("taskset", ["-pc", "0", pid]);
    await run("chrt", ["--fifo", "-p", "1", redis]).catch(() => undefined);
  }

  thaw(): void {
    this.#process?.kill("SIGCONT");
  }

  async restart(): Promise<void> {
    this.thaw();
    await this.#end("SIGTERM");
    await this.#run();
  }

  /** As if its disk was new. */
  async removeData(): Promise<void> {
    for (const name of ["dump.rdb", "appendonly.aof", "appendonlydir", POSITION_FILE])
      await rm(join(this.folder, name), { recursive: true, force: true });
  }

  /** What its agent has noted beside the data. */
  noted(): Promise<string> {
    return readFile(join(this.folder, POSITION_FILE), "latin1");
  }

  /** What the agent and Redis have written down about it. */
  files(): Promise<readonly string[]> {
    return Promise.all([readFile(this.file, "utf8"), readFile(this.memoryPath, "utf8")]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#guard?.kill();
    await this.kill();
    if (this.#application?.isOpen === true) this.#application.destroy();
    await this.#engine[Symbol.asyncDispose]();
    await rm(this.folder, { recursive: true });
  }

  /** One connection for all writes and reads, until it breaks. */
  async #asApplication(): Promise<Client> {
    if (this.#application?.isReady === true) return this.#application;
    this.#application = clientOf(this.#port, APPLICATION);
    await this.#application.connect();
    return this.#application;
  }

  #driver(): RedisEngine {
    return new RedisEngine(
      { clock: new SystemClock() },
      {
        uuid: this.self.uuid,
        locate: anywhere,
        host: "127.0.0.1",
        port: this.#port,
        access: async () => ({ ...OPEN, login: this.#login }),
        ownership: ADOPTED,
        memory: redisMemory(this.memoryPath),
        guardFolder: this.folder,
        defaults: this.#defaults,
        callMs: CALL_MS,
      },
    );
  }

  async #run(args: readonly string[] = [this.file]): Promise<void> {
    const process = spawn("redis-server", args, { stdio: ["ignore", "pipe", "inherit"] });
    this.#process = process;
    const said: string[] = [];
    for await (const line of createInterface(process.stdout)) {
      said.push(line);
      if (line.includes("Ready to accept connections")) {
        process.stdout.resume();
        return;
      }
    }
    throw new Error(`redis-server has ended:\n${said.join("\n")}`);
  }

  async #end(signal: NodeJS.Signals): Promise<void> {
    const process = this.#process;
    this.#process = null;
    if (process === null || process.exitCode !== null || process.signalCode !== null) return;
    process.kill(signal);
    await once(process, "exit");
  }
}
