import { once } from "node:events";
import { access } from "node:fs/promises";
import { join } from "node:path";
import { createServer, type AddressInfo } from "node:net";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { NotCaughtUp, EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { CUSTOM_START, TarantoolHarness, type TestTarantool } from "./tarantool-fixture.ts";
import {
  STANDALONE_SPEC,
  untilReplicated,
  formReplicaSet,
  memberSpec,
  LONG_MS,
  SET,
} from "./tarantool-replica-set-helpers.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";

let harness: TarantoolHarness;
beforeEach(async () => {
  harness = await TarantoolHarness.make();
});
afterEach(() => harness[Symbol.asyncDispose]());

test("a restarted process does not get the configuration meant for the previous process", async () => {
  const { engine } = await harness.start();
  const replaced = new AbortController();
  const configured = engine.configure(STANDALONE_SPEC, replaced.signal);
  replaced.abort(new EngineUnreachable("the database process restarted"));
  await expect(configured).rejects.toThrow("the database process restarted");
  expect(await engine.report()).toMatchObject({ configured: false });
});

describe("a primary that is paused or busy when its lease expires", () => {
  /** Lua that blocks the database until the given system uptime, in milliseconds. */
  const BUSY = `
    local ends_ms = ...
    io.open('busy', 'w'):close()
    repeat
      local file = io.open('/proc/uptime')
      local now_ms = file:read('*n') * 1000
      file:close()
    until now_ms >= ends_ms`;
  let [a, b] = [] as unknown as [TestTarantool, TestTarantool];

  beforeEach(async () => {
    [a, b] = [await harness.start(), await harness.start()];
    await formReplicaSet([a, b]);
  });

  /** Blocks the primary until `endsMs`. Resolves as soon as the busy loop has started. */
  const keepBusy = async (endsMs: number): Promise<{ readonly work: Promise<unknown> }> => {
    const work = a.process.evalAsAdmin(BUSY, endsMs);
    await vi.waitFor(() => access(join(a.process.directory, "busy")), { timeout: LONG_MS });
    return { work };
  };

  const promote = async (term: number): Promise<number> => {
    await a.engine.fenceWrites();
    const untilMs = uptimeMs() + 2000;
    await a.engine.promote({ after: null, timeoutMs: LONG_MS, lease: { term, untilMs } });
    return untilMs + ENGINE_FENCE_MS;
  };

  test.each(["muster's", "a custom"])(
    "is killed if busy, so that no queued write is acknowledged, with %s start script",
    async (script) => {
      if (script === "a custom") {
        a.process.script = ["-e", CUSTOM_START];
        await a.restart();
        await a.engine.configure(memberSpec(a, [a, b]));
      }
      const busy = await a.openDeferredWriter();
      const { work } = await keepBusy((await promote(1)) + LONG_MS);
      work.catch(() => {});
      await busy.send();
      expect(await busy.outcome()).not.toBe("done");
      await expect(work).rejects.toThrow(EngineUnreachable);
      await vi.waitFor(() => expect(a.process.isRunning).toBe(false), LONG_MS);
    },
  );

  test("acknowledges no write that arrived while it was paused", async () => {
    const endsMs = await promote(1);
    const frozen = await a.openDeferredWriter();
    const resume = await a.process.freezeIdle();
    await frozen.send();
    await vi.waitFor(() => expect(uptimeMs()).toBeGreaterThan(endsMs), { timeout: LONG_MS });
    resume();
    expect(await frozen.outcome()).not.toBe("done");
  });

  test("stays read-only if promoted with an expired lease, even after a renewal", async () => {
    await a.engine.fenceWrites();
    const late = { after: null, timeoutMs: 0, lease: { term: 1, untilMs: uptimeMs() - 1 } };
    await expect(a.engine.promote(late)).rejects.toThrow("the primary lease has expired");
    expect(await a.engine.renewLease({ term: 1, untilMs: uptimeMs() + LONG_MS })).toBe(false);
    expect((await a.engine.report()).takesWrites).toBe(false);
  });

  test.each(["is sealed", "loses its lease"])(
    "stays read-only if it %s during its promotion",
    async (what) => {
      await a.process.evalAsAdmin("box.schema.space.create('paid', {is_sync = true})");
      await a.engine.fenceWrites();
      const { turn } = await a.engine.report();
      // Stall the promotion, as when a busy Tarantool is slow to process its synchronous write queue.
      await a.process.evalAsAdmin(
        "local kept = _muster kept.options_turn = kept.options_turn or require('fiber').channel(1) kept.options_turn:put(true)",
      );
      const untilMs = uptimeMs() + (what === "is sealed" ? LONG_MS : 1000);
      const promotion = a.engine.promote({ after: null, timeoutMs: LONG_MS, lease: { term: 1, untilMs } });
      promotion.catch(() => {});
      await vi.waitFor(
        async () => expect(await a.process.evalAsAdmin("return _muster.lease ~= nil")).toBe(true),
        LONG_MS,
      );
      const fenced = what === "is sealed" ? a.openSecondDriver().fenceWrites() : Promise.resolve();
      const isOver = async () => {
        if (what === "is sealed")
          expect(await a.process.evalAsAdmin("return _muster.lease == nil")).toBe(true);
        else expect(uptimeMs()).toBeGreaterThan(untilMs);
      };
      await vi.waitFor(isOver, LONG_MS);
      await a.process.evalAsAdmin("_muster.options_turn:get()");
      await expect(promotion).rejects.toThrow(NotCaughtUp);
      await fenced;
      expect(await a.engine.report()).toMatchObject({ takesWrites: false, turn });
    },
  );

  test("keeps accepting writes if its agent renewed the lease meanwhile", async () => {
    const writer = await a.openDeferredWriter();
    const endsMs = await promote(1);
    const { work } = await keepBusy(endsMs);
    await writer.send();
    await expect(a.engine.renewLease({ term: 1, untilMs: endsMs + LONG_MS })).rejects.toThrow(
      EngineUnreachable,
    );
    expect(await writer.outcome()).toBe("done");
    expect(await writer.isConnected()).toBe(true);
    await work;
    await a.write("next", "yes");
  });
});

test("an application that calls box.cfg itself is fenced on detection, with a warning", async () => {
  const [a, b] = [await harness.start(), await harness.start()];
  await formReplicaSet([a, b]);
  await a.restart();
  await a.process.evalAsAdmin("box.cfg({listen = (...)})", a.self.address);
  // Newer versions stay read-only after a restart until the synchronous queue is claimed.
  await a.process.evalAsAdmin("if box.ctl.promote then box.ctl.promote() end");
  const { takesWrites, warning } = await a.engine.report();
  expect([takesWrites, warning]).toEqual([
    true,
    expect.stringContaining("the Tarantool application calls box.cfg itself"),
  ]);
  expect(a.engine.isSelfConfigured).toBe(true);
  expect(await a.engine.renewLease({ term: 1, untilMs: uptimeMs() + LONG_MS })).toBe(false);
  expect((await a.engine.report()).takesWrites).toBe(false);
  await b.engine.report();
  expect(b.engine.isSelfConfigured).toBe(false);
});

test("a replica joins while the primary confirms synchronous writes, and can be promoted", async () => {
  const [a, b] = [await harness.start(), await harness.start()];
  await formReplicaSet([a, b]);
  await b.loseData();
  await a.process.evalAsAdmin(`
    local paid = box.schema.space.create('paid', {is_sync = true})
    paid:create_index('id')
    box.atomic(function() for id = 1, 20000 do paid:insert({id}) end end)
    require('fiber').create(function() while pcall(paid.insert, paid, {paid:len() + 1}) do end end)`);
  await b.engine.configure(memberSpec(b, [a, b]));
  await b.engine.promote({ after: await a.engine.fenceWrites(), timeoutMs: LONG_MS });
  const count = "return box.space.paid:len()";
  expect(await b.process.evalAsAdmin(count)).toBe(await a.process.evalAsAdmin(count));
  await b.write("promoted", "yes");
  await b.restart();
  await b.engine.configure(memberSpec(b, [b, a]));
  expect(await b.read("promoted")).toBe("yes");
});

test("a replica that disconnects while its acknowledgement confirms a write counts again", async () => {
  const [a, b] = [await harness.start(), await harness.start()];
  await a.engine.configure({ ...memberSpec(a, [a, b]), cfg: { wal_mode: "fsync" } });
  await a.engine.promote({ after: null, timeoutMs: LONG_MS });
  await b.engine.configure(memberSpec(b, [a, b]));
  await a.process.evalAsAdmin(`
    box.cfg({replication_synchro_quorum = 2, replication_synchro_timeout = 10})
    box.schema.space.create('paid', {is_sync = true}):create_index('id')
    local fiber = require('fiber')
    -- A busy primary handles the acknowledgement and the disconnection together, and a slow WAL delays the confirmation.
    fiber.create(function()
      local now = require('clock').monotonic
      while true do
        local ends = now() + 0.003
        repeat until now() > ends
        fiber.create(pcall, box.space.paid.replace, box.space.paid, {1})
        fiber.sleep(0)
      end
    end)`);
  await b.process.evalAsAdmin(`
    local sources, fiber = box.cfg.replication, require('fiber')
    for round = 1, 20 do
      box.cfg({replication = {}})
      fiber.sleep(0.1)
      box.cfg({replication = sources})
      fiber.sleep(0.05 + round % 10 * 0.005)
    end`);
  expect(await a.process.evalAsAdmin("return box.space.paid:insert({2})")).toEqual([2]);
});

describe("the sharding configuration", () => {
  const shardingOf = (one: TestTarantool, weight: number) => {
    const replica = { uri: `shop:x@${one.self.address}`, name: "one", master: true } as const;
    const sharding = { [SET]: { weight, replicas: { [one.self.uuid]: replica } } };
    return { bucket_count: 30, sharding };
  };

  test("is passed to the application's muster_apply once per change", async () => {
    const one = await harness.start();
    await one.engine.configure(memberSpec(one, [one]));
    const storage = shardingOf(one, 1);
    expect(await one.engine.shard({ roles: { storage } })).toMatchObject({ has_vshard: false });
    await one.process.evalAsAdmin("heard = {} function muster_apply(cfg) table.insert(heard, cfg) end");
    for (const weight of [1, 1, 2]) await one.engine.shard({ roles: { storage: shardingOf(one, weight) } });
    expect(await one.process.evalAsAdmin("return heard")).toEqual([
      { storage },
      { storage: shardingOf(one, 2) },
    ]);
    await one.process.evalAsAdmin("function muster_apply() error('no such zone') end");
    await expect(one.engine.shard({ roles: { storage } })).rejects.toMatchObject({ option: "muster_apply" });
  });

  // A fake `vshard` module that records its configuration calls.
  const VSHARD = `
    local mode = ...
    told = {}
    local function cfg_of(role)
      return {cfg = function(cfg, uuid) table.insert(told, {role, cfg, uuid}) end, rebalancer_disable = function() end}
    end
    package.loaded.vshard = {storage = cfg_of('storage'), router = cfg_of('router')}
    package.loaded['vshard.cfg'] = {check = function(cfg) cfg.box_cfg_mode = mode return cfg end}`;

  test("is passed to vshard without letting it choose the primary", async () => {
    const one = await harness.start();
    await one.engine.configure(memberSpec(one, [one]));
    await one.process.evalAsAdmin(VSHARD, "auto");
    const storage = shardingOf(one, 1);
    const { uuid } = one.self;
    expect(await one.engine.shard({ roles: { storage } })).toMatchObject({ has_vshard: true });
    const [[, fenced]] = (await one.process.evalAsAdmin("return told")) as [[string, typeof storage]];
    expect(fenced.sharding[SET]?.replicas[uuid]).not.toHaveProperty("master");
    await one.engine.promote({ after: null, timeoutMs: LONG_MS });
    await one.engine.shard({ roles: { storage } });
    const manual = { ...storage, box_cfg_mode: "manual" };
    expect(await one.process.evalAsAdmin("return told[2]")).toEqual(["storage", manual, uuid]);
    await one.engine.shard({ roles: { storage, router: { ...storage, zone: "1" } } });
    expect(await one.process.evalAsAdmin("return told[3]")).toEqual(["router", { ...manual, zone: "1" }]);
    await one.process.evalAsAdmin(VSHARD);
    await one.engine.shard({ roles: { storage } });
    expect(await one.process.evalAsAdmin("return told[1][2]")).toMatchObject({
      read_only: false,
      replication: [],
    });
  });
});

describe("options that would crash Tarantool", () => {
  const FATAL_OPTIONS = [
    // This value is from the example in the orchestrator API reference.
    ["memtx_memory", 100_000],
    ["memtx_memory", 2 ** 42 - 1024],
    ["memtx_max_tuple_size", 100],
    ["net_msg_max", 1],
    ["wal_dir", "/nonexistent"],
    ["slab_alloc_arena", 0.0001],
  ] as const;

  test("are rejected before and after the first start, and the database keeps running", async () => {
    const one = await harness.start();
    const refuseAll = async (): Promise<void> => {
      for (const [option, value] of FATAL_OPTIONS) {
        const configuring = one.engine.configure({ ...STANDALONE_SPEC, cfg: { [option]: value } });
        await expect(configuring, option).rejects.toMatchObject({ name: "CfgRefused", option });
      }
    };
    await refuseAll();
    expect(await one.engine.report()).toMatchObject({ configured: false });
    await one.engine.configure(STANDALONE_SPEC);
    await refuseAll();
    await one.write("a", "1");
    await one.restart();
    await one.engine.configure(STANDALONE_SPEC);
    expect(await one.read("a")).toBe("1");
  });

  test("leave a new database unconfigured when Tarantool itself rejects them", async () => {
    const one = await harness.start();
    const taken = createServer().listen(0, "127.0.0.1");
    await once(taken, "listening");
    const listen = `127.0.0.1:${(taken.address() as AddressInfo).port}`;
    for (const [option, value] of Object.entries({ readahead: 1, wal_mode: "sometimes", listen })) {
      const configuring = one.engine.configure({ ...STANDALONE_SPEC, cfg: { [option]: value } });
      await expect(configuring, option).rejects.toMatchObject({ name: "CfgRefused", option });
      expect(await one.engine.report()).toMatchObject({ configured: false });
    }
    taken.close();
  });

  test("a startup-only option is rejected while the database runs", async () => {
    const one = await harness.start();
    await one.engine.configure(STANDALONE_SPEC);
    const cfg = { wal_mode: "fsync" };
    await expect(one.engine.configure({ ...STANDALONE_SPEC, cfg })).rejects.toMatchObject({
      option: "wal_mode",
    });
    await one.restart();
    await one.engine.configure({ ...STANDALONE_SPEC, cfg });
    expect(await one.option("wal_mode")).toBe("fsync");
  });
});

test("Tarantool's feedback telemetry is disabled", async () => {
  const one = await harness.start();
  await one.engine.configure(STANDALONE_SPEC);
  expect(await one.process.evalAsAdmin("return not box.cfg.feedback_enabled")).toBe(true);
});

describe("logins", () => {
  test("may contain special characters without being run as code", async () => {
    const one = await harness.start();
    for (const text of [`'"]]..os.exit(1)--`, "\\n...", "ü 語", "a:b@c/d?e%41"]) {
      const user = { name: text, password: text };
      await one.engine.configure({ ...STANDALONE_SPEC, user });
      expect(await one.canLogIn(user), text).toBe(true);
      expect(await one.engine.configure({ ...STANDALONE_SPEC, user })).toEqual([]);
    }
  });

  test("can be removed without losing the data they created", async () => {
    const one = await harness.start();
    await one.engine.configure(STANDALONE_SPEC);
    await one.write("a", "1");
    expect(await one.engine.configure({ ...STANDALONE_SPEC, user: null })).toEqual(["user"]);
    expect(await one.canLogIn(APPLICATION)).toBe(false);
    expect(await one.read("a")).toBe("1");
    await one.engine.configure(STANDALONE_SPEC);
    await one.write("a", "2");
  });

  test.each([
    ["first", 0],
    ["last", 1],
  ])("a new replication login reaches all nodes when the primary gets it %s", async (_order, first) => {
    const set = [await harness.start(), await harness.start()] as const;
    await formReplicaSet(set);
    const replUser = { name: "other", password: "copies, too".replaceAll(/[ ,]/g, "-") };
    for (const each of [set[first], set[1 - first]] as TestTarantool[])
      await each.engine.configure({ ...memberSpec(each, set), replUser });
    await set[0].write("later", "yes");
    await untilReplicated(set[1], "later", "yes");
    await vi.waitFor(
      async () => {
        for (const each of set) {
          const { replication } = await each.engine.report();
          expect(replication).toMatchObject([{ state: "follow" }]);
        }
      },
      { timeout: LONG_MS },
    );
  });
});

describe("joining", () => {
  test("a replica stays running and unconfigured until the primary is available", async () => {
    const set = [await harness.start(), await harness.start()] as const;
    const [primary, replica] = set;
    const early = replica.engine.configure(memberSpec(replica, set));
    await expect(early).rejects.toBeInstanceOf(EngineUnreachable);
    expect(await replica.engine.report()).toMatchObject({ configured: false });
    await primary.engine.configure(memberSpec(primary, set));
    await replica.engine.configure(memberSpec(replica, set));
    expect(await replica.engine.report()).toMatchObject({ configured: true, takesWrites: false });
  });

  test("a third node can join only while the primary accepts writes", async () => {
    const [a, b, c] = [await harness.start(), await harness.start(), await harness.start()];
    await formReplicaSet([a, b]);
    await a.engine.fenceWrites();
    await expect(c.engine.configure(memberSpec(c, [a, b, c]))).rejects.toBeInstanceOf(EngineUnreachable);
    await a.engine.promote({ after: null, timeoutMs: LONG_MS });
    await c.engine.configure(memberSpec(c, [a, b, c]));
    await untilReplicated(c, "formed", "yes");
  });

  test("a primary that lost its directory recovers its data from the replicas", async () => {
    const set = [await harness.start(), await harness.start()] as const;
    await formReplicaSet(set);
    const [primary] = set;
    await primary.loseData();
    await primary.engine.configure(memberSpec(primary, set));
    expect(await primary.read("formed")).toBe("yes");
    await primary.engine.promote({ after: null, timeoutMs: LONG_MS });
    await primary.write("again", "yes");
    await untilReplicated(set[1], "again", "yes");
  });

  test("a database with data can seed a set but cannot join one", async () => {
    const [a, b] = [await harness.start(), await harness.start()];
    for (const each of [a, b]) {
      await each.engine.configure(STANDALONE_SPEC);
      await each.write("own", each.self.uuid);
    }
    expect(await a.engine.configure(memberSpec(a, [a, b]))).toContain("replicaset_uuid");
    await expect(b.engine.configure(memberSpec(b, [a, b]))).rejects.toMatchObject({
      option: "replicaset_uuid",
    });
    expect(await b.read("own")).toBe(b.self.uuid);
    await b.loseData();
    await b.engine.configure(memberSpec(b, [a, b]));
    expect(await b.read("own")).toBe(a.self.uuid);
  });
});

test("a replica reports a dead primary, even if it has not connected since its restart", async () => {
  const set = [await harness.start(), await harness.start()] as const;
  const [a, b] = set;
  await formReplicaSet(set);
  const linksOfB = async () => (await b.engine.report()).replication;
  const { uuid, address } = a.self;
  await vi.waitFor(
    async () => expect(await linksOfB()).toMatchObject([{ uuid, address, state: "follow", error: null }]),
    { timeout: LONG_MS },
  );
  await a.kill();
  const gone = { address, state: "disconnected", error: expect.any(String) as string };
  await vi.waitFor(async () => expect(await linksOfB()).toMatchObject([{ ...gone, uuid }]), {
    timeout: LONG_MS,
  });
  await b.restart();
  await b.engine.configure(memberSpec(b, set));
  expect(await linksOfB()).toMatchObject([gone]);
});

describe("the read-only fence", () => {
  test("cannot be set or lifted before the data is loaded", async () => {
    const one = await harness.start();
    await one.engine.configure(STANDALONE_SPEC);
    await one.restart();
    await expect(one.engine.fenceWrites()).rejects.toBeInstanceOf(EngineUnreachable);
    const promotion = one.engine.promote({ after: null, timeoutMs: LONG_MS });
    await expect(promotion).rejects.toBeInstanceOf(EngineUnreachable);
  });

  test("is set when another node is configured as the primary", async () => {
    const [a, b] = [await harness.start(), await harness.start()];
    await formReplicaSet([a, b]);
    expect(await a.engine.configure(memberSpec(a, [b, a]))).toEqual(["replication", "read_only"]);
    await expect(a.write("a", "1")).rejects.toThrow("read-only");
  });

  test("returns a position that covers every acknowledged write under load", async () => {
    const set = [await harness.start(), await harness.start()] as const;
    const [a, b] = set;
    for (const each of set)
      await each.engine.configure({ ...memberSpec(each, set), cfg: { wal_mode: "fsync" } });
    await a.engine.promote({ after: null, timeoutMs: LONG_MS });
    await a.write("first", "yes");
    const writers = a.writeUntilRefused(100);
    await vi.waitFor(async () => expect(Number(await a.read("100"))).toBeGreaterThan(3), {
      timeout: LONG_MS,
    });
    const position = await a.engine.fenceWrites();
    const counts = await writers;
    expect((await a.engine.report()).position).toBe(position);
    await b.engine.promote({ after: position, timeoutMs: LONG_MS });
    for (const [writer, count] of counts.entries())
      expect(Number(await b.read(String(writer + 1)))).toBeGreaterThanOrEqual(count);
  });

  test("cancels an earlier promotion that is still waiting for data", async () => {
    const set = [await harness.start(), await harness.start()] as const;
    const [a, b] = set;
    await formReplicaSet(set);
    const { position } = await a.engine.report();
    const [[member, lsn] = ["", 0]] = Object.entries(JSON.parse(position) as Record<string, number>);
    const promotion = b.engine.promote({ after: JSON.stringify({ [member]: lsn + 1 }), timeoutMs: LONG_MS });
    const errors: unknown[] = [];
    promotion.catch((error: unknown) => errors.push(error));
    // The fence uses another connection, so it may arrive before the promotion.
    const second = b.openSecondDriver();
    while (errors.length === 0) await second.fenceWrites();
    expect(errors).toMatchObject([{ name: "NotCaughtUp", message: expect.stringContaining("canceled") }]);
    await a.write("more", "yes");
    expect(await b.engine.report()).toMatchObject({ takesWrites: false });
  });
});
