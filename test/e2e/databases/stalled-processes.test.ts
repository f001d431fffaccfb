import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { selectSeeds } from "#test/sim/seeds.ts";
import { pidIn } from "#test/support/database-hosts.ts";
import { TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { ENGINE_KINDS, SafeDatabase, type KeyClient } from "#test/support/fleet/safe-databases.ts";

// Goal: a `safe` database loses no acknowledged write, whichever of muster's processes stall while the engines run.
// Method: three hosts run each engine, and a client of each writes through every host. A seed moves the primaries to
// one host, and sends SIGSTOP to some processes there, and at times elsewhere. SIM_SEED=k replays one.

const LONG = { timeout: 90_000, interval: 100 };
const WRITE_EVERY_MS = 5;
const RETRY_MS = 50;
/** From less than a lease to beyond a failover after the long lease of a busy host. */
const STALL_MS = [1000, 14_000] as const;

/** Finds the processes of each kind on a host. */
const PROCESSES: Record<string, (host: AgentProcess) => Promise<readonly (number | null)[]>> = {
  agent: async ({ pid }) => [pid],
  watchdog: async ({ dir }) => [await pidIn(join(dir, "watchdog"))],
  guards: async ({ dir }) => [
    await pidIn(join(dir, "databases", "safe-postgres")),
    ...(await childrenOf(await pidIn(join(dir, "watchdog")))),
    ...(await childrenOf(await pidIn(join(dir, "databases", "safe-tarantool")))),
  ],
  proxy: async ({ dir }) => [await pidIn(join(dir, "forwarder"))],
};

const COMBINATIONS = 2 ** Object.keys(PROCESSES).length - 1;

async function childrenOf(pid: number | null): Promise<number[]> {
  const text = await readFile(`/proc/${pid}/task/${pid}/children`, "utf8").catch(() => "");
  return text.match(/\d+/g)?.map(Number) ?? [];
}

function signal(pids: readonly number[], name: NodeJS.Signals): void {
  for (const pid of pids) {
    try {
      process.kill(pid, name);
    } catch {
      // Muster has replaced the process meanwhile.
    }
  }
}

const stack = new AsyncDisposableStack();
let hosts: AgentProcess[];
const databases: SafeDatabase[] = [];
const writers: { database: SafeDatabase; address: string; client: KeyClient }[] = [];

beforeAll(async () => {
  hosts = await stack.use(await TestFleet.create()).startCluster(3);
  for (const engine of ENGINE_KINDS) {
    const database = await SafeDatabase.create(hosts, engine);
    databases.push(database);
    for (const address of hosts.map((host) => database.portAt(host))) {
      const client = stack.use(await database.connect());
      await vi.waitFor(() => client.write(address, address, "x"), LONG);
      writers.push({ database, address, client });
    }
  }
}, 240_000);
afterAll(() => stack.disposeAsync());

test.each(selectSeeds(30, 2))(
  "no acknowledged write is lost (SIM_SEED=%i)",
  { timeout: 300_000 },
  async (seed) => {
    const prng = new Prng(seed);
    const target = prng.pick(hosts);
    for (const database of databases) await database.movePrimaryTo(target);

    const enough = new AbortController();
    using _ = { [Symbol.dispose]: () => enough.abort() };
    // Such a client stays with the old primary whatever the proxies learn. Redis takes writes only at its proxy port.
    await using direct = new AsyncDisposableStack();
    const pinned = [];
    for (const database of databases.filter(({ engine }) => engine !== "redis"))
      pinned.push({
        database,
        address: database.replicaAt(target),
        client: direct.use(await database.connect()),
      });
    const runs = [...writers, ...pinned].map((writer) => ({ ...writer, acknowledged: [] as string[] }));
    const writing = runs.map(async ({ client, address, acknowledged }) => {
      for (let n = 0; !enough.signal.aborted; n += 1) {
        const key = `${seed} ${address} ${n}`;
        await client.write(address, key, "x").then(
          () => acknowledged.push(key),
          () => sleep(RETRY_MS),
        );
        await sleep(WRITE_EVERY_MS);
      }
    });
    const untilWritten = (some: typeof runs): Promise<unknown> => {
      const before = some.map(({ acknowledged }) => acknowledged.length);
      return vi.waitUntil(() => some.every((run, at) => run.acknowledged.length > (before[at] ?? 0)), LONG);
    };
    await untilWritten(runs);

    // The seeds take the primaries' host through all combinations, the largest first. In the first round, only that
    // host stalls, and for long enough that a failover happens.
    const isFirstRound = seed <= COMBINATIONS;
    const kinds = Object.entries(PROCESSES);
    const stalled = hosts.flatMap((host) =>
      kinds
        .filter((_kind, bit) =>
          host === target
            ? (((seed - 1) % COMBINATIONS) >> (3 - bit)) % 2 === 0
            : !isFirstRound && prng.chance(0.15),
        )
        .map(([name, find]) => ({ host, name, find, ms: prng.between(...STALL_MS) })),
    );
    const found = await Promise.all(stalled.map(({ host, find }) => find(host)));
    const pids = found.map((some) => some.filter((pid) => pid !== null));
    expect(stalled.filter((_one, at) => pids[at]?.length === 0)).toEqual([]);
    signal(pids.flat(), "SIGSTOP");
    const leastMs = isFirstRound ? STALL_MS[1] : 0;
    await Promise.all(
      stalled.map(({ ms }, at) => sleep(Math.max(ms, leastMs)).then(() => signal(pids[at] ?? [], "SIGCONT"))),
    );

    for (const database of databases) await database.settled();
    await untilWritten(runs.slice(0, writers.length));
    enough.abort();
    await Promise.all(writing);
    const what = stalled.map(({ host, name }) => `${name} on ${host.name}`).join(", ");
    for (const { database, client, acknowledged } of runs) {
      const lost = await vi.waitFor(() => client.missing(database.portAt(target), acknowledged), LONG);
      expect.soft(lost.length, `${database.engine}, after a stall of ${what}`).toBe(0);
    }
  },
);
