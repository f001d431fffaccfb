import { randomBytes, randomInt } from "node:crypto";

import { createClient } from "redis";

import type { Login } from "#shared/databases/desired-state.ts";
import { TarantoolProcess } from "#test/integration/engines/tarantool-fixture.ts";

/** With its key, a record takes about 1 KiB. Values are random, so that snapshots cannot compress them. */
const VALUE_BYTES = 1000;
export const RECORDS_PER_MB = 1024;
const FILL_BATCH = 4096;

export interface Endpoint {
  readonly address: string;
  readonly login: Login;
}

/** Records that give a database its size, and a numbered marker for each later write. */
export interface Dataset extends AsyncDisposable {
  readonly records: number;
  fill(at: Endpoint): Promise<void>;
  /** Stores a marker and overwrites `count` random records, in one transaction. */
  write(at: Endpoint, marker: number, count: number): Promise<void>;
  read(at: Endpoint): Promise<{ readonly records: number; readonly markers: readonly number[] }>;
}

const clientOf = ({ address, login }: Endpoint) =>
  createClient({
    RESP: 2,
    url: `redis://${login.name}:${encodeURIComponent(login.password)}@${address}`,
    socket: { reconnectStrategy: false },
  }).on("error", () => {}); // Pending commands reject with the same error.

/** Sends one command on a connection of its own. */
export async function askRedis<T = string>(at: Endpoint, ...command: (string | Buffer)[]): Promise<T> {
  const client = clientOf(at);
  try {
    return await (await client.connect()).sendCommand<T>(command);
  } finally {
    if (client.isOpen) client.destroy();
  }
}

export function redisDataset(megabytes: number): Dataset {
  const records = megabytes * RECORDS_PER_MB;
  const value = randomBytes(VALUE_BYTES);
  const clients = new Map<string, ReturnType<typeof clientOf>>();
  return {
    records,
    async fill(at) {
      const script = "for id = ARGV[1], ARGV[2] - 1 do redis.call('set', id, ARGV[3]) end";
      for (let id = 0; id < records; id += FILL_BATCH)
        await askRedis(
          at,
          "EVAL",
          script,
          "0",
          String(id),
          String(Math.min(records, id + FILL_BATCH)),
          value,
        );
    },
    async write(at, marker, count) {
      let client = clients.get(at.address);
      if (client?.isReady !== true) clients.set(at.address, (client = await clientOf(at).connect()));
      const pairs = Array.from({ length: count }, () => [String(randomInt(records)), value]).flat();
      await client
        .multi()
        .addCommand(["MSET", ...pairs])
        .rPush("markers", String(marker))
        .exec();
    },
    read: async (at) => ({
      records: (await askRedis<number>(at, "DBSIZE")) - 1,
      markers: (await askRedis<string[]>(at, "LRANGE", "markers", "0", "-1")).map(Number),
    }),
    async [Symbol.asyncDispose]() {
      for (const client of clients.values()) if (client.isOpen) client.destroy();
    },
  };
}

const LUA = {
  create: "for _, name in ipairs({...}) do box.schema.space.create(name):create_index('primary') end",
  fill: `local from, to = ...
    local random = require('digest').urandom
    box.atomic(function() for id = from, to - 1 do box.space.records:replace({id, random(${VALUE_BYTES})}) end end)`,
  write: `local marker, count, records = ...
    local random = require('digest').urandom
    box.atomic(function()
      for _ = 1, count do box.space.records:replace({math.random(records) - 1, random(${VALUE_BYTES})}) end
      box.space.markers:replace({marker})
    end)`,
  read: `local markers = box.space.markers:pairs():map(function(row) return row[1] end):totable()
    return {records = box.space.records:len(), markers = markers}`,
};

export async function tarantoolDataset(megabytes: number): Promise<Dataset> {
  const records = megabytes * RECORDS_PER_MB;
  const client = await TarantoolProcess.startClient();
  const run = ({ address, login }: Endpoint, code: string, ...values: unknown[]) =>
    client.evalAt(address, login, code, ...values);
  return {
    records,
    async fill(at) {
      await run(at, LUA.create, "records", "markers");
      for (let id = 0; id < records; id += FILL_BATCH)
        await run(at, LUA.fill, id, Math.min(records, id + FILL_BATCH));
    },
    async write(at, marker, count) {
      await run(at, LUA.write, marker, count, records);
    },
    read: (at) => run(at, LUA.read) as ReturnType<Dataset["read"]>,
    [Symbol.asyncDispose]: () => client[Symbol.asyncDispose](),
  };
}
