import { execFileSync } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { AdminConsole } from "#agent/databases/engines/tarantool/admin-console.ts";
import type { TarantoolEngine } from "#agent/databases/engines/tarantool/driver.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { RecordingWriter } from "#test/support/instances/recording-writer.ts";
import { CUSTOM_START, TarantoolHarness, type TestTarantool } from "./tarantool-fixture.ts";
import {
  formReplicaSet,
  LONG_MS,
  memberSpec,
  STANDALONE_SPEC,
  untilReplicated,
} from "./tarantool-replica-set-helpers.ts";

// Tests how the agent's Lua gets into a Tarantool process, and what it leaves there.

let harness: TarantoolHarness;
let one: TestTarantool;
beforeEach(async () => {
  harness = await TarantoolHarness.make();
  one = await harness.start();
});
afterEach(() => harness[Symbol.asyncDispose]());

const CALLS = 50;

/** Returns by how much a Lua expression grows per call of a driver. */
async function growthPerCall(engine: TarantoolEngine, expression: string): Promise<number> {
  const measure = async () => Number(await one.process.evalAsAdmin(`return ${expression}`));
  const before = await measure();
  for (let n = 0; n < CALLS; n += 2) {
    await engine.report();
    await engine.renewLease({ term: 1, untilMs: uptimeMs() + LONG_MS });
  }
  return ((await measure()) - before) / CALLS;
}

const BYTES_READ = "io.open('/proc/self/io'):read('*a'):match('rchar: (%d+)')";

test("a process gets the program once, also if the agent restarts, and again after its own restart", async () => {
  for (let starts = 0; starts < 2; starts += 1) {
    await one.engine.configure(STANDALONE_SPEC);
    expect(await growthPerCall(one.openSecondDriver(), BYTES_READ)).toBeLessThan(1000);
    await one.restart();
  }
});

test("calls use up neither FFI types, of which a process has 65,536, nor the memory for data", async () => {
  await one.engine.configure(STANDALONE_SPEC);
  await one.process.evalAsAdmin("collectgarbage('stop')");
  expect(await growthPerCall(one.engine, "tonumber(require('ffi').typeof('struct {}'))")).toBeLessThan(1);
  expect(await growthPerCall(one.engine, "tonumber(box.slab.info().items_used)")).toBe(0);
});

test("another version's program is replaced, and freed", async () => {
  await one.engine.configure(STANDALONE_SPEC);
  await one.process.evalAsAdmin("replaced = setmetatable({}, {__mode = 'k'})");
  for (let n = 0; n < 10; n += 1) {
    await one.process.evalAsAdmin("replaced[_muster.program.run] = true _muster.program.version = 'other'");
    expect(await one.engine.report()).toMatchObject({ configured: true, takesWrites: true });
  }
  await one.engine.report();
  const left = "jit.flush() collectgarbage() collectgarbage() return next(replaced) ~= nil";
  expect(await one.process.evalAsAdmin(left)).toBe(false);
});

describe("an application's process", () => {
  const NAMES = `
    local names = {}
    for name in pairs(_G) do table.insert(names, name) end
    for name in pairs(package.loaded) do table.insert(names, 'package.loaded.' .. name) end
    return names`;
  let addedNames: () => Promise<readonly string[]>;

  beforeEach(async () => {
    one.process.script = ["-e", CUSTOM_START];
    await one.restart();
    const names = async () => (await one.process.evalAsAdmin(NAMES)) as string[];
    const before = await names();
    addedNames = async () => (await names()).filter((name) => !before.includes(name)).toSorted();
  });

  test("gets no module, and only muster's globals", async () => {
    await one.engine.report();
    expect(await addedNames()).toEqual(["_muster", "muster_endpoints", "muster_lease", "muster_masters"]);
  });

  test("is left unchanged by a failed load, which the next call repeats", async () => {
    await one.process.evalAsAdmin(`
      local original = loadstring
      loadstring = function(source, name)
        if name ~= '=muster/calls.lua' then return original(source, name) end
        loadstring = original
        return nil, 'not enough memory'
      end`);
    await expect(one.engine.configure(STANDALONE_SPEC)).rejects.toThrow("not enough memory");
    expect(await addedNames()).toEqual([]);
    await one.engine.configure(STANDALONE_SPEC);
    await one.write("key", "value");
  });
});

// No upgrade restarts a database. This needs the repository's history.
describe.runIf(IS_EXTENDED)("a process that 0.5.0 has configured", () => {
  const released = (name: string): string =>
    execFileSync("git", ["show", `97e6f39b:agent/databases/engines/tarantool/${name}.lua`], {
      cwd: import.meta.dirname,
      encoding: "utf8",
    });
  const FILES = `kept versions snapshots queue journal room promise succession logins clients sharding-report
    bucket-moves bucket-triggers sharding instance`.split(/\s+/);

  /** Restarts a database with the start script of 0.5.0, and makes its driver send that version's program. */
  async function runAsReleased(database: TestTarantool): Promise<void> {
    const [sources, script] = [
      FILES.map(released),
      join(dirname(database.process.adminSocket), "released.lua"),
    ];
    await writeFile(script, released("init"));
    const console = new AdminConsole(new SystemClock(), database.process.adminSocket);
    database.process.script = [script];
    await database.restart();
    database.engine = database.openSecondDriver({
      call: (name, request, timeoutMs) => console.run(sources.join(""), [name, request], timeoutMs),
    });
  }

  /** Counts the triggers, and the fibers that run this version's modules. */
  const INSTALLED = `
    local fibers = 0
    for _, info in pairs(require('fiber').info()) do
      if require('yaml').encode(info):find('=muster/') then fibers = fibers + 1 end
    end
    return {fibers, #box.session.on_auth(), #box.space._schema:on_replace(), #box.space._space:before_replace()}`;

  test("keeps its fibers, triggers and lease under writes, and is fenced when that lease ends", async () => {
    const set = [one, await harness.start()] as const;
    const specOf = (each: TestTarantool) => {
      const spec = memberSpec(each, set);
      return { ...spec, replicaSet: spec.replicaSet && { ...spec.replicaSet, promise: "safe" as const } };
    };
    for (const each of set) await runAsReleased(each);
    for (const each of set) await each.engine.configure(specOf(each));
    const lease = { term: 1, untilMs: uptimeMs() + 4 * LONG_MS };
    await one.engine.promote({ after: null, timeoutMs: LONG_MS, lease });
    await vi.waitFor(async () => expect((await one.engine.report()).promise).toBe("safe"), LONG_MS);
    const refusals: unknown[] = [];
    const write = (key: string) =>
      one.write(key, "x").catch((error: unknown) => {
        refusals.push(error);
        throw error;
      });
    await using writer = new RecordingWriter("key", [{ name: "primary", write }]);
    await writer.untilMore(5);
    const installed = () => Promise.all(set.map((each) => each.process.evalAsAdmin(INSTALLED)));
    const before = await installed();

    for (const each of set) await each.reopen();
    for (const each of set) expect(await each.engine.configure(specOf(each))).toEqual([]);
    await writer.untilMore(5);
    expect(refusals).toEqual([]);
    expect(await installed()).toEqual(before);

    // Skips the rest of the lease.
    await one.process.evalAsAdmin("_muster.lease.ends = ...", uptimeMs());
    await vi.waitFor(() => expect(String(refusals.at(-1))).toContain("read-only"), LONG_MS);
    await untilReplicated(set[1], writer.keys.at(-1) ?? "", "x");
    expect(await one.engine.renewLease({ term: 1, untilMs: uptimeMs() + LONG_MS })).toBe(true);
    await writer.untilMore(5);
  });

  test("can be promoted although that version has used up its FFI types", async () => {
    const replica = await harness.start();
    await formReplicaSet([one, replica]);
    await runAsReleased(replica);
    await replica.engine.configure(memberSpec(replica, [one, replica]));
    await replica.process.evalAsAdmin("while pcall(require('ffi').typeof, 'struct {}') do end");
    await replica.reopen();
    await replica.engine.promote({ after: await one.engine.fenceWrites(), timeoutMs: LONG_MS });
    await replica.write("promoted", "yes");
  });
});
