import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { RedisClient, TarantoolClient } from "#test/integration/engines/database-clients.ts";
import { connectToPostgres } from "#test/integration/engines/postgres-fixture.ts";
import type { APPLICATION } from "#test/support/instances/application-login.ts";

import type { OldCluster } from "./old-cluster.ts";

/** A client of any engine, which connects again after a failure. */
export interface DatabaseClient extends AsyncDisposable {
  write(key: string, value: string): Promise<void>;
  read(key: string): Promise<string | null>;
}

type Login = typeof APPLICATION;

/** Connects to a Redis or Tarantool. It reads from the first address, and writes to whichever accepts that. */
export async function connectTo(
  engine: string | null,
  addresses: readonly string[],
  login: Login,
): Promise<DatabaseClient> {
  const client = engine === "redis" ? new RedisClient(login) : await TarantoolClient.start(login);
  return {
    write: (key, value) => Promise.any(addresses.map((address) => client.write(address, key, value))),
    read: (key) => client.read(addresses[0] ?? "", key),
    [Symbol.asyncDispose]: () => client[Symbol.asyncDispose](),
  };
}

/** Connects to a database's proxy port on the first host. */
export async function connectToProxy(cluster: OldCluster, name: string): Promise<DatabaseClient> {
  const { engine, port, user, password }: DatabaseAccess = await cluster.request(
    "GET",
    `/muster/v1/databases/sets/${name}`,
  );
  const address = `${cluster.hosts[0].address}:${port}`;
  const login = { name: user ?? "", password: password ?? "" };
  return engine === "postgres" ? postgresClient(address, login) : connectTo(engine, [address], login);
}

function postgresClient(address: string, { name, password }: Login): DatabaseClient {
  const url = `postgresql://${name}:${password}@${address}/${name}`;
  return {
    async write(key, value) {
      await using session = await connectToPostgres(url);
      await session.write(key, value);
    },
    async read(key) {
      await using session = await connectToPostgres(url);
      return await session.read(key);
    },
    async [Symbol.asyncDispose]() {},
  };
}
