import { spawn, type ChildProcess } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { closeSync, openSync } from "node:fs";
import { mkdtemp, readdir, readlink, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { Client } from "pg";
import { expect, vi } from "vitest";

import type { Login, Peer } from "#agent/databases/engines/engine-interface.ts";
import type { TlsFiles } from "#agent/databases/engines/postgres/cluster-tls.ts";
import { PostgresEngine } from "#agent/databases/engines/postgres/driver.ts";
import { LocalControl } from "#agent/databases/engines/postgres/local-control.ts";
import { GUARD_COMMAND } from "#agent/databases/engines/postgres/process-setup.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import type { EngineHarness, TestInstance } from "#test/support/suites/database-engines.ts";
import { POSTGRES_OPTIONS } from "#shared/model/postgres-options.ts";

const HOST = "127.0.0.1";
const LONG_MS = 30_000;
/** How long a client waits for a server that is suspended, or for a commit that no replica confirms. */
const CLIENT_MS_MAX = 3000;
const UNDEFINED_TABLE = "42P01";

/** One session of an application. */
export async function connectToPostgres(url: string) {
  const timeouts = { connectionTimeoutMillis: CLIENT_MS_MAX, query_timeout: CLIENT_MS_MAX };
  const client = new Client({ connectionString: url, ...timeouts }).on("error", () => {});
  await client.connect();
  const unlessMissing = (error: Error & { code?: string }): null => {
    if (error.code === UNDEFINED_TABLE) return null;
    throw error;
  };
  return {
    client,
    async write(key: string, value: string): Promise<void> {
      const upsert = () =>
        client.query("INSERT INTO entries VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = $2", [
          key,
          value,
        ]);
      if ((await upsert().catch(unlessMissing)) !== null) return;
      await client.query("CREATE TABLE entries (key text PRIMARY KEY, value text)");
      await upsert();
    },
    async read(key: string): Promise<string | null> {
      const result = await client
        .query("SELECT value FROM entries WHERE key = $1", [key])
        .catch(unlessMissing);
      return (result?.rows[0]?.value as string | undefined) ?? null;
    },
    async [Symbol.asyncDispose](): Promise<void> {
      client.connection.stream.destroy();
    },
  };
}

/** A PostgreSQL under its guard in a temporary directory, and its driver. Nothing restarts the guard by itself. */
export class PostgresReplica implements TestInstance, AsyncDisposable {
  readonly self: Peer;
  readonly workDir: string;
  readonly port: number;
  control: LocalControl;
  engine: PostgresEngine;
  tlsFiles: TlsFiles = () => Promise.reject(new Error("the test has no CA"));
  #guard: ChildProcess | null = null;

  private constructor(workDir: string, port: number) {
    this.self = { uuid: randomUUID(), address: `${HOST}:${port}` };
    this.workDir = workDir;
    this.port = port;
    [this.control, this.engine] = this.#driver();
  }

  static async start(): Promise<PostgresReplica> {
    const replica = new PostgresReplica(await mkdtemp(join(tmpdir(), "muster-postgres-")), await freePort());
    await replica.restart();
    return replica;
  }

  get guard(): ChildProcess {
    if (this.#guard === null) throw new Error("the guard is not running");
    return this.#guard;
  }

  connect({ name, password }: Login = APPLICATION, database = name) {
    return connectToPostgres(
      `postgresql://${name}:${encodeURIComponent(password)}@${this.self.address}/${database}`,
    );
  }

  async write(key: string, value: string): Promise<void> {
    await using session = await this.connect();
    await session.write(key, value);
  }

  async read(key: string): Promise<string | null> {
    await using session = await this.connect();
    return await session.read(key);
  }

  async option(name: string): Promise<string> {
    await using session = await this.connect();
    if (name === POSTGRES_OPTIONS.memory)
      return String(
        4 *
          Number(
            (await session.client.query("SELECT pg_size_bytes(current_setting('shared_buffers')) AS bytes"))
              .rows[0].bytes,
          ),
      );
    return String((await session.client.query("SELECT current_setting($1) AS value", [name])).rows[0].value);
  }

  async canLogIn(login: Login): Promise<boolean> {
    await using session = await this.connect(login).catch(() => null);
    return session !== null;
  }

  /** Returns the pids of the server's processes. */
  async pids(): Promise<number[]> {
    const pids = (await readdir("/proc")).filter((name) => /^\d+$/.test(name));
    const directories = await Promise.all(pids.map((pid) => readlink(`/proc/${pid}/cwd`).catch(() => "")));
    return pids.filter((_, at) => directories[at] === join(this.workDir, "data")).map(Number);
  }

  async reopen(): Promise<void> {
    await this.engine[Symbol.asyncDispose]();
    [this.control, this.engine] = this.#driver();
  }

  async kill(): Promise<void> {
    const guard = this.#guard;
    this.#guard = null;
    if (guard?.pid !== undefined && guard.exitCode === null && guard.signalCode === null) {
      process.kill(-guard.pid, "SIGKILL");
      await once(guard, "exit");
    }
    await vi.waitFor(async () => expect(await this.pids()).toEqual([]), LONG_MS);
  }

  async restart(): Promise<void> {
    await this.kill();
    const log = openSync(join(this.workDir, "output.log"), "a");
    const [program, ...args] = GUARD_COMMAND;
    this.#guard = spawn(program, args, { cwd: this.workDir, detached: true, stdio: ["ignore", log, log] });
    closeSync(log);
    await vi.waitFor(() => this.control.guard({ type: "state" }), LONG_MS);
  }

  async freeze(): Promise<void> {
    this.guard.kill("SIGSTOP");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill();
    await this.engine[Symbol.asyncDispose]();
    await rm(this.workDir, { recursive: true });
  }

  #driver(): [LocalControl, PostgresEngine] {
    const clock = new SystemClock();
    const control = new LocalControl(
      {
        clock,
        tlsFiles: (trust) => this.tlsFiles(trust),
        retainRewoundWal: async () => {},
        damageFile: join(this.workDir, "damage.json"),
      },
      this,
    );
    const { uuid, address: listen } = this.self;
    return [control, new PostgresEngine({ clock, control }, { uuid, listen, waitMs: LONG_MS })];
  }
}

export async function postgresHarness(): Promise<EngineHarness> {
  const replicas = new AsyncDisposableStack();
  return {
    changeable: { name: "default_statistics_target", value: 77 },
    refused: { name: "work_mem", value: "plenty" },
    start: async () => replicas.use(await PostgresReplica.start()),
    [Symbol.asyncDispose]: () => replicas.disposeAsync(),
  };
}
