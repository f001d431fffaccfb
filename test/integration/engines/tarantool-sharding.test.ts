import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { ShardingRequest } from "#agent/databases/engines/sharding-interface.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { exampleApplication, FAKE_VSHARD, NO_VSHARD, VSHARD } from "#test/support/sharding/vshard.ts";
import { TarantoolHarness, type TestTarantool } from "./tarantool-fixture.ts";
import { formReplicaSet, memberSpec, SET } from "./tarantool-replica-set-helpers.ts";

const BOOTSTRAP = { isBootstrapping: true, creates: { first: 11, last: 20 } };

let harness: TarantoolHarness;
let [a, b] = [] as unknown as [TestTarantool, TestTarantool];

beforeEach(async () => {
  harness = await TarantoolHarness.make();
});
afterEach(() => harness[Symbol.asyncDispose]());

const lua = (code: string, at = a) => at.process.evalAsAdmin(code);
const reportOf = async () => (await a.engine.report()).sharding;

describe.each([
  ["a fake", FAKE_VSHARD],
  ["the real", VSHARD],
])("with %s vshard", (_, directory) => {
  const application = exampleApplication(directory);

  function shard(more: Partial<ShardingRequest> = {}, one = a) {
    const replicas = [a, b].map(({ self: { uuid, address } }, i) => [
      uuid,
      {
        uri: `${APPLICATION.name}:${APPLICATION.password}@${address}`,
        name: uuid,
        ...(i === 0 && { master: true }),
      },
    ]);
    const storage = {
      bucket_count: 30,
      sharding: { [SET]: { weight: 1, replicas: Object.fromEntries(replicas) } },
    };
    return one.engine.shard({ roles: { storage }, application, ...more });
  }

  const bootstrap = () => expect.poll(() => shard(BOOTSTRAP)).toMatchObject({ has_created: true });

  beforeEach(async ({ skip }) => {
    skip(directory === null, NO_VSHARD);
    [a, b] = [await harness.start(), await harness.start()];
    await formReplicaSet([a, b]);
    await expect.poll(() => shard({}, b)).toMatchObject({ has_vshard: true });
  });

  test("only the primary runs the schema hook, once per version of the application", async () => {
    const counting = `${application}\nfunction muster_schema() runs = (rawget(_G, 'runs') or 0) + 1 end`;
    for (const version of ["", "", "--"])
      for (const one of [a, b])
        await expect.poll(() => shard({ application: counting + version }, one)).toHaveProperty("has_vshard");
    expect([await lua("return runs"), await lua("return rawget(_G, 'runs')", b)]).toEqual([2, null]);
  });

  test("a failing application is reported, and a hanging one blocks no change of the primary", async () => {
    const problemOf = async (more: string) =>
      (await shard({ application: `${application}\n${more}` })).problem;
    expect(await shard({ application: "package.path = ''" })).toMatchObject({
      problem: expect.stringContaining("vshard is not installed"),
    });
    await expect
      .poll(() => problemOf("error('typo')"))
      .toMatch(/^the application failed: application:\d+: typo/);
    expect(await reportOf()).toBeUndefined();
    await expect
      .poll(() => problemOf("function muster_schema() error('no', 0) end"))
      .toBe("muster_schema() failed: no");
    expect((await reportOf())?.storage?.schema).toBe("pending");
    await problemOf("require('fiber').sleep(math.huge)");
    await a.engine.fenceWrites();
    await problemOf("require('fiber').sleep(math.huge)");
    expect(await lua("return vshard.storage.internal.is_master")).toBe(false);
  });

  test("the rebalancer is held until the shard is ready, and a bootstrap resumes", async () => {
    const isOpen = async (request: Partial<ShardingRequest>) => {
      await shard(request);
      return lua("return vshard.storage.internal.is_rebalancer_active");
    };
    await expect.poll(() => isOpen({})).toBe(false);
    const activity = () => lua("return vshard.storage.internal.rebalancer_service.activity");
    await expect.poll(activity).toBe("disabled");
    expect(await isOpen({ isReady: true })).toBe(true);
    await expect.poll(activity).not.toBe("disabled");
    await lua("function vshard.storage.rebalancer_wakeup() woken = true end");
    await shard({ isReady: true });
    expect(await lua("return rawget(_G, 'woken')"), "a wake-up during a round is lost").toBe(true);
    await lua("vshard.storage.bucket_force_create(11, 4)");
    await bootstrap();
    expect([await isOpen(BOOTSTRAP), await isOpen({})]).toEqual([false, true]);
    await lua("box.space._bucket:replace({13, 'pinned'})");
    await expect.poll(reportOf).toMatchObject({
      buckets: { counts: { active: 10, pinned: 1 }, ranges: [BOOTSTRAP.creates] },
      storage: { spaces: ["items"], hasData: false, schema: "done" },
    });
    await lua("box.space.items:insert({1, 11, 'x'})");
    expect((await reportOf())?.storage?.hasData).toBe(true);
    await a.engine.shard({ roles: {} });
    expect(await lua("return vshard.storage.internal.is_master"), "a former shard").toBe(false);
  });

  test("in safe mode, no replica crashes when buckets change", async () => {
    for (const one of [b, a]) {
      const spec = memberSpec(one, [a, b]);
      await one.engine.configure({
        ...spec,
        replicaSet: spec.replicaSet && { ...spec.replicaSet, promise: "safe" },
      });
    }
    await bootstrap();
    expect(await lua("return box.space._bucket.is_sync")).toBe(true);
    await lua("box.space._bucket:replace({11, 'pinned'}) box.space._bucket:replace({11, 'active'})");
    for (const one of [a, b])
      await expect
        .poll(() => lua("return vshard.storage.internal.bucket_generation", one))
        .toBeGreaterThan(2);
    await lua("box.cfg({replication = {}})", b);
    const rolledBack =
      "box.cfg({replication_synchro_timeout = 0.01}) box.space._bucket:replace({11, 'pinned'})";
    await expect(lua(rolledBack)).rejects.toThrow("Quorum");
    expect((await reportOf())?.buckets?.counts).toMatchObject({ active: 10, pinned: 0 });
  });

  test("each step of a move waits for the replicas that could be promoted", async () => {
    await bootstrap();
    await expect.poll(() => lua("return vshard.storage.internal.is_bucket_in_sync ~= false")).toBe(true);
    await lua("box.cfg({replication = {}})", b);
    await lua(`
      ended = setmetatable({}, {__serialize = 'map'})
      for step, run in pairs({
        prepare = function() return box.space._bucket:update(12, {{'=', 2, 'readonly'}}) end,
        send = function() return box.space._bucket:replace({11, 'sending', 'other', {generation = 1}}) end,
        receive = function() return vshard.storage.bucket_recv(1, '${SET}', {}) end,
        recover = function() box.space.kept:replace({'x'}) return vshard.storage._call('recovery_bucket_stat', 2) end,
      }) do
        require('fiber').create(function() ended[step] = select('#', run()) end)
      end`);
    await a.write("later", "in the WAL");
    expect(await lua("return ended")).toEqual({});
    await shard({ lagging: [b.self.uuid] });
    await expect.poll(() => lua("return ended")).toEqual({ prepare: 1, send: 1, receive: 1, recover: 0 });
    const replicas = await lua(`return vshard.storage.internal.current_cfg.sharding['${SET}'].replicas`);
    expect(Object.keys(replicas as object)).toEqual([a.self.uuid]);
  });
});
