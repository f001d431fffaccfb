import { spawn } from "node:child_process";
import type { ChildProcess } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";

import { createClient } from "redis";
import { expect, vi } from "vitest";

import { permissiveLocator } from "#test/support/database-path-locator.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { Login, Peer } from "#agent/databases/engines/engine-interface.ts";
import { DEFAULT_ACCESS } from "#agent/databases/engines/redis/connection-credentials.ts";
import { RedisEngine } from "#agent/databases/engines/redis/driver.ts";
import { UNMANAGED_OWNERSHIP } from "#agent/databases/engines/redis/port-ownership.ts";
import { FENCE_REPLICA_COUNT, REPLICAS_NEEDED } from "#agent/databases/engines/redis/fence-commands.ts";
import { LeaseExpiry } from "#agent/databases/engines/redis/lease-expiry.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { redisStateFile } from "#agent/databases/engines/redis/local-state.ts";
import { POSITION_FILE } from "#agent/databases/engines/redis/replication-position-file.ts";
import type { TestInstance } from "#test/support/suites/database-engines.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { freezeIdle } from "#test/support/fleet/freeze-process.ts";

const STOP = { timeoutMs: 5000 };

/** A Redis administrator for tests, not managed by the agent. */
export const TESTER: Login = { name: "tester", password: "kept-by-the-tester" };

/** Matches the errors of a connection that Redis has closed. */
export const CLOSED = /Socket closed|ECONNRESET|EPIPE/;

/** Shortens the driver's timeouts while Redis is frozen, when no call can succeed anyway. */
class DriverClock extends SystemClock {
  isRedisFrozen = false;
  #skippedMs = 0;

  /** Includes the skipped time, because the driver sleeps until this clock has reached its deadline. */
  override monotonicMs(): number {
    return super.monotonicMs() + this.#skippedMs;
  }

  override async sleep(ms: number, signal?: AbortSignal): Promise<void> {
    const realMs = this.isRedisFrozen ? ms / 30 : ms;
    await super.sleep(realMs, signal);
    this.#skippedMs += ms - realMs;
  }
}

const clientOf = (port: number, login: Login | null) =>
  createClient({
    RESP: 2,
    socket: { host: "127.0.0.1", port, reconnectStrategy: false },
    ...(login === null ? {} : { username: login.name, password: login.password }),
  }).on("error", () => {}); // Ignore client error events: pending commands reject with the same error.
type Client = ReturnType<typeof clientOf>;

interface StartOptions {
  /** Extra redis.conf lines. */
  readonly lines?: readonly string[];
  /** The login that the agent's driver must use. */
  readonly login?: Login | null;
  /** The server's binary, if not the one in PATH. */
  readonly program?: string;
  readonly hasFile?: boolean;
  readonly managesConfigFile?: boolean;
  /** Directory in which the server's temporary directory is created. */
  readonly parentDirectory?: string;
  /** Default Redis options, passed to `RedisEngine`. */
  readonly defaults?: Readonly<Record<string, string>>;
}

/** A dedicated Redis server on loopback, in a temporary directory, with its driver. */
export class RedisServer implements TestInstance, AsyncDisposable {
  readonly self: Peer;
  readonly directory: string;
  readonly supervisor = new Supervisor({ clock: new SystemClock(), log: new RecordingLog() });
  /** The current driver's client of the lease watchdog. */
  watchdog!: LeaseExpiry;
  readonly #clock = new DriverClock();
  readonly #port: number;
  readonly #program: string;
  readonly #login: Login | null;
  readonly #defaults: Readonly<Record<string, string>>;
  readonly #managesConfigFile: boolean;
  #process: ChildProcess | null = null;
  #isWatched = false;
  #engine: RedisEngine;
  #application: Client | null = null;

  private constructor(
    directory: string,
    port: number,
    { login = null, defaults = {}, program = "redis-server", managesConfigFile = false }: StartOptions,
  ) {
    this.directory = directory;
    this.#port = port;
    this.#program = program;
    this.#login = login;
    this.#defaults = defaults;
    this.#managesConfigFile = managesConfigFile;
    this.self = { uuid: randomUUID(), address: `127.0.0.1:${port}` };
    this.#engine = this.#driver();
  }

  static async start(options: StartOptions = {}): Promise<RedisServer> {
    const { lines = [], hasFile = true, parentDirectory = tmpdir() } = options;
    const directory = await mkdtemp(join(parentDirectory, "muster-redis-"));
    const server = new RedisServer(directory, await freePort(), options);
    if (!hasFile) {
      await server.#run(["--port", String(server.#port), "--dir", directory]);
      return server;
    }
    const configuration = [
      `port ${server.#port}`,
      "bind 127.0.0.1",
      `dir ${directory}`,
      "repl-diskless-sync-delay 0",
      "repl-ping-replica-period 3600", // Suppress replication pings, which would advance the primary's position.
      `user ${TESTER.name} on >${TESTER.password} ~* +@all`,
      ...lines,
    ];
    await writeFile(server.file, `${configuration.join("\n")}\n`);
    await server.#run();
    return server;
  }

  get file(): string {
    return join(this.directory, "redis.conf");
  }

  get localStatePath(): string {
    return join(this.directory, "agent.json");
  }

  get engine(): RedisEngine {
    return this.#engine;
  }

  /** Rejects if the fence refuses the write or holds it. */
  async write(key: string, value: string): Promise<void> {
    const client = await this.#asApplication();
    const written = client.sendCommand(["SET", key, value]).then(() => true);
    while (!(await Promise.race([written, pause(100, false)])))
      if ((await this.isFenced().catch(() => false)) && client.isOpen) client.destroy();
  }

  async isFenced(): Promise<boolean> {
    return (await this.option(REPLICAS_NEEDED)) === FENCE_REPLICA_COUNT;
  }

  async blockedClients(): Promise<number> {
    return Number(/blocked_clients:(\d+)/.exec(String(await this.send(["INFO", "clients"])))?.[1]);
  }

  async read(key: string): Promise<string | null> {
    return (await this.#asApplication()).sendCommand(["GET", key]);
  }

  /** Sends a command on the application user's shared connection. */
  async sendAsApplication(command: readonly string[]): Promise<unknown> {
    return (await this.#asApplication()).sendCommand([...command]);
  }

  async option(name: string): Promise<string> {
    const [, value] = (await this.send(["CONFIG", "GET", name])) as string[];
    return value ?? "";
  }

  canLogIn(login: Login): Promise<boolean> {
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

  /** Returns the `ACL LIST` entries, each with its rules sorted for stable comparison. */
  async users(): Promise<readonly string[]> {
    const users = (await this.send(["ACL", "LIST"])) as string[];
    return users.map((user) => user.split(" ").toSorted().join(" "));
  }

  /** Opens a separate, disposable connection to the server. */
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
    this.#clock.isRedisFrozen = true;
  }

  /** Pauses Redis with SIGSTOP at a moment when it is idle, waiting for clients. */
  async freezeIdle(): Promise<void> {
    await freezeIdle(this.#process?.pid ?? 0);
  }

  get watchdogDirectory(): string {
    return join(this.directory, "watchdog");
  }

  get watchdogPid(): number {
    return this.supervisor.pidOf(this.watchdogDirectory) ?? expect.unreachable("no watchdog is running");
  }

  /** Starts the lease watchdog, which fences a primary that has no lease. */
  async startWatchdog(): Promise<void> {
    this.#isWatched = true;
    this.watchdog.start();
    const isSettled = async () => this.watchdog.isReady && (await this.isFenced());
    await vi.waitFor(async () => expect(await isSettled()).toBe(true), { timeout: 30_000 });
    // Until the first lease, the watchdog would close all connections every second. An agent retries; tests do not.
    await this.watchdog.release();
  }

  /** Kills the lease watchdog, as the OOM killer might. The supervisor restarts it. */
  killWatchdog(): Promise<void> {
    return this.supervisor.kill(this.watchdogDirectory, STOP);
  }

  thaw(): void {
    this.#process?.kill("SIGCONT");
    this.#clock.isRedisFrozen = false;
  }

  async restart(): Promise<void> {
    this.thaw();
    await this.#end("SIGTERM");
    await this.#run();
  }

  /** Deletes the data files and the position file, simulating a replaced disk. */
  async removeData(): Promise<void> {
    for (const name of ["dump.rdb", "appendonly.aof", "appendonlydir", POSITION_FILE])
      await rm(join(this.directory, name), { recursive: true, force: true });
  }

  /** Returns the replication position file that the agent stores next to the data. */
  readPositionFile(): Promise<string> {
    return readFile(join(this.directory, POSITION_FILE), "latin1");
  }

  /** Returns the contents of redis.conf and of the agent's local state file. */
  files(): Promise<readonly string[]> {
    return Promise.all([readFile(this.file, "utf8"), readFile(this.localStatePath, "utf8")]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.supervisor.end(this.watchdogDirectory, STOP);
    await this.kill();
    if (this.#application?.isOpen === true) this.#application.destroy();
    await this.#engine[Symbol.asyncDispose]();
    await rm(this.directory, { recursive: true });
  }

  /** Returns the application user's shared connection, reconnecting if it has dropped. */
  async #asApplication(): Promise<Client> {
    if (this.#application?.isReady === true) return this.#application;
    this.#application = clientOf(this.#port, APPLICATION);
    await this.#application.connect();
    return this.#application;
  }

  #driver(): RedisEngine {
    const { supervisor, directory, watchdogDirectory } = this;
    const localState = redisStateFile(this.localStatePath);
    const access = { ...DEFAULT_ACCESS, login: this.#login };
    const options = { host: "127.0.0.1", port: this.#port, directory, watchdogDirectory, localState };
    this.watchdog = new LeaseExpiry({ clock: new SystemClock(), supervisor }, options);
    this.watchdog.access = access;
    if (this.#isWatched) this.watchdog.start();
    return new RedisEngine(
      { clock: this.#clock, watchdog: this.watchdog },
      {
        uuid: this.self.uuid,
        locate: permissiveLocator,
        host: "127.0.0.1",
        port: this.#port,
        access: async () => access,
        ownership: UNMANAGED_OWNERSHIP,
        localState,
        defaults: this.#defaults,
        managesConfigFile: this.#managesConfigFile,
      },
    );
  }

  async #run(args: readonly string[] = [this.file]): Promise<void> {
    const process = spawn(this.#program, args, { stdio: ["ignore", "pipe", "inherit"] });
    this.#process = process;
    const outputLines: string[] = [];
    for await (const line of createInterface(process.stdout)) {
      outputLines.push(line);
      if (line.includes("Ready to accept connections")) {
        process.stdout.resume();
        return;
      }
    }
    throw new Error(`redis-server has ended:\n${outputLines.join("\n")}`);
  }

  async #end(signal: NodeJS.Signals): Promise<void> {
    const process = this.#process;
    this.#process = null;
    if (process === null || process.exitCode !== null || process.signalCode !== null) return;
    process.kill(signal);
    await once(process, "exit");
  }
}
