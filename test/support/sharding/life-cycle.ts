import { readFileSync } from "node:fs";

import { expect, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { ShardingStatus } from "#shared/model/sharding-status.ts";
import { blocksIn, commandsOf, mentioned, printed, readPage } from "#test/support/manual/doc-commands.ts";

// Follows docs/SHARDING.md with the real vshard, under writes: two shards, a third, a lost host, a drain and a restart.

/** Three hosts. The operator and the client are on the first. */
export interface ShardingHosts {
  readonly address: string;
  /** Lua to put before the application. */
  readonly preamble: string;
  /** The name of the host that gets lost. */
  readonly victim: string;
  readonly run: (script: string) => Promise<string>;
  /** Silences the victim without closing its connections. */
  lose(): Promise<void>;
  bringBack(): Promise<void>;
  restartAll(): Promise<void>;
}

const LONG = { timeout: 240_000, interval: 1000 };
const CLIENT = readFileSync(new URL("client.lua", import.meta.url), "utf8");

export async function runShardingLifeCycle(hosts: ShardingHosts): Promise<void> {
  const { run, victim } = hosts;
  const json = async <T>(command: string) => JSON.parse(await run(`${command} --json`)) as T;
  const status = () => json<ShardingStatus>("muster sharding status");
  const bucketsOf = ({ shards }: ShardingStatus) => Object.fromEntries(shards.map(({ name, buckets }) => [name, buckets?.active]));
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

  const application = `${hosts.preamble}${blocksIn(readPage("SHARDING"), "lua")[0]}`;
  await run(`cat >shop.lua <<'END'\n${application}\nEND\ncat >client.lua <<'END'\n${CLIENT}END`);
  await run(printed("SHARDING", "muster databases create shard1"));
  await untilSettled({ shard1: 1500, shard2: 1500 });
  const { user, password, port } = await json<DatabaseAccess>("muster databases show shop");
  const uri = `'${user}:${password}@${hosts.address}:${port}'`;
  await run(`touch acknowledged; setsid tarantool client.lua write ${uri} >client.log 2>&1 </dev/null &`);
  await run("echo 'p@ss/word:1' >new; muster databases logins rotate shard2 --grace 0 --new-password-file new");
  await run("muster sharding set --disbalance-threshold 0; muster topology apply");
  await untilMoreWrites();

  // The victim has the primaries of a source and of the destination.
  await run(printed("SHARDING", "muster databases create shard3"));
  for (const name of ["shard1", "shard3"]) {
    const { nodes } = await json<DatabaseAccess>(`muster databases show ${name}`);
    if (nodes[0]?.host !== victim) await run(`muster databases switchover ${name} --to ${victim}`);
  }
  const received = async () => bucketsOf(await status())["shard3"] ?? 0;
  const before = await received();
  await expect.poll(received, { ...LONG, interval: 100 }).toBeGreaterThan(before);
  await hosts.lose();
  await untilSettled({ shard1: 750, shard2: 750, shard3: 1500 });
  await untilMoreWrites();
  await hosts.bringBack();

  const [drain, remove] = commandsOf(printed("SHARDING", "muster sharding drain"), 2);
  await expect(run(remove)).rejects.toThrow("Shard shard1 holds 750 buckets");
  expect(await run(`${drain} 2>&1`)).toMatch(/buckets left: \d+[^]*shard1 is drained/);
  await run(remove);
  await untilMoreWrites();

  await hosts.restartAll();
  await untilSettled({ shard2: 1000, shard3: 2000 });
  await run("touch stop");
  const written = await acknowledged();
  const { intact, lost } = JSON.parse(await run(`tarantool client.lua check ${uri}`)) as Record<string, number>;
  process.stdout.write(`read back ${intact} acknowledged writes, lost ${lost}\n`);
  expect(lost).toBe(0);
  expect(intact).toBeGreaterThanOrEqual(written);
  expect(await run(mentioned("muster sharding"))).toMatch(/^shard3 +2 +2000 +2000 /m);
}
