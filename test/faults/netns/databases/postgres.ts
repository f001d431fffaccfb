import { connect } from "node:net";
import { join } from "node:path";

import { Client, DatabaseError } from "pg";

import type { DatabaseAccess, DatabaseList } from "#shared/contract/databases.ts";
import { AUTH, untilJobSucceeds, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";

import {
  RESPONSE_TIMEOUT_MS,
  withTimeout,
  type CallResult,
  type ClientFactory,
  type DatabaseClient,
} from "./clients.ts";
import type { DurabilityMode } from "./harness.ts";
import type { TrialDatabase } from "./trial-engines.ts";

const NAME = "shop";
/** The SQLSTATE of a write on a standby. After any other error, a commit may have happened. */
const READ_ONLY = "25006";

/** Creates a database with a replica on each host. Returns the replicas in the order of the hosts. */
export async function createPostgres(
  agents: readonly AgentProcess[],
  durability: DurabilityMode,
): Promise<readonly (TrialDatabase & { readonly uuid: string })[]> {
  const [first] = agents as [AgentProcess];
  const body = {
    name: NAME,
    engine: "postgres",
    memory_mb: 128,
    disk_mb: 256,
    replicas: agents.length,
    durability,
    password: APPLICATION.password,
  };
  await first.until("the hosts have room for the database", async () => {
    const response = await first.call("/muster/v1/databases", { method: "POST", auth: AUTH, body });
    if (response.status === 202) await untilJobSucceeds(first, response);
    return response.status === 202;
  });
  const { databases } = (await first.get("/muster/v1/databases")).json as DatabaseList;
  const { nodes } = (await first.get(`/muster/v1/databases/sets/${NAME}`)).json as DatabaseAccess;
  return agents.map((host) => {
    const uuid = databases.find((one) => one.host === host.name && one.called === NAME)?.uuid ?? "";
    const address = nodes.find((one) => one.host === host.name)?.address ?? "";
    const workDir = join(host.dir, "databases", NAME);
    return { host, kind: "postgres", name: `postgres-${host.name}`, address, workDir, uuid };
  });
}

export const POSTGRES_CLIENTS: ClientFactory = {
  open: (socket) => new PostgresClient(socket),
  openProxy() {
    throw new Error("PostgreSQL keeps its promises on every replica's own port");
  },
  prepare: (primary) =>
    (primary as PostgresClient).query(
      "CREATE TABLE IF NOT EXISTS kept (key text PRIMARY KEY, value text)",
      [],
      () => null,
    ),
  [Symbol.asyncDispose]: async () => {},
};

type Row = readonly [string, string];

class PostgresClient implements DatabaseClient {
  readonly #path: string;
  /** Connections that no call is using. A writer and a reader share this client, and a commit may wait for long. */
  readonly #idle: Client[] = [];

  constructor(path: string) {
    this.#path = path;
  }

  isPrimary(): Promise<CallResult<boolean>> {
    return this.query("SELECT pg_is_in_recovery()::text", [], ([row]) => row?.[0] === "false");
  }

  write(key: string, value: string): Promise<CallResult<unknown>> {
    return this.query("INSERT INTO kept VALUES ($1, $2)", [key, value], () => null);
  }

  remove(keys: readonly string[]): Promise<CallResult<unknown>> {
    return this.query("DELETE FROM kept WHERE key = ANY ($1)", [keys], () => null);
  }

  has(keys: readonly string[]): Promise<CallResult<readonly string[]>> {
    return this.query("SELECT key FROM kept WHERE key = ANY ($1)", [keys], (rows) =>
      rows.map(([key]) => key),
    );
  }

  all(): Promise<CallResult<readonly Row[]>> {
    return this.query("SELECT key, value FROM kept ORDER BY key", [], (rows) => rows);
  }

  close(): void {
    for (const client of this.#idle.splice(0)) client.connection.stream.destroy();
  }

  async query<T>(text: string, values: unknown[], read: (rows: readonly Row[]) => T): Promise<CallResult<T>> {
    const known = this.#idle.pop();
    const client = known ?? this.#newClient();
    let isSent = false;
    try {
      if (known === undefined) await client.connect();
      isSent = true;
      const { rows } = await withTimeout(client.query<[string, string]>({ text, values, rowMode: "array" }));
      this.#idle.push(client);
      return { type: "done", value: read(rows) };
    } catch (error) {
      client.connection.stream.destroy();
      const isRefused = error instanceof DatabaseError && error.code === READ_ONLY;
      return { type: isSent ? (isRefused ? "refused" : "unknown") : "away", message: String(error) };
    }
  }

  #newClient(): Client {
    // The library would derive a socket's path from a port number.
    const stream = () => {
      const socket = connect(this.#path);
      return Object.assign(socket, { connect: () => socket });
    };
    const login = { user: NAME, password: APPLICATION.password, database: NAME };
    // Pending queries reject with the same error.
    return new Client({ ...login, ssl: false, stream, connectionTimeoutMillis: RESPONSE_TIMEOUT_MS }).on(
      "error",
      () => {},
    );
  }
}
