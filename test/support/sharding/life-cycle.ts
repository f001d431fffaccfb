import { readFileSync } from "node:fs";

import { expect, vi } from "vitest";

import type { DatabaseAccess, ShardingStatus } from "#shared/contract/databases.ts";
import { DRAIN, type Operator, type ShardingHosts } from "./operators.ts";

const LONG = { timeout: 240_000, interval: 1000 };
const CLIENT = readFileSync(new URL("client.lua", import.meta.url), "utf8");

/** Runs the real vshard under writes: two shards, a third, a lost host, a drain and a restart. */
export async function runShardingLifeCycle(
  operatorOf: (hosts: ShardingHosts) => Operator,
  hosts: ShardingHosts,
): Promise<void> {
  const { run } = hosts;
  const operator = operatorOf(hosts);
  const status = async () => JSON.parse(await run("muster sharding status --json")) as ShardingStatus;
  const bucketsOf = ({ shards }: ShardingStatus) =>
    Object.fromEntries(shards.map(({ name, buckets }) => [name, buckets?.active]));
  const untilSettled = (buckets: Record<string, number>) =>
    vi.waitFor(async () => {
      const now = await status();
      expect([bucketsOf(now), now.doubled, now.missing], JSON.stringify(now)).toEqual([buckets, 0, 0]);
    }, LONG);
  const acknowledged = async () => Number(await run("wc -l <acknowledged"));
  const untilMoreWrites = async () => {
    const before = await acknowledged();
    await expect.poll(acknowledged, LONG).toBeGreaterThan(before + 1000);
  };

  const uri = await operator.setUp();
  await untilSettled({ shard1: 1500, shard2: 1500 });
  await run(`touch acknowledged; cat >client.lua <<'END'\n${CLIENT}END`);
  const startWriter = (firstId: number) =>
    run(`setsid tarantool client.lua write '${uri}' ${firstId} >>client.log 2>&1 </dev/null &`);
  await startWriter(0);
  await untilMoreWrites();

  await operator.addThird();
  const received = async () => bucketsOf(await status())["shard3"] ?? 0;
  const before = await received();
  await expect.poll(received, { ...LONG, interval: 100 }).toBeGreaterThan(before);
  await hosts.lose();
  await untilSettled({ shard1: 750, shard2: 750, shard3: 1500 });
  await untilMoreWrites();
  await hosts.bringBack();
  for (const name of ["shard1", "shard2", "shard3"])
    await vi.waitFor(async () => {
      const { nodes } = JSON.parse(await run(`muster databases show ${name} --json`)) as DatabaseAccess;
      expect(nodes).toMatchObject([{ state: "writes" }, { state: "follows" }, { state: "follows" }]);
    }, LONG);

  await expect(operator.removeFirst()).rejects.toThrow("Shard shard1 holds 750 buckets");
  expect(await run(`${DRAIN} 2>&1`)).toMatch(/buckets left: \d+[^]*shard1 is drained/);
  await operator.removeFirst();
  await untilMoreWrites();

  await hosts.restartAll();
  await untilSettled({ shard2: 1000, shard3: 2000 });
  await startWriter(1e9);
  await untilMoreWrites();
  await run("touch stop");
  const written = await acknowledged();
  const { intact, lost } = JSON.parse(await run(`tarantool client.lua check '${uri}'`)) as Record<
    string,
    number
  >;
  process.stdout.write(`read back ${intact} acknowledged writes, lost ${lost}\n`);
  expect(lost).toBe(0);
  expect(intact).toBeGreaterThanOrEqual(written);
  expect(await run("muster sharding")).toMatch(/^shard3 +2 +2000 +2000 /m);
}
