import { expect, test } from "vitest";

import { uuidOfTarantool } from "#agent/databases/engines/tarantool/instance-uuid.ts";
import { shardingOf } from "#shared/databases/sharding/vshard-config.ts";
import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";
import { exampleApplication, FAKE_VSHARD, VSHARD } from "#test/support/sharding/vshard.ts";
import { SET, TestHosts, type TestHost } from "./database-hosts-fixture.ts";
import { TarantoolProcess } from "./tarantool-fixture.ts";

const SHARDING = {
  type: "sharding.set",
  bucket_count: 30,
  application: exampleApplication(VSHARD ?? FAKE_VSHARD),
} as const;
const LOGINS = { user: "shop:kept-by-the-shop", repl_user: "copier:kept-by-the-copier" };

const shardingAt = async (host: TestHost) => (await host.status()).report?.sharding;

test("a dedicated router is configured, keeps its identity, and can later join a shard", async () => {
  await using all = await TestHosts.start("tarantool", 2);
  await using client = await TarantoolProcess.startClient();
  const [storage, router] = all.hosts as [TestHost, TestHost];
  const { uuid, address, setting } = router;
  await all.do({
    type: "node.register",
    uuid,
    zone_id: 1,
    uri: address,
    cfg: { readahead: 32_640 },
    ...LOGINS,
  });
  await all.do({ type: "router.assign", uuid });
  await all.do(SHARDING);
  await all.do({ type: "config.apply" });
  await expect
    .poll(() => shardingAt(router))
    .toMatchObject({ router: { unknown: 30 }, alerts: [{ code: "UNKNOWN_BUCKETS" }] });
  expect(await router.status()).toMatchObject({ applied: 1, error: null });
  expect(await uuidOfTarantool(setting.workDir)).toBe(uuid);
  const login = { name: "shop", password: "kept-by-the-shop" };
  expect(await client.evalAt(address, login, "return {type(put), box.cfg.readahead}")).toEqual([
    "function",
    32_640,
  ]);

  await all.apply(storage);
  await expect
    .poll(() => shardingAt(router))
    .toMatchObject({ buckets: { counts: { active: 30 } }, router: {} });
});

test("a shard creates its buckets, and stays reachable with any password", async () => {
  await using all = await TestHosts.start("tarantool", 1);
  await using client = await TarantoolProcess.startClient();
  const [host] = all.hosts as [TestHost];
  await all.do(SHARDING);
  await all.apply(host);
  await expect.poll(() => all.registry.state.cluster?.bucketBootstrap).toEqual({ pending: [] });
  expect((await shardingAt(host))?.buckets?.ranges).toEqual([{ first: 1, last: 30 }]);

  await all.do({ type: "node.update", uuid: host.uuid, user: "shop:p@ss/wörd:1" });
  await all.apply(host);
  const { storage } = shardingOf(all.registry.state, host.uuid, inClearText)?.roles ?? {};
  const uri = storage?.sharding?.[SET]?.replicas[host.uuid]?.uri;
  await expect
    .poll(() => client.evalAsAdmin("return require('net.box').connect(...).state", uri))
    .toBe("active");
});
