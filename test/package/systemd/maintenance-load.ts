import { randomUUID } from "node:crypto";

import { expect } from "vitest";

import type { SystemdHosts } from "./hosts.ts";

// Runs maintenance-client.py on some hosts around an action. Times are epoch milliseconds; all hosts share one clock.

export const CLIENT_FILE = new URL("maintenance-client.py", import.meta.url).pathname;
/** Requests to the slow application take this long, which is longer than the agent takes to stop by itself. */
export const SLOW_REQUEST_S = 7;

export interface CheckedDatabase {
  readonly name: string;
  readonly port: number;
  readonly password: string;
  /** The user that may write at a primary's own port. */
  readonly directUser: string;
  /** `HOST:PORT` of each replica. */
  readonly replicas: readonly string[];
}

interface Period {
  readonly from: number;
  /** Null if the period lasted to the end. */
  readonly to: number | null;
}

interface Failure extends Period {
  readonly error: string;
}

interface ClientOutput {
  readonly requests: readonly { name: string; count: number; failures: readonly Failure[] }[];
  readonly writers: readonly {
    database: string;
    acknowledged: readonly number[];
    /** Each run of `count` failed writes, from the acknowledged write before it to the one after it. */
    failures: readonly (Failure & { count: number })[];
    /** The longest time between two acknowledged writes. */
    pauseMs: number;
    isIdleOpen: boolean;
  }[];
  readonly probes: readonly { database: string; address: string; periods: readonly Period[] }[];
}

export interface LoadResult {
  readonly requests: readonly (ClientOutput["requests"][number] & { readonly host: string })[];
  /** `lost` counts the acknowledged writes that the database lacks afterwards. */
  readonly writers: readonly (Omit<ClientOutput["writers"][number], "acknowledged"> & {
    readonly host: string;
    readonly count: number;
    readonly lost: number;
  })[];
  readonly probes: ClientOutput["probes"];
}

export const overlaps = (a: Period, b: Period): boolean =>
  a.from <= (b.to ?? Infinity) && b.from <= (a.to ?? Infinity);

/** Runs `action` while the clients on the hosts `from` are at work. The first of them also probes every replica. */
export async function underLoad(
  hosts: SystemdHosts,
  { from, databases }: { readonly from: readonly string[]; readonly databases: readonly CheckedDatabase[] },
  action: () => Promise<void>,
): Promise<LoadResult> {
  const run = randomUUID();
  const stopFile = `/srv/stop-${run}`;
  const ask = ({ name, port, password }: CheckedDatabase, host: string, command: string) =>
    hosts.run(host, `redis-cli -e -p ${port} --user ${name} --pass ${password} --no-auth-warning ${command}`);
  /** Waits for more writes from every client. */
  const untilMoreWrites = async (): Promise<void> => {
    for (const [host, database] of from.flatMap((name) => databases.map((one) => [name, one] as const))) {
      const count = async () => Number(await ask(database, host, `scard ${run}-${host}`));
      await expect.poll(count, { timeout: 120_000, interval: 500 }).toBeGreaterThan((await count()) + 50);
    }
  };
  const clients = Promise.all(
    from.map(async (host, index) => {
      const own = databases.map((one) => (index === 0 ? one : { ...one, replicas: [] }));
      const settings = JSON.stringify({ stopFile, key: `${run}-${host}`, databases: own });
      const output = await hosts.run(host, `python3 /srv/maintenance-client.py '${settings}'`);
      return { host, ...(JSON.parse(output) as ClientOutput) };
    }),
  );
  try {
    await Promise.race([clients, untilMoreWrites().then(action).then(untilMoreWrites)]);
  } finally {
    await Promise.all(from.map((host) => hosts.run(host, `touch ${stopFile}`)));
  }
  const outputs = await clients;
  const writers = outputs.flatMap(({ host, writers: own }) =>
    databases.map(async (database) => {
      const writer = own.find((one) => one.database === database.name);
      if (writer === undefined) throw new Error(`the writer of ${database.name} on ${host} has crashed`);
      const { acknowledged, ...rest } = writer;
      const stored = new Set((await ask(database, host, `smembers ${run}-${host}`)).split("\n").map(Number));
      const lost = acknowledged.filter((number) => !stored.has(number)).length;
      return { host, ...rest, count: acknowledged.length, lost };
    }),
  );
  return {
    requests: outputs.flatMap(({ host, requests }) => requests.map((one) => ({ host, ...one }))),
    writers: await Promise.all(writers),
    probes: outputs.flatMap(({ probes }) => probes),
  };
}

/** Returns the pairs of periods in which two replicas of a database both acknowledged writes. */
export function twoWritersIn({ probes }: LoadResult, database: string) {
  const all = probes
    .filter((one) => one.database === database)
    .flatMap(({ address, periods }) => periods.map((period) => ({ address, ...period })))
    // A period runs from its first reply to its last request, so that of a single write is empty.
    .filter(({ from, to }) => from <= (to ?? Infinity));
  if (all.length === 0) throw new Error(`no replica of ${database} accepted the probe's writes`);
  return all.flatMap((a) => all.filter((b) => a.address < b.address && overlaps(a, b)).map((b) => [a, b]));
}

export function summaryOf({ requests, writers }: LoadResult): string {
  const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);
  const failed = sum(requests.map(({ failures }) => failures.length));
  const databases = [...Map.groupBy(writers, ({ database }) => database)].map(
    ([name, own]) =>
      `${name}: ${sum(own.map(({ count }) => count))} writes, ` +
      `${sum(own.flatMap(({ failures }) => failures.map(({ count }) => count)))} failed, ` +
      `${sum(own.map(({ lost }) => lost))} lost, longest pause ${Math.max(...own.map(({ pauseMs }) => pauseMs))} ms`,
  );
  return [`${failed} of ${sum(requests.map(({ count }) => count))} requests failed`, ...databases].join("; ");
}
