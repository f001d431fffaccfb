import { Client } from "pg";

import type { Login } from "#agent/databases/engines/engine-interface.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import { untilJobSucceeds, type AgentProcess } from "./agent-processes.ts";

export const ENGINE_KINDS: readonly EngineKind[] = ["redis", "tarantool", "postgres"];

export type KeyClient = Pick<TestClient, "write" | "missing"> & AsyncDisposable;

/** A `safe` database with a replica on each of three hosts. */
export class SafeDatabase {
  readonly engine: EngineKind;
  readonly name: string;
  readonly #agents: readonly AgentProcess[];
  readonly #access: DatabaseAccess;

  private constructor(engine: EngineKind, agents: readonly AgentProcess[], access: DatabaseAccess) {
    this.engine = engine;
    this.name = nameOf(engine);
    this.#agents = agents;
    this.#access = access;
  }

  static async create(agents: readonly AgentProcess[], engine: EngineKind): Promise<SafeDatabase> {
    const [first] = agents as [AgentProcess];
    const body = { name: nameOf(engine), engine, replicas: 3, memory_mb: 128, durability: "safe" };
    await untilJobSucceeds(first, await first.post("/muster/v1/databases", body));
    return new SafeDatabase(engine, agents, await accessAt(first, nameOf(engine)));
  }

  /** Returns the address of a host's proxy port. */
  portAt({ address }: AgentProcess): string {
    return `${address}:${this.#access.port}`;
  }

  /** Returns the address of a host's replica. */
  replicaAt({ name }: AgentProcess): string {
    return this.#access.nodes.find(({ host }) => host === name)?.address ?? "";
  }

  /** Returns a client that does one thing at a time. */
  async connect(): Promise<KeyClient> {
    const login = { name: this.#access.user ?? "", password: this.#access.password ?? "" };
    if (this.engine === "tarantool") return TarantoolClient.start(login);
    return this.engine === "redis" ? new RedisClient(login) : new PostgresClient(login);
  }

  /** Returns the primary's host, once all other replicas follow it. */
  async settled(): Promise<AgentProcess> {
    const [first] = this.#agents as [AgentProcess];
    let primary: AgentProcess | undefined;
    await first.until(`all replicas of ${this.engine} follow a primary`, async () => {
      const { nodes } = await accessAt(first, this.name);
      primary = this.#agents.find(({ name }) => name === nodes.find((one) => one.takes_writes)?.host);
      return primary !== undefined && nodes.every(({ state }) => state === "writes" || state === "follows");
    });
    return primary as AgentProcess;
  }

  async movePrimaryTo(host: AgentProcess): Promise<void> {
    while ((await this.settled()) !== host) {
      const path = `/muster/v1/databases/sets/${this.name}/switch`;
      await untilJobSucceeds(host, await host.post(path, { to: host.name }));
    }
  }
}

const nameOf = (engine: EngineKind): string => `safe-${engine}`;

async function accessAt(agent: AgentProcess, name: string): Promise<DatabaseAccess> {
  return (await agent.get(`/muster/v1/databases/sets/${name}`)).json as DatabaseAccess;
}

class PostgresClient implements KeyClient {
  readonly #login: Login;
  readonly #clients = new Map<string, Client>();
  #hasTable = false;

  constructor(login: Login) {
    this.#login = login;
  }

  async write(address: string, key: string, value: string): Promise<void> {
    if (!this.#hasTable) await this.#query(address, "CREATE TABLE IF NOT EXISTS kept (key text, value text)");
    this.#hasTable = true;
    await this.#query(address, "INSERT INTO kept VALUES ($1, $2)", [key, value]);
  }

  async missing(address: string, keys: readonly string[]): Promise<readonly string[]> {
    const rows = await this.#query(address, "SELECT unnest($1::text[]) AS key EXCEPT SELECT key FROM kept", [
      keys,
    ]);
    return rows.map(({ key }) => key);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const client of this.#clients.values()) client.connection.stream.destroy();
  }

  async #query(address: string, text: string, values: unknown[] = []): Promise<readonly { key: string }[]> {
    let client = this.#clients.get(address);
    try {
      if (client === undefined) {
        const { name, password } = this.#login;
        const url = `postgresql://${name}:${encodeURIComponent(password)}@${address}/${name}`;
        this.#clients.set(address, (client = new Client(url).on("error", () => {})));
        await client.connect();
      }
      return (await client.query<{ key: string }>(text, values)).rows;
    } catch (error) {
      client?.connection.stream.destroy();
      this.#clients.delete(address);
      throw error;
    }
  }
}
