import { createClient } from "redis";

import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineHarness } from "#test/support/suites/database-engines.ts";
import { RedisServer } from "./redis-server-fixture.ts";
import { TarantoolHarness, TarantoolProcess } from "./tarantool-fixture.ts";
import { connectToPostgres, postgresHarness } from "./postgres-fixture.ts";

/** One connection of an application, through the engine's usual client library. It never reconnects. */
interface TestClient extends AsyncDisposable {
  write(key: string, value: string): Promise<unknown>;
  /** Returns the key's value, or null if it is not set. */
  read(key: string): Promise<unknown>;
}

interface ConformanceFixture {
  readonly harness: () => Promise<EngineHarness>;
  /** Rejects if the URL or its login is not accepted. */
  readonly connect: (url: string) => Promise<TestClient>;
}

/** What the conformance suite needs to test each engine. */
export const FIXTURES: Readonly<Record<EngineKind, ConformanceFixture>> = {
  redis: { harness: redisHarness, connect: connectToRedis },
  tarantool: { harness: () => TarantoolHarness.make(), connect: connectToTarantool },
  postgres: { harness: postgresHarness, connect: connectToPostgres },
};

async function redisHarness(): Promise<EngineHarness> {
  const servers = new AsyncDisposableStack();
  return {
    changeable: { name: "maxmemory-samples", value: 7 },
    refused: { name: "maxmemory", value: "plenty" },
    start: async () => servers.use(await RedisServer.start()),
    [Symbol.asyncDispose]: () => servers.disposeAsync(),
  };
}

async function connectToRedis(url: string): Promise<TestClient> {
  const client = createClient({ url, RESP: 2, socket: { reconnectStrategy: false } }).on("error", () => {});
  await client.connect();
  return {
    write: (key, value) => client.set(key, value),
    read: (key) => client.get(key),
    async [Symbol.asyncDispose]() {
      if (client.isOpen) client.destroy();
    },
  };
}

const CONNECT = "db = require('net.box').connect(...) assert(db:is_connected(), db.error)";
const WRITE = `
  local space = box.space.entries or box.schema.space.create('entries')
  space:create_index('primary', {parts = {1, 'string'}, if_not_exists = true})
  space:replace({...})
`;
const READ = "local entry = box.space.entries and box.space.entries:get((...)) return entry and entry[2]";

async function connectToTarantool(url: string): Promise<TestClient> {
  await using stack = new AsyncDisposableStack();
  const client = stack.use(await TarantoolProcess.startClient());
  await client.evalAsAdmin(CONNECT, url);
  const owned = stack.move();
  return {
    write: (key, value) => client.evalAsAdmin("return db:eval(...)", WRITE, [key, value]),
    read: (key) => client.evalAsAdmin("return db:eval(...)", READ, [key]),
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  };
}
