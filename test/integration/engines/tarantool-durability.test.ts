import { execFile } from "node:child_process";
import { cp, mkdir, readdir, rename, rm, truncate } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { verifyDump } from "#agent/databases/backups/verify-dump.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { TarantoolHarness, type TestTarantool } from "./tarantool-fixture.ts";
import {
  STANDALONE_SPEC,
  untilReplicated,
  formReplicaSet,
  memberSpec,
  LONG_MS,
} from "./tarantool-replica-set-helpers.ts";

const run = promisify(execFile);

let harness: TarantoolHarness;
beforeEach(async () => {
  harness = await TarantoolHarness.make();
});
afterEach(() => harness[Symbol.asyncDispose]());

describe("synchronous spaces", () => {
  const SYNC = "box.schema.space.create('paid', {is_sync = true}):create_index('pk')";
  const PAY =
    "local ok, err = pcall(box.space.paid.replace, box.space.paid, {...}) return ok or tostring(err)";
  const paidAt = (one: TestTarantool) => one.process.evalAsAdmin("return box.space.paid:select()");
  let [a, b, c] = [] as unknown as [TestTarantool, TestTarantool, TestTarantool];

  beforeEach(async () => {
    [a, b, c] = [await harness.start(), await harness.start(), await harness.start()];
    await formReplicaSet([a, b, c]);
    await a.process.evalAsAdmin(SYNC);
    for (const each of [a, b, c]) await each.process.evalAsAdmin("box.cfg{replication_synchro_quorum = 2}");
    expect(await a.process.evalAsAdmin(PAY, 1)).toBe(true);
  });

  /** Restarts the primary while a write that these replicas have is still unconfirmed. */
  async function crashWithPendingWrite(replicas = [b, c]): Promise<void> {
    await a.process.evalAsAdmin("box.cfg{replication_synchro_quorum = 4, replication_synchro_timeout = 60}");
    const outcome = a.process.evalAsAdmin(PAY, 2).catch(String);
    for (const each of replicas)
      await vi.waitFor(async () => expect(await paidAt(each)).toContainEqual([2]), { timeout: LONG_MS });
    await a.kill();
    expect(await outcome).toContain("EngineUnreachable");
    await a.restart();
    await a.engine.configure({ ...memberSpec(a, [a, b, c]), cfg: { replication_synchro_quorum: 2 } });
  }

  test("a primary restarted with pending writes commits them, or reports that it cannot", async () => {
    await crashWithPendingWrite();
    const lease = { term: 2, untilMs: uptimeMs() + LONG_MS };
    const canCommit = await a.process.evalAsAdmin("return box.ctl.promote ~= nil");
    const itself = a.engine.promote({ after: null, timeoutMs: LONG_MS, lease });
    if (canCommit) {
      await itself;
      expect(await a.process.evalAsAdmin(PAY, 3)).toBe(true);
      expect(await paidAt(a)).toEqual([[1], [2], [3]]);
      return;
    }
    const prolonged: boolean[] = [];
    const over = new AbortController();
    void itself.catch(() => null).then(() => over.abort());
    // Keep trying to renew the lease, as an agent does once it has stopped waiting for the promotion.
    while (!over.signal.aborted) prolonged.push(await a.engine.renewLease(lease));
    await expect(itself).rejects.toMatchObject({ name: "NotCaughtUp" });
    expect(new Set(prolonged)).toEqual(new Set([false]));
    expect(await a.engine.report()).toMatchObject({ stuck: true });
    await failOverAndBack();
  });

  test("a replica that has stopped confirming catches up from a restarted primary with pending writes", async () => {
    await b.engine.stopConfirming();
    await crashWithPendingWrite([c]);
    await c.engine.stopConfirming();
    const { position } = await a.engine.report();
    const spec = memberSpec(b, [b, a]);
    await b.engine.configure({
      ...spec,
      replicaSet: spec.replicaSet && { ...spec.replicaSet, from: position },
    });
    await b.engine.promote({ after: position, timeoutMs: LONG_MS });
    await failOverAndBack();
  });

  test("a primary that is its own quorum commits the writes that were pending at its crash", async () => {
    await crashWithPendingWrite();
    for (const id of [3, 4]) {
      await a.engine.configure({ ...memberSpec(a, [a, b, c]), cfg: { replication_synchro_quorum: 1 } });
      await vi.waitFor(() => a.engine.promote({ after: null, timeoutMs: LONG_MS }), 5000);
      expect(await a.process.evalAsAdmin(PAY, id)).toBe(true);
      await vi.waitFor(async () => expect(await paidAt(b)).toHaveLength(id), LONG_MS);
      await a.restart();
    }
  });

  test("a dead primary's pending writes block neither a fence nor the next primary, which commits them", async () => {
    await crashWithPendingWrite();
    for (const each of [a, c]) await each.engine.fenceWrites();
    await failOverAndBack();
  });

  test("a restarted replica does not take a slow write for a blocked queue", async () => {
    await a.write("after", "the confirmation");
    await untilReplicated(b, "after", "the confirmation");
    await b.restart();
    await b.engine.configure(memberSpec(b, [a, b, c]));
    await b.process.evalAsAdmin(`local space = box.space._muster_barrier
      local get = space.get
      rawset(space, 'get', function(...) require('fiber').sleep(0.3) return get(...) end)`);
    await b.engine.promote({ after: await a.engine.fenceWrites(), timeoutMs: LONG_MS });
    expect(await b.process.evalAsAdmin(PAY, 2)).toBe(true);
  });

  async function failOverAndBack(): Promise<void> {
    await b.engine.promote({ after: null, timeoutMs: LONG_MS });
    for (const each of [a, c]) await each.engine.configure(memberSpec(each, [b, a, c]));
    expect(await b.process.evalAsAdmin(PAY, 3)).toBe(true);
    await b.write("also", "yes");
    await untilReplicated(a, "also", "yes");
    expect(await paidAt(a)).toEqual([[1], [2], [3]]);
    expect(await a.engine.report()).not.toHaveProperty("stuck");
    await a.engine.promote({ after: await b.engine.fenceWrites(), timeoutMs: LONG_MS });
    for (const each of [b, c]) await each.engine.configure(memberSpec(each, [a, b, c]));
    expect(await a.process.evalAsAdmin(PAY, 4)).toBe(true);
  }

  test.each(["seal", "the end of its lease"])(
    "fencing by %s rejects writes that are still waiting for replicas",
    async (end) => {
      await a.process.evalAsAdmin(
        "box.cfg{replication_synchro_quorum = 4, replication_synchro_timeout = 60}",
      );
      if (end !== "seal") {
        const lease = { term: 1, untilMs: uptimeMs() + 1000 };
        await a.engine.promote({ after: null, timeoutMs: LONG_MS, lease });
      }
      const outcome = a.process.evalAsAdmin(PAY, 2);
      await vi.waitFor(async () => expect(await paidAt(b)).toContainEqual([2]), { timeout: LONG_MS });
      const position = end === "seal" ? await a.engine.fenceWrites() : null;
      expect(await outcome).toContain("timed out");
      await b.engine.promote({ after: position ?? (await a.engine.fenceWrites()), timeoutMs: LONG_MS });
      for (const each of [a, c]) await each.engine.configure(memberSpec(each, [b, a, c]));
      expect(await b.process.evalAsAdmin(PAY, 3)).toBe(true);
      for (const each of [a, b, c])
        await vi.waitFor(async () => expect(await paidAt(each)).toEqual([[1], [3]]), { timeout: LONG_MS });
      expect(await a.option("replication_synchro_timeout")).toBe("60");
    },
  );
});

/** Returns the name and size of the newest WAL file. */
const newestWal = (one: TestTarantool) =>
  one.process.evalAsAdmin(`
    local files = require('fio').glob('*.xlog')
    table.sort(files)
    return {require('fio').basename(files[#files]), require('fio').stat(files[#files]).size}`);

describe("the WAL", () => {
  // Lua that records each fsynced file and its size at that time.
  const RECORD_FSYNCS = `
    local fio = require('fio')
    local open = fio.open
    synced = {}
    fio.open = function(path, ...)
      local file, err = open(path, ...)
      if file == nil then return file, err end
      return {
        fsync = function()
          table.insert(synced, {fio.basename(path), fio.stat(path).size})
          return file:fsync()
        end,
        close = function() return file:close() end,
      }
    end`;
  const synced = (one: TestTarantool) => one.process.evalAsAdmin("return synced");

  test("is fsynced soon after each write, including after rotation", async () => {
    const one = await harness.start();
    await one.process.evalAsAdmin(RECORD_FSYNCS);
    await one.engine.configure(STANDALONE_SPEC);
    for (const key of ["a", "b"]) {
      await one.write(key, "1");
      await vi.waitFor(async () => expect(await synced(one)).toContainEqual(await newestWal(one)), LONG_MS);
      await one.process.evalAsAdmin("box.snapshot()");
    }
    expect(await synced(one)).toContainEqual([".", expect.any(Number)]);
  });

  test("is written with wal_mode fsync in safe mode, if the file system lacks the sync attribute", async () => {
    vi.stubEnv("TMPDIR", "/dev/shm");
    const one = await harness.start().finally(() => vi.unstubAllEnvs());
    const fast = memberSpec(one, [one]);
    const safe = { ...fast, replicaSet: fast.replicaSet && { ...fast.replicaSet, promise: "safe" as const } };
    for (const [begin, mode] of [
      [() => one.engine.configure(safe), "fsync"],
      [() => one.engine.load(safe), "fsync"],
      [() => one.engine.configure(fast), "write"],
    ] as const) {
      await begin();
      expect(await one.option("wal_mode")).toBe(mode);
      await one.kill();
      await one.restart();
    }
  });

  test("gets no extra fsync when the operator sets wal_mode", async () => {
    const [one, other] = [await harness.start(), await harness.start()];
    for (const each of [one, other]) await each.process.evalAsAdmin(RECORD_FSYNCS);
    await one.engine.configure({ ...STANDALONE_SPEC, cfg: { wal_mode: "write" } });
    await other.engine.configure(STANDALONE_SPEC);
    for (const each of [one, other]) await each.write("a", "1");
    await vi.waitFor(async () => expect(await synced(other)).not.toEqual([]), LONG_MS);
    expect(await synced(one)).toEqual([]);
  });
});

describe("divergence detection", () => {
  let [a, b, c] = [] as unknown as [TestTarantool, TestTarantool, TestTarantool];

  beforeEach(async () => {
    [a, b, c] = [await harness.start(), await harness.start(), await harness.start()];
    await formReplicaSet([a, b, c]);
  });

  const follow = async (one: TestTarantool, primary: TestTarantool) =>
    one.engine.configure(memberSpec(one, [primary, ...[a, b, c].filter((each) => each !== primary)]));
  const cutOff = (one: TestTarantool) => one.process.evalAsAdmin("box.cfg{replication = {}}");

  test.each(["has restarted", "has gone on"])(
    "excludes a former primary with unreplicated writes that %s",
    async (how) => {
      for (const each of [b, c]) await cutOff(each);
      await a.write("formed", "old");
      if (how === "has restarted") await a.restart();
      else await a.engine.fenceWrites();
      await b.engine.promote({ after: null, timeoutMs: LONG_MS });
      await b.write("formed", "new");
      await follow(b, b);
      await follow(c, b);
      for (let n = 0; n < 2; n += 1)
        await expect(follow(a, b)).rejects.toMatchObject({
          name: "Diverged",
          message: expect.stringMatching(/1 change /),
        });
      const { replication } = await a.engine.report();
      expect(replication).toMatchObject([{ state: "disconnected", error: expect.stringContaining("lacks") }]);
      await b.write("later", "yes");
      await untilReplicated(c, "later", "yes");
      expect([await a.read("formed"), await b.read("formed"), await c.read("formed")]).toEqual([
        "old",
        "new",
        "new",
      ]);
      await a.loseData();
      await follow(a, b);
      await untilReplicated(a, "later", "yes");
    },
  );

  test("rejects a replica that is ahead of the new primary", async () => {
    await cutOff(b);
    await a.write("more", "for c");
    await untilReplicated(c, "more", "for c");
    await a.kill();
    await b.engine.promote({ after: null, timeoutMs: LONG_MS });
    await expect(follow(c, b)).rejects.toMatchObject({ name: "Diverged" });
  });

  /** Kills the primary and truncates its WAL, dropping writes that the replicas already have. */
  async function loseLastWrites(count = 6): Promise<void> {
    const [name, size] = (await newestWal(a)) as [string, number];
    for (let n = 0; n < count; n += 1) await a.write("lost", String(n));
    for (const each of [b, c]) await untilReplicated(each, "lost", String(count - 1));
    await a.kill();
    await truncate(join(a.process.directory, name), size);
  }
  async function takeWritesAgain(key: string): Promise<void> {
    await a.engine.promote({ after: null, timeoutMs: LONG_MS });
    for (let n = 0; n < 10; n += 1) await a.write(key, String(n));
  }
  const untilDiverged = (one: TestTarantool) =>
    vi.waitFor(async () => expect(await one.engine.report()).toMatchObject({ diverged: true }), LONG_MS);

  test("flags a former primary that replicates without getting its lost writes back", async () => {
    await loseLastWrites();
    await b.engine.promote({ after: null, timeoutMs: LONG_MS });
    await a.restart();
    await follow(a, a);
    // Without a connect quorum, no version asks for its own writes.
    await a.process.evalAsAdmin("box.cfg{replication = {...}}", `copier:copies@${b.self.address}`);
    await vi.waitFor(() => expect(follow(a, b)).rejects.toMatchObject({ name: "Diverged" }), LONG_MS);
  });

  test.each([1, 6])(
    "flags a replica whose primary lost %i of its writes and accepted new ones",
    async (count) => {
      await loseLastWrites(count);
      await a.restart();
      await follow(a, a);
      expect(await a.engine.report()).toMatchObject({ reloaded: true });
      await takeWritesAgain("new");
      expect(await a.engine.report()).not.toHaveProperty("reloaded");
      await untilDiverged(b);
      await expect(follow(b, a)).rejects.toMatchObject({
        name: "Diverged",
        message: expect.stringMatching(/that the primary lacks/),
      });
      await b.loseData();
      await follow(b, a);
      await untilReplicated(b, "new", "9");
      expect(await b.read("lost")).toBeNull();
    },
  );

  test("a primary that lost its own epoch vouches for no position, and its replicas can take over", async () => {
    await a.engine.fenceWrites();
    const [name, size] = (await newestWal(a)) as [string, number];
    await takeWritesAgain("lost");
    await untilReplicated(b, "lost", "9");
    await a.kill();
    await truncate(join(a.process.directory, name), size);
    for (const each of [a, b]) {
      await each.restart();
      await follow(each, a);
    }
    expect(await a.engine.fenceWrites()).toBeNull();
    expect(await b.engine.report()).not.toHaveProperty("diverged");
  });

  test("works after two promotions of the primary, and across a replica restart", async () => {
    await loseLastWrites();
    // Block the replica's `net.box` connections, so that only native replication reconnects.
    await b.process.evalAsAdmin("require('net.box').connect = function() require('fiber').sleep(1e6) end");
    await a.restart();
    await follow(a, a);
    await takeWritesAgain("new");
    await a.engine.fenceWrites();
    await takeWritesAgain("newer");
    await untilDiverged(b);
    await b.restart();
    await expect(follow(b, a)).rejects.toMatchObject({ name: "Diverged" });
  });

  test("rejects a replica that needs WAL files the primary no longer has", async () => {
    await c.kill();
    await a.restart(); // Until it restarts, the primary retains WAL files for the dead replica.
    await follow(a, a);
    // Newer versions retain them across restarts.
    await a.process.evalAsAdmin(
      `if box.cfg.wal_cleanup_delay then box.cfg{wal_cleanup_delay = 0} end
      if box.ctl.replica_gc then box.ctl.replica_gc(...) end`,
      c.self.uuid,
    );
    for (const key of ["one", "two", "three"]) {
      await takeWritesAgain(key);
      await untilReplicated(b, key, "9");
      await a.process.evalAsAdmin("box.snapshot()");
    }
    await c.restart();
    const desired = { name: "Diverged", message: expect.stringContaining("no longer has") };
    await vi.waitFor(() => expect(follow(c, a)).rejects.toMatchObject(desired), LONG_MS / 3);
    await c.loseData();
    await follow(c, a);
    await untilReplicated(c, "three", "9");
  });

  test("rejects a first primary whose data ends before its successor joined", async () => {
    await a.kill();
    for (const name of await readdir(a.process.directory))
      if (name.endsWith(".xlog")) await rm(join(a.process.directory, name));
    await b.engine.promote({ after: null, timeoutMs: LONG_MS });
    await a.restart();
    const desired = { name: "Diverged", message: expect.stringContaining("no longer has") };
    await vi.waitFor(() => expect(follow(a, b)).rejects.toMatchObject(desired), LONG_MS / 3);
    await a.loseData();
    await follow(a, b);
    await untilReplicated(a, "formed", "yes");
  });

  test("does not flag a lagging replica or repeated clean switchovers", async () => {
    await cutOff(c);
    for (let n = 0; n < 40; n += 1) {
      const [from, to] = n % 2 === 0 ? [a, b] : [b, a];
      const position = await from.engine.fenceWrites();
      await to.engine.promote({ after: position, timeoutMs: LONG_MS });
      await follow(to, to);
      await follow(from, to);
      await to.write("turn", String(n));
    }
    await follow(c, a);
    await untilReplicated(c, "turn", "39");
    await c.restart();
    await follow(c, a);
    await a.write("last", "yes");
    for (const each of [b, c]) await untilReplicated(each, "last", "yes");
  });

  test("lets a replica follow an unreachable primary once it returns", async () => {
    await a.kill();
    await c.restart();
    await follow(c, a);
    expect((await c.engine.report()).replication).toMatchObject([{ state: "disconnected" }]);
    await a.restart();
    await follow(a, a);
    await a.engine.promote({ after: null, timeoutMs: LONG_MS });
    await a.write("back", "yes");
    await untilReplicated(c, "back", "yes");
  });
});

test("a demoted primary disconnects its clients, which can then query the new primary's address", async () => {
  const [a, b] = [await harness.start(), await harness.start()];
  await formReplicaSet([a, b]);
  const client = await a.openDeferredWriter();
  expect(await client.call("muster_masters")).toEqual([a.self.address]);
  expect(await client.call("muster_endpoints")).toEqual({
    [a.self.uuid]: { uuid: a.self.uuid, uri: a.self.address, status: "healthy" },
  });
  const position = await a.engine.fenceWrites();
  await b.engine.promote({ after: position, timeoutMs: LONG_MS });
  expect(await client.isConnected()).toBe(true);
  for (const each of [a, b]) await each.engine.configure(memberSpec(each, [b, a]));
  await vi.waitFor(async () => expect(await client.isConnected()).toBe(false), { timeout: LONG_MS });
  await b.write("next", "yes");
  await untilReplicated(a, "next", "yes");
  const reader = await a.openDeferredWriter();
  await a.engine.configure(memberSpec(a, [b, a]));
  expect(await reader.call("muster_masters")).toEqual([b.self.address]);
});

test("a former primary restarted with old data recovers its own writes, and the new primary loses none", async () => {
  const [a, b] = [await harness.start(), await harness.start()];
  await formReplicaSet([a, b]);
  await a.kill();
  const kept = `${a.process.directory}-older`;
  await cp(a.process.directory, kept, { recursive: true, filter: (path) => !path.endsWith(".sock") });
  await a.restart();
  await a.engine.configure(memberSpec(a, [a, b]));
  await a.engine.promote({ after: null, timeoutMs: LONG_MS });
  await a.write("newer", "yes");
  await untilReplicated(b, "newer", "yes");
  await a.kill();
  await rm(a.process.directory, { recursive: true });
  await rename(kept, a.process.directory);
  await a.restart();
  await b.engine.promote({ after: null, timeoutMs: LONG_MS });
  await a.engine.configure(memberSpec(a, [b, a]));
  await untilReplicated(a, "newer", "yes");
  expect(await b.read("newer")).toBe("yes");
});

describe("`safe` durability mode", () => {
  const configureSafe = (
    one: TestTarantool,
    set: readonly [TestTarantool, ...TestTarantool[]],
    is = true,
  ) => {
    const desired = memberSpec(one, set);
    const durability = is ? { promise: "safe" as const } : {};
    return one.engine.configure({
      ...desired,
      replicaSet: desired.replicaSet && { ...desired.replicaSet, ...durability },
    });
  };
  const isSync = (one: TestTarantool, space: string) =>
    one.process.evalAsAdmin("return box.space[...].is_sync", space);
  /** Lua that starts background writers, which keep writing regardless of errors. */
  const WRITERS = `
    local fiber = require('fiber')
    for writer = 1, 3 do
      fiber.create(function()
        while true do
          pcall(box.space.kept.replace, box.space.kept, {'writer ' .. writer, 'x'})
          fiber.sleep(0.01)
        end
      end)
    end`;
  let [a, b, c] = [] as unknown as [TestTarantool, TestTarantool, TestTarantool];

  beforeEach(async () => {
    [a, b, c] = [await harness.start(), await harness.start(), await harness.start()];
    await formReplicaSet([a, b, c]);
  });

  test("overrides unsafe options without a restart", async () => {
    const desired = {
      ...memberSpec(a, [a, b, c]),
      cfg: { wal_mode: "write", replication_synchro_quorum: 1, readahead: 32_000 },
    };
    await a.engine.configure(desired);
    const promised = {
      ...desired,
      replicaSet: desired.replicaSet && { ...desired.replicaSet, promise: "safe" as const },
    };
    expect(await a.engine.configure(promised)).toContain("wal_mode");
    expect(await a.engine.configure(promised)).toEqual([]);
    expect(await a.option("replication_synchro_quorum")).toBe("2");
  });

  test("accepts a formula as the quorum", async ({ skip }) => {
    skip(Boolean(await a.process.evalAsAdmin("return box.info.synchro == nil")), "needs a newer Tarantool");
    const desired = memberSpec(a, [a, b, c]);
    await a.engine.configure({
      ...desired,
      cfg: { replication_synchro_quorum: "N" },
      replicaSet: desired.replicaSet && { ...desired.replicaSet, promise: "safe" },
    });
    expect((await a.engine.report()).promise).toBe("safe");
  });

  test("applies to existing and new spaces until disabled", async () => {
    const defaultQuorum = (await a.engine.report()).version.startsWith("2.6.") ? "1" : "3 / 2 + 1";
    expect(await a.option("replication_synchro_quorum")).toBe(defaultQuorum);
    await a.process.evalAsAdmin("box.schema.space.create('paid', {is_sync = true}):create_index('pk')");
    expect((await a.engine.report()).promise).toBeUndefined();
    for (const each of [a, b, c]) expect(await configureSafe(each, [a, b, c])).toContain("promise");
    for (const each of [a, b, c]) expect(await configureSafe(each, [a, b, c])).toEqual([]);
    expect((await a.engine.report()).promise).toBe("safe");
    await a.process.evalAsAdmin("box.schema.space.create('new'):create_index('pk')");
    await a.write("some", "yes");
    for (const space of ["kept", "paid", "new"]) expect(await isSync(a, space)).toBe(true);
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c], false);
    expect([await isSync(a, "kept"), await isSync(a, "paid"), await isSync(a, "new")]).toEqual([
      false,
      true,
      false,
    ]);
    expect((await a.engine.report()).promise).toBeUndefined();
    expect(await a.option("replication_synchro_quorum")).toBe(defaultQuorum);
    await a.write("last", "yes");
    for (const each of [b, c]) await untilReplicated(each, "last", "yes");
  });

  test("can be disabled in an outage without weakening the application's synchronous spaces", async () => {
    await a.process.evalAsAdmin("box.schema.space.create('paid', {is_sync = true}):create_index('pk')");
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    for (const each of [b, c]) await each.kill();
    await vi.waitFor(
      async () => expect((await a.engine.report()).warning).toContain("--durability fast"),
      LONG_MS,
    );
    await a.process.evalAsAdmin(`
      local fiber = require('fiber')
      is_paying = true
      fiber.create(function()
        while is_paying and not pcall(box.space.paid.replace, box.space.paid, {1}) do fiber.sleep(0) end
      end)`);
    const cfg = { replication_synchro_quorum: 2, replication_synchro_timeout: 0.5 };
    await a.engine.configure({ ...memberSpec(a, [a, b, c]), cfg });
    await a.process.evalAsAdmin("is_paying = false");
    await vi.waitFor(() => a.write("alone", "yes"), LONG_MS);
    await expect(a.process.evalAsAdmin("box.space.paid:replace({2})")).rejects.toThrow("timed out");
    expect(await a.process.evalAsAdmin("return box.space.paid:count()")).toBe(0);
  });

  test("loses no acknowledged write when the primary dies under load", async () => {
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    const writers = a.writeUntilRefused(30);
    await vi.waitFor(async () => expect(Number(await a.read("30"))).toBeGreaterThan(20), LONG_MS);
    await a.kill();
    const counts = await writers;
    const all = await Promise.all([b, c].map(async (one) => ({ one, ...(await one.engine.report()) })));
    const [next, other] = all.toSorted((x, y) => sum(y.position) - sum(x.position)).map(({ one }) => one) as [
      TestTarantool,
      TestTarantool,
    ];
    await next.engine.promote({ after: null, timeoutMs: LONG_MS });
    await configureSafe(other, [next, other, a]);
    for (const [writer, count] of counts.entries())
      expect(Number(await next.read(String(writer + 1)))).toBeGreaterThanOrEqual(count);
    await next.write("after", "yes");
    await untilReplicated(other, "after", "yes");
  });

  const sum = (position: string) =>
    Object.values(JSON.parse(position) as Record<string, number>).reduce((total, lsn) => total + lsn, 0);

  // Some Tarantool versions miscount and crash when many replica acknowledgements arrive at once.
  test("fails no writes with many concurrent clients", async () => {
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    expect(await a.writeMany({ clients: 40, writes: 100 })).toEqual([]);
    await a.write("after", "yes");
  });

  // In Tarantool 2.6.0, a second CONFIRM record can make the primary roll back writes that replicas commit.
  test("confirms each write once when a replica has just reconnected", async () => {
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    await a.write("first", "yes");
    for (const round of ["1", "2", "3", "4", "5"]) {
      await c.process.evalAsAdmin("sources = box.cfg.replication box.cfg{replication = {}}");
      await a.write("round", round);
      const from = await a.process.evalAsAdmin("return box.info.lsn");
      await c.process.evalAsAdmin("box.cfg{replication = sources}");
      await untilReplicated(c, "round", round);
      // The primary polls for the replica every 2 ms. Its timers fire in order, so one poll precedes the writes.
      await a.process.evalAsAdmin("require('fiber').sleep(0.005)");
      await a.process.evalAsAdmin("for n = 1, 50 do box.space.kept:replace({'n', n}) end");
      // Expect two WAL records per write: the write and its confirmation.
      expect(await a.process.evalAsAdmin("return box.info.lsn - ...", from)).toBe(100);
    }
  });

  test("applies to schema changes", async () => {
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    await a.process.evalAsAdmin("box.schema.space.create('new'):create_index('pk')");
    for (const n of [1, 2, 3]) await a.process.evalAsAdmin("box.space.new:replace({...})", n);
    await a.process.evalAsAdmin(
      "box.space.new:create_index('second', {parts = {1, 'unsigned'}, unique = false})",
    );
    await a.process.evalAsAdmin("box.cfg{replication_synchro_timeout = 0.5}");
    for (const each of [b, c]) await each.kill();
    const lose = [
      "box.schema.space.create('lost')",
      "box.space.new:create_index('lost', {parts = {1, 'unsigned'}})",
      "box.space.new:truncate()",
      "box.space.new:drop()",
    ];
    for (const change of lose)
      await expect(a.process.evalAsAdmin(change), change).rejects.toThrow("timed out");
    const left = "return {box.space.lost == nil, box.space.new.index.lost == nil, box.space.new:count()}";
    expect(await a.process.evalAsAdmin(left)).toEqual([true, true, 3]);
    await configureSafe(a, [a, b, c], false);
    await a.process.evalAsAdmin("box.schema.space.create('alone'):create_index('pk')");
  });

  test("syncs each write to disk before acknowledging it, or warns if unsupported", async () => {
    const hasSyncAttribute = async (path: string): Promise<boolean> => {
      const listed = await run("lsattr", ["-d", path]).catch(() => null);
      return listed !== null && /^\S*S/.test(listed.stdout);
    };
    const isWalSynchronous = async (one: TestTarantool): Promise<boolean> => {
      const [newest] = (await newestWal(one)) as [string];
      return hasSyncAttribute(join(one.process.directory, newest));
    };
    // Probe whether the file system supports the synchronous-write attribute.
    const probeDirectory = join(a.process.directory, "trial");
    await mkdir(probeDirectory);
    await run("chattr", ["+S", probeDirectory]).catch(() => null);
    const isSupported = await hasSyncAttribute(probeDirectory);
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    await a.write("some", "yes");
    // Each node checks its own WAL's sync attribute once a second.
    const syncStates = async () => [
      (await a.engine.report()).warning === undefined,
      await isWalSynchronous(a),
      await isWalSynchronous(b),
    ];
    await vi.waitFor(
      async () => expect(await syncStates()).toEqual([isSupported, isSupported, isSupported]),
      LONG_MS,
    );
    await a.process.evalAsAdmin("box.snapshot()");
    await a.write("more", "yes");
    expect([await isWalSynchronous(a), await isWalSynchronous(b)]).toEqual([isSupported, isSupported]);
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c], false);
    await vi.waitFor(async () => expect(await isWalSynchronous(a)).toBe(false), LONG_MS);
  });

  test("lets nodes that lost their data rejoin under continuous writes", async () => {
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    await a.write("some", "yes");
    await a.process.evalAsAdmin(WRITERS);
    for (const each of [b, c]) await each.kill();
    await vi.waitFor(async () => {
      expect((await a.engine.report()).warning).toContain("--durability fast");
    }, LONG_MS);
    for (const each of [b, c]) await each.loseData();
    // A failed write during a join crashes the joining process; restart it as an agent would.
    const joins = (one: TestTarantool): Promise<unknown> =>
      configureSafe(one, [a, b, c]).catch(async (error: unknown) => {
        if (!(error instanceof EngineUnreachable)) throw error;
        await one.restart();
        return configureSafe(one, [a, b, c]);
      });
    await Promise.all([b, c].map(joins));
    for (const each of [b, c]) await untilReplicated(each, "some", "yes");
    await vi.waitFor(() => a.write("last", "yes"), LONG_MS);
    for (const each of [b, c]) await untilReplicated(each, "last", "yes");
  });

  test("recovers snapshots and later writes after all nodes crash", async () => {
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    for (const key of ["one", "two"]) await a.write(key, "old");
    for (const each of [b, c]) await untilReplicated(each, "two", "old");
    for (const each of [a, b, c]) await each.process.evalAsAdmin("box.snapshot()");
    for (const key of ["two", "three"]) await a.write(key, "new");
    await Promise.all([a, b, c].map((each) => each.kill()));
    await Promise.all([a, b, c].map((each) => each.restart()));
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    // Retry the promotion, which can fail while the WAL is slow.
    await vi.waitFor(() => a.engine.promote({ after: null, timeoutMs: LONG_MS }), LONG_MS);
    const found = await Promise.all(["one", "two", "three"].map((key) => a.read(key)));
    expect(found).toEqual(["old", "new", "new"]);
    await vi.waitFor(() => a.write("last", "yes"), LONG_MS);
    for (const each of [b, c]) await untilReplicated(each, "last", "yes");
    const open = "box.space._space:pairs():filter(function(one) return one[6].is_sync end):length()";
    expect(await b.process.evalAsAdmin(`return ${open}`)).toBe(await a.process.evalAsAdmin(`return ${open}`));
  });

  test("produces loadable backups", async () => {
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    for (const key of ["one", "two"]) await a.write(key, "yes");
    const dump = await vi.waitFor(async () => {
      const done = await a.engine.dump();
      if (done === null) throw new Error("it is still at it");
      return done;
    }, LONG_MS);
    const scratch = join(a.process.directory, "opened");
    const { signal } = new AbortController();
    const opened = verifyDump({ ...dump, engine: "tarantool" }, { scratch, signal });
    expect(await opened).toBe("opened");
  });

  test("rejects a write that no replica receives", async () => {
    for (const each of [a, b, c]) await configureSafe(each, [a, b, c]);
    await a.process.evalAsAdmin("box.cfg{replication_synchro_timeout = 0.5}");
    for (const each of [b, c]) await each.kill();
    await expect(a.write("alone", "yes")).rejects.toThrow("timed out");
    expect(await a.read("alone")).toBeNull();
    await vi.waitFor(() => expect(a.write("alone", "yes")).rejects.toThrow("too few replicas"), LONG_MS);
    await configureSafe(a, [a, b, c], false);
    await a.write("alone", "yes");
  });
});
