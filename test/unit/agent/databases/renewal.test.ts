import { existsSync } from "node:fs";
import { mkdtemp, readdir, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { EngineReport } from "#agent/databases/engines/engine.ts";
import { tarantoolFiles } from "#agent/databases/engines/tarantool/data-files.ts";
import { KeptCopies } from "#agent/databases/kept-copies.ts";
import type { Memory } from "#agent/databases/memory.ts";
import { Renewal } from "#agent/databases/renewal.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { FakeEngine, FakeEngines, type FakeInstance } from "#test/support/fake-engine.ts";
import { LocalRegistry } from "#test/support/local-registry.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/replica-set.ts";

// Working directory of node `b`, containing Tarantool data files.

let folder: string;
let registry: LocalRegistry;
let instance: FakeInstance;
let known: Memory;
let master: Partial<EngineReport> | null;
/** Engine and supervisor calls, in order. */
let done: string[];
/** Number of times the engine reports that it is still flushing. */
let writes: number;
let stays: boolean;
/** Reason the process cannot start without its data files, or null if it can. */
let bound: string | null;
let clock: FakeClock;
let renewal: Renewal;

const RUNS = { takesWrites: true, history: ["x"] };

function build(managed = true): Renewal {
  const engine = new FakeEngine(instance);
  const setting = { engine: "tarantool", name: "db-b", uuid: null, workDir: folder, command: null } as const;
  return new Renewal(
    {
      registry,
      self: "peer-2",
      clock,
      log: new RecordingLog(),
      supervisor: {
        end: async () => {
          if (stays) throw new Error("process 7 does not end");
          done.push("ended");
        },
      },
      engine: {
        seal: () => engine.seal(),
        writeOut: async () => done.push("writes") > writes,
        forget: async () => void done.push("forgotten"),
      },
      memory: {
        get known() {
          return known;
        },
        change: async (changes) => void (known = { ...known, ...changes }),
      },
      run: managed ? () => void done.push(existsSync(join(folder, "1.snap")) ? "runs" : "runs empty") : null,
      data: async () => ({ ...(await tarantoolFiles(folder)), ...(bound !== null && { bound }) }),
      startAlone: async () => {},
      reportOf: async () => master as EngineReport | null,
    },
    { ...setting, listen: { address: "127.0.0.1", port: 1 }, managed },
  );
}

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "muster-renewal-"));
  await writeFile(join(folder, "1.snap"), "data");
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  instance = new FakeEngines().start();
  const follows = { replicaset: SET, master: "a" };
  known = {
    version: 1,
    uuid: "b",
    follows,
    applied: 1,
    promoted: { replicaset: SET, term: 1 },
    consented: null,
  };
  master = RUNS;
  done = [];
  writes = 0;
  stays = false;
  bound = null;
  renewal = build();
});
afterEach(async () => {
  await renewal[Symbol.asyncDispose]();
  await rm(folder, { recursive: true });
});

const { signal } = new AbortController();

test("keeps the data if the process cannot start without it", async () => {
  bound = "its program would not begin without";
  expect(await renewal.renew("it differs", "a", signal)).toBe(bound);
  expect(done).toEqual([]);
});

test("flushes, stops, moves the data aside and restarts empty", async () => {
  writes = 2;
  const renewing = renewal.renew("it differs", "a", signal);
  await expect.poll(() => clock.advance(1000).then(() => done.length)).toBeGreaterThan(5);
  expect(await renewing).toBeNull();
  expect(done).toEqual(["writes", "writes", "writes", "ended", "forgotten", "runs empty"]);
  expect(known).toMatchObject({ uuid: "b", follows: null, promoted: null });
  expect(await readdir(folder)).toEqual(["muster-copies"]);
  expect(renewal.copies).toMatchObject([{ bytes: 4, reason: "it differs" }]);
});

test.each<[what: string, set: () => unknown, reason: string]>([
  ["somebody else runs it", () => (renewal = build(false)), "end it, move 1.snap out of"],
  ["its master does not answer", () => (master = null), "until its master takes writes"],
  ["its master takes no writes", () => (master = { ...RUNS, takesWrites: false }), "takes writes"],
  ["its master has no data", () => (master = { takesWrites: true }), "its master has none"],
  ["its master has not loaded its data", () => (master = { ...RUNS, history: [] }), "its master has none"],
  ["there is no majority", () => (registry.quorum = false), "majority"],
  ["it has become the master itself", () => grant("b"), "it is the master"],
  ["its disk has no room for both", () => (master = { ...RUNS, dataBytes: 1e18 }), "make room"],
  ["its process does not end", () => (stays = true), "does not end"],
  ["it does not answer", () => instance.stop(), "does not answer"],
])("keeps the data if %s", async (_, set, reason) => {
  await set();
  expect(await renewal.renew("it differs", "a", signal)).toContain(reason);
  expect(await readdir(folder)).toContain("1.snap");
  expect(renewal.copies).toEqual([]);
  expect(done).not.toContain("forgotten");
});

test("finishes an interrupted move before starting the database", async () => {
  const copies = new KeptCopies({ data: () => tarantoolFiles(folder) });
  await copies.setAside({ at: 1, reason: "it differs", engine: "tarantool", uuid: "b" });
  const [copy] = await copies.list();
  await rename(copy?.path ?? "", `${copy?.path}.unfinished`);
  await writeFile(join(folder, "1.snap"), "not moved yet");
  renewal.start();
  await expect.poll(() => done).toEqual(["runs empty"]);
  await expect.poll(() => renewal.copies).toHaveLength(1);
});

test("keeps the data if there is no primary to follow", async () => {
  for (const nobody of [null, "b"])
    expect(await renewal.renew("it differs", nobody, signal)).toContain("follows nobody");
});

test("on request, reinitializes an unresponsive database without retaining a copy", async () => {
  instance.stop();
  const answers: (string | null)[] = [];
  const answer = (obstacle: string | null): void => void answers.push(obstacle);
  renewal.order = { reason: "somebody has asked for it", job: 7, keeps: false, answer };
  expect(await renewal.renew("somebody has asked for it", "a", signal)).toBeNull();
  expect(answers).toEqual([null]);
  expect(renewal).toMatchObject({ order: null, copies: [] });
  expect(known.renewedBy).toBe(7);
});

async function grant(node: string): Promise<void> {
  const command = {
    type: "master.grant",
    replicaset: SET,
    version: 1,
    term: 0,
    node,
    position: null,
  } as const;
  expect((await registry.submit(command, { by: "test" })).result).toMatchObject({ ok: true });
}

describe("a staged backup", () => {
  const generation = { replicaset: SET, index: 40 };
  type Staged = NonNullable<Awaited<ReturnType<Renewal["staged"]["about"]>>>;
  const content = async () => (await readdir(folder)).filter((name) => !name.startsWith("muster-"));

  async function stage(job: number): Promise<void> {
    const files = await renewal.staged.begin();
    await writeFile(join(files, "2.snap"), "of the backup");
    await writeFile(join(files, "2.vylog"), "of the backup");
    await renewal.staged.finish(job);
  }

  test("replaces the data after flush and stop, retaining the old files", async () => {
    await stage(7);
    const restoring = renewal.restore(7, generation, signal);
    await expect.poll(() => clock.advance(1000).then(() => done.length)).toBeGreaterThan(3);
    expect(await restoring).toBeNull();
    expect(done).toEqual(["writes", "ended", "forgotten", "runs empty"]);
    expect(await content()).toEqual(["2.snap", "2.vylog"]);
    expect(known).toMatchObject({ generation, follows: null, promoted: null });
    expect(renewal.copies).toMatchObject([{ bytes: 4, reason: expect.stringContaining("backup") }]);
  });

  test("is not used by another job", async () => {
    await stage(7);
    expect(await renewal.restore(8, generation, signal)).toContain("restore it once more");
    expect(await content()).toEqual(["1.snap"]);
  });

  test.each<[when: string, before: () => Promise<unknown>]>([
    ["it was ordered", async () => {}],
    [
      "the former data was moved",
      async () =>
        new KeptCopies({ data: () => tarantoolFiles(folder) }).setAside({
          at: 1,
          reason: "",
          engine: "",
          uuid: "",
        }),
    ],
    [
      "a part of it was there",
      async () => {
        const about = (await renewal.staged.about()) as Staged;
        await renewal.staged.moveIn(about, () => rm(join(folder, "1.snap")));
        await rename(join(folder, "2.vylog"), join(folder, "muster-restore", "files", "2.vylog"));
      },
    ],
  ])("is fully restored after a restart if the agent stopped when %s", async (_, before) => {
    await stage(7);
    const about = await renewal.staged.about();
    await renewal.staged.order(about as NonNullable<typeof about>, generation);
    await before();
    renewal = build();
    renewal.start();
    await expect.poll(() => clock.advance(1000).then(() => done.at(-1))).toBe("runs empty");
    expect(await content()).toEqual(["2.snap", "2.vylog"]);
    expect(known.generation).toEqual(generation);
    expect(await readdir(folder)).not.toContain("muster-restore");
  });

  test("is deleted if its job has already ended", async () => {
    await stage(7);
    registry.state.jobs.set(7, { id: 7, status: "error" } as Job);
    renewal = build();
    renewal.start();
    await expect.poll(() => clock.advance(1000).then(() => readdir(folder))).not.toContain("muster-restore");
    expect(await content()).toEqual(["1.snap"]);
  });
});
