import { existsSync } from "node:fs";
import { mkdtemp, readdir, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { EngineReport } from "#agent/databases/engines/engine-interface.ts";
import { tarantoolFiles } from "#agent/databases/engines/tarantool/data-files.ts";
import { RetainedCopies } from "#agent/databases/data/retained-copies.ts";
import type { LocalState } from "#agent/databases/local-state.ts";
import { Reinitializer } from "#agent/databases/data/replica-reinitializer.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { FakeEngine, FakeEngines, type FakeInstance } from "#test/support/fakes/fake-database-engine.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

// Working directory of node `b`, containing Tarantool data files.

let directory: string;
let registry: LocalRegistry;
let instance: FakeInstance;
let localState: LocalState;
let primary: Partial<EngineReport> | null;
let third: Partial<EngineStatus> | null;
/** Engine and supervisor calls, in order. */
let events: string[];
/** Number of times the engine reports that it is still flushing. */
let pendingFlushes: number;
let failsToStop: boolean;
/** Reason the process cannot start without its data files, or null if it can. */
let whyNotReplaceable: string | null;
let clock: FakeClock;
let reinitializer: Reinitializer;

const HEALTHY_PRIMARY = { takesWrites: true, history: ["x"] };

function build(managed = true): Reinitializer {
  const engine = new FakeEngine(instance);
  const setting = {
    engine: "tarantool",
    name: "db-b",
    uuid: null,
    workDir: directory,
    command: null,
  } as const;
  return new Reinitializer(
    {
      registry,
      self: "peer-2",
      clock,
      log: new RecordingLog(),
      supervisor: {
        end: async () => {
          if (failsToStop) throw new Error("process 7 does not end");
          events.push("ended");
        },
      },
      engine: {
        report: () => Promise.reject(new Error("no response")),
        fenceWrites: () => engine.fenceWrites(),
        flush: async () => events.push("writes") > pendingFlushes,
        resetDataState: async () => void events.push("forgotten"),
      },
      localState: {
        get current() {
          return localState;
        },
        change: async (changes) => void (localState = { ...localState, ...changes }),
      },
      run: managed
        ? () => void events.push(existsSync(join(directory, "1.snap")) ? "runs" : "runs empty")
        : null,
      data: async () => ({
        ...(await tarantoolFiles(directory)),
        ...(whyNotReplaceable !== null && { whyNotReplaceable }),
      }),
      clearUpstream: async () => {},
      statusOf: async () => third as EngineStatus | null,
      reportOf: async () => primary as EngineReport | null,
    },
    { ...setting, listen: { address: "127.0.0.1", port: 1 }, managed },
  );
}

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-renewal-"));
  await writeFile(join(directory, "1.snap"), "data");
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  instance = new FakeEngines().start();
  const follows = { replicaset: SET, master: "a" };
  localState = {
    version: 1,
    uuid: "b",
    follows,
    applied: 1,
    promoted: { replicaset: SET, term: 1 },
    consented: null,
  };
  primary = HEALTHY_PRIMARY;
  third = null;
  events = [];
  pendingFlushes = 0;
  failsToStop = false;
  whyNotReplaceable = null;
  reinitializer = build();
});
afterEach(async () => {
  await reinitializer[Symbol.asyncDispose]();
  await rm(directory, { recursive: true });
});

const { signal } = new AbortController();

test("keeps the data if the process cannot start without it", async () => {
  whyNotReplaceable = "its program would not begin without";
  expect(await reinitializer.reinitialize("it differs", "a", signal)).toBe(whyNotReplaceable);
  expect(events).toEqual([]);
});

test("flushes, stops, moves the data aside and restarts empty", async () => {
  pendingFlushes = 2;
  const reinitializing = reinitializer.reinitialize("it differs", "a", signal);
  await expect.poll(() => clock.advance(1000).then(() => events.length)).toBeGreaterThan(5);
  expect(await reinitializing).toBeNull();
  expect(events).toEqual(["writes", "writes", "writes", "ended", "forgotten", "runs empty"]);
  expect(localState).toMatchObject({ uuid: "b", follows: null, promoted: null });
  expect(await readdir(directory)).toEqual(["muster-copies"]);
  expect(reinitializer.copies).toMatchObject([{ bytes: 4, reason: "it differs" }]);
});

test.each<[what: string, set: () => unknown, reason: string]>([
  ["the node is unmanaged", () => (reinitializer = build(false)), "stop it, move 1.snap out of"],
  ["the primary is unresponsive", () => (primary = null), "until the primary accepts writes"],
  [
    "the primary rejects writes",
    () => (primary = { ...HEALTHY_PRIMARY, takesWrites: false }),
    "accepts writes",
  ],
  ["the primary has no data", () => (primary = { takesWrites: true }), "the primary is empty"],
  [
    "the primary is still loading",
    () => (primary = { ...HEALTHY_PRIMARY, history: [] }),
    "the primary is empty",
  ],
  ["another replica resyncs", () => (third = { resync: "running" }), "until another replica has finished"],
  ["there is no quorum", () => (registry.quorum = false), "no quorum"],
  ["the node has become primary", () => grant("b"), "this replica is the primary"],
  ["the disk is too full", () => (primary = { ...HEALTHY_PRIMARY, dataBytes: 1e18 }), "free up space"],
  ["the process does not stop", () => (failsToStop = true), "does not end"],
  ["the node is unresponsive", () => instance.stop(), "does not answer"],
])("keeps the data if %s", async (_, set, reason) => {
  await set();
  expect(await reinitializer.reinitialize("it differs", "a", signal)).toContain(reason);
  expect(await readdir(directory)).toContain("1.snap");
  expect(reinitializer.copies).toEqual([]);
  expect(events).not.toContain("forgotten");
});

test("finishes an interrupted move before starting the database", async () => {
  const copies = new RetainedCopies({ data: () => tarantoolFiles(directory) });
  await copies.setAside({ at: 1, reason: "it differs", engine: "tarantool", uuid: "b" });
  const [copy] = await copies.list();
  await rename(copy?.path ?? "", `${copy?.path}.unfinished`);
  await writeFile(join(directory, "1.snap"), "not moved yet");
  reinitializer.start();
  await expect.poll(() => events).toEqual(["runs empty"]);
  await expect.poll(() => reinitializer.copies).toHaveLength(1);
});

test("keeps the data if there is no primary to follow", async () => {
  for (const upstream of [null, "b"])
    expect(await reinitializer.reinitialize("it differs", upstream, signal)).toContain(
      "has no primary to resync from",
    );
});

test("on request, reinitializes an unresponsive database without retaining a copy", async () => {
  instance.stop();
  const responses: (string | null)[] = [];
  const resolve = (obstacle: string | null): void => void responses.push(obstacle);
  reinitializer.pendingRequest = { reason: "somebody has asked for it", job: 7, keeps: false, resolve };
  expect(await reinitializer.reinitialize("somebody has asked for it", "a", signal)).toBeNull();
  expect(responses).toEqual([null]);
  expect(reinitializer).toMatchObject({ pendingRequest: null, copies: [] });
  expect(localState.renewedBy).toBe(7);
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
  type Staged = NonNullable<Awaited<ReturnType<Reinitializer["staged"]["readMetadata"]>>>;
  const content = async () => (await readdir(directory)).filter((name) => !name.startsWith("muster-"));

  async function stage(job: number): Promise<void> {
    const files = await reinitializer.staged.begin();
    await writeFile(join(files, "2.snap"), "of the backup");
    await writeFile(join(files, "2.vylog"), "of the backup");
    await reinitializer.staged.finish(job);
  }

  test("replaces the data after flush and stop, retaining the old files", async () => {
    await stage(7);
    const restoring = reinitializer.restore(7, generation, signal);
    await expect.poll(() => clock.advance(1000).then(() => events.length)).toBeGreaterThan(3);
    expect(await restoring).toBeNull();
    expect(events).toEqual(["writes", "ended", "forgotten", "runs empty"]);
    expect(await content()).toEqual(["2.snap", "2.vylog"]);
    expect(localState).toMatchObject({ generation, follows: null, promoted: null });
    expect(reinitializer.copies).toMatchObject([{ bytes: 4, reason: expect.stringContaining("backup") }]);
  });

  test("is not used by another job", async () => {
    await stage(7);
    expect(await reinitializer.restore(8, generation, signal)).toContain("run the restore again");
    expect(await content()).toEqual(["1.snap"]);
  });

  test.each<[when: string, before: () => Promise<unknown>]>([
    ["the restore was committed", async () => {}],
    [
      "the former data was moved",
      async () =>
        new RetainedCopies({ data: () => tarantoolFiles(directory) }).setAside({
          at: 1,
          reason: "",
          engine: "",
          uuid: "",
        }),
    ],
    [
      "the backup was partly moved in",
      async () => {
        const metadata = (await reinitializer.staged.readMetadata()) as Staged;
        await reinitializer.staged.moveIn(metadata, () => rm(join(directory, "1.snap")));
        await rename(join(directory, "2.vylog"), join(directory, "muster-restore", "files", "2.vylog"));
      },
    ],
  ])("is fully restored after a restart if the agent stopped when %s", async (_, before) => {
    await stage(7);
    const metadata = await reinitializer.staged.readMetadata();
    await reinitializer.staged.commit(metadata as NonNullable<typeof metadata>, generation);
    await before();
    reinitializer = build();
    reinitializer.start();
    await expect.poll(() => clock.advance(1000).then(() => events.at(-1))).toBe("runs empty");
    expect(await content()).toEqual(["2.snap", "2.vylog"]);
    expect(localState.generation).toEqual(generation);
    expect(await readdir(directory)).not.toContain("muster-restore");
  });

  test("is deleted if its job has already ended", async () => {
    await stage(7);
    registry.state.jobs.set(7, { id: 7, status: "error" } as Job);
    reinitializer = build();
    reinitializer.start();
    await expect
      .poll(() => clock.advance(1000).then(() => readdir(directory)))
      .not.toContain("muster-restore");
    expect(await content()).toEqual(["1.snap"]);
  });
});

test("a database whose restart fails to stop it is supervised again", async () => {
  failsToStop = true;
  await expect(reinitializer.restart()).rejects.toThrow("does not end");
  expect(events).toEqual(["runs"]);
});
