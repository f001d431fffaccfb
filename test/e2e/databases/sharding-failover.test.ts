import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { ShardingStatus } from "#shared/model/sharding-status.ts";
import { TarantoolProcess } from "#test/integration/engines/tarantool-fixture.ts";
import { killProcessesUnder, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { exampleApplication, NO_VSHARD, VSHARD } from "#test/support/sharding/vshard.ts";

// While buckets move, a primary first loses its replicas and then its host, so its successor lacks its last writes.

const SEED = Number(process.env["MUSTER_SEED"] ?? 1);
const ROUNDS = 4;
const [BUCKETS, ROWS_PER_BUCKET] = [3000, 300];
const SHARDS = ["source", "target"] as const;
const LONG = { timeout: 180_000, interval: 500 };

const FILL = `
  for _, bucket in ipairs(box.space._bucket:select({}, {offset = ..., limit = 100})) do
    box.begin()
    for n = 1, ${ROWS_PER_BUCKET} do box.space.items:insert({bucket.id * 1e6 + n, bucket.id, string.rep('x', 100)}) end
    box.commit()
  end`;
const COUNT_WHOLE_BUCKETS = `
  return box.space._bucket.index.status:pairs('active'):filter(function(bucket)
    return box.space.items.index.bucket_id:count(bucket.id) == ${ROWS_PER_BUCKET}
  end):length()`;

const consoleOf = ({ dir }: AgentProcess, name: string) => new TarantoolProcess(join(dir, "databases", name));

test.for(["fast", "safe"])(
  `failovers during moves lose and double no bucket in %s mode (seed ${SEED})`,
  { timeout: 900_000 },
  async (mode, { skip }) => {
    skip(VSHARD === null, NO_VSHARD);
    await using fleet = await TestFleet.create();
    const agents = await fleet.startCluster(3);
    const any = () => agents.find(({ running }) => running) as AgentProcess;
    const status = async () =>
      (await any().get("/api/v1/sharding/status")).json.data.sharding as ShardingStatus;
    const activeOn = async (name: string) =>
      (await status()).shards.find((one) => one.name === name)?.buckets?.active ?? 0;
    const primaryOf = (name: string, replicas = 2) =>
      vi.waitFor(async () => {
        const { nodes } = (await any().get(`/muster/v1/databases/sets/${name}`)).json as DatabaseAccess;
        expect(
          [nodes[0]?.state, nodes.filter(({ state }) => state === "follows").length],
          JSON.stringify(nodes),
        ).toEqual(["writes", replicas]);
        return agents.find((agent) => agent.name === nodes[0]?.host) as AgentProcess;
      }, LONG);

    for (const [i, name] of SHARDS.entries())
      await runShellOn(
        any(),
        `muster databases create ${name} --sharding shard --weight ${1 - i} --durability ${mode}`,
      );
    await any().post("/api/v1/sharding/cfg", {
      application: exampleApplication(VSHARD),
      rebalancer_max_sending: 3,
    });
    await any().post("/api/v1/version", {});
    await expect.poll(() => activeOn("source"), LONG).toBe(BUCKETS);
    const filled = consoleOf(await primaryOf("source"), "source");
    for (let offset = 0; offset < BUCKETS; offset += 100) await filled.evalAsAdmin(FILL, offset);
    await runShellOn(
      any(),
      "muster databases change target --weight 1; muster databases change source --weight 0",
    );

    const random = new Prng(SEED);
    for (let round = 0; round < ROUNDS; round += 1) {
      const name = SHARDS[(round + 1) % 2] ?? "";
      for (const shard of SHARDS) await primaryOf(shard);
      const before = await activeOn("target");
      await vi.waitFor(
        async () => expect(await activeOn("target"), JSON.stringify(await status())).toBeGreaterThan(before),
        LONG,
      );
      const victim = await primaryOf(name);
      for (const agent of agents) await consoleOf(agent, name).evalAsAdmin("box.cfg({replication = {}})");
      await sleep(300 + random.below(700));
      await victim.stop("SIGKILL");
      await killProcessesUnder(victim.dir);
      await primaryOf(name, 1);
      await victim.start();
    }

    await runShellOn(
      any(),
      "muster sharding set --max-sending 15; muster topology apply; muster sharding drain source",
    );
    await expect.poll(status, LONG).toMatchObject({ doubled: 0, missing: 0 });
    expect(await consoleOf(await primaryOf("target"), "target").evalAsAdmin(COUNT_WHOLE_BUCKETS)).toBe(
      BUCKETS,
    );
  },
);
