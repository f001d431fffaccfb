import { afterEach, beforeEach, describe, expect, test } from "vitest";

import {
  CfgRefused,
  Diverged,
  EngineUnreachable,
  type DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import type { DatabaseLoop } from "#agent/databases/ha/database-loop.ts";
import type { EngineReport, ReportOf } from "#shared/model/engine-status.ts";
import type { Reinitializer } from "#agent/databases/data/replica-reinitializer.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { engineWith, FakeLocalState, startLoop } from "#test/support/fakes/database-loop-fixture.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

let clock: FakeClock;
let registry: LocalRegistry;
let localState: FakeLocalState;
let loop: DatabaseLoop;
let writableNode: string | null;
let outdatedSignal: AbortSignal | undefined;
let configureError: Error | null;
/** How long a peer takes to respond to a status query. */
let queryMs: number;
let rivals: string | null;
let elsewhere: string | null;
/** Reason the database cannot be reinitialized, or null if it can. */
let obstacle: string | null;
/** Reason and source primary of each reinitialization request. */
let reinitializations: (readonly [reason: string, primary: string | null])[];
let reinitializer: {
  -readonly [
    Key in "pendingRequest" | "reinitialize" | "restore" | "restart" | "isEmpty"
  ]: Reinitializer[Key];
};
/** Configurations sent to the engine, including rejected ones. */
let attempted: DesiredEngineState[];
let accepted: DesiredEngineState[];
/** Number of calls to the engine's `load`. */
let loaded: number;
/** Number of times the engine was instructed to disconnect writing clients. */
let dismissed: number;
/** Option values that the fake engine rejects. */
let rejectedOptions: Readonly<Record<string, unknown>>;

/** Starts the loop for node `b`. */
beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  writableNode = null;
  configureError = null;
  rivals = null;
  elsewhere = null;
  obstacle = null;
  reinitializations = [];
  reinitializer = {
    pendingRequest: null,
    reinitialize: async (reason, primary) => {
      reinitializations.push([reason, primary]);
      if (obstacle === null) configureError = null;
      return obstacle;
    },
    restart: async () => {},
    isEmpty: async () => false,
    restore: async (_job, generation) => {
      await localState.change({ generation });
      return null;
    },
  };
  attempted = [];
  accepted = [];
  loaded = 0;
  dismissed = 0;
  rejectedOptions = {};
  queryMs = 0;
  outdatedSignal = undefined;
  localState = new FakeLocalState({ uuid: "b" });
  loop = startLoop({
    registry,
    clock,
    self: "peer-2",
    engine: engineWith(clock, {
      configure: async (desired, outdated) => {
        if (outdated !== undefined) outdatedSignal = outdated;
        attempted.push(desired);
        if (configureError !== null) throw configureError;
        for (const [name, value] of Object.entries(rejectedOptions)) {
          if (desired.cfg[name] === value) throw new CfgRefused(name, "is refused");
        }
        accepted.push(desired);
        return [];
      },
      load: async () => void (loaded += 1),
      promotesWithoutConfigure: true,
      disconnectWriters: async () => void (dismissed += 1),
    }),
    localState,
    reinitializer,
    describeDivergence: async () => rivals,
    describeOtherOwner: () => elsewhere,
    reportOf: async (uuid) => {
      if (queryMs > 0) await clock.sleep(queryMs);
      return {
        position: "0",
        takesWrites: uuid === writableNode,
        replication: [],
      } as unknown as EngineReport;
    },
  });
  await clock.advance(0);
});
afterEach(() => loop[Symbol.asyncDispose]());

async function submit(command: Command): Promise<void> {
  expect((await registry.submit(command, { by: "test" })).result).toMatchObject({ ok: true });
  await clock.advance(0);
}
const term = () => registry.state.masters.get(SET)?.term ?? 0;
const setVersion = { replicaset: SET, version: 1 };
const grant = (node: string) =>
  submit({ type: "master.grant", ...setVersion, term: term(), node, position: null });
const primaries = () => attempted.map(({ replicaSet }) => replicaSet?.master.uuid);

test("reports why its replica set cannot start", async () => {
  rivals = "db-a and db-b have different data";
  await clock.advance(5000);
  expect(loop.error).toBe(rivals);
  expect(attempted).toEqual([]);
});

test.each([
  ["that was reinitialized", 1],
  ["whose first sync was not recorded", null],
])("a database %s loads its data once its set has no primary", async (_what, applied) => {
  await grant("a");
  await localState.change({ applied });
  loaded = 0;
  await clock.advance(2000);
  expect(loaded).toBe(0);
  await submit({ type: "master.released", replicaset: SET, term: term(), position: null });
  await clock.advance(2000);
  expect([loaded > 0, attempted]).toEqual([true, []]);
});

test("configures a replica once its primary accepts writes", async () => {
  await clock.advance(60_000);
  await grant("a");
  await clock.advance(2000);
  expect(attempted).toEqual([]);
  expect(loop.error).toContain("no writable primary");
  writableNode = "a";
  await clock.advance(1000);
  expect(primaries()).toEqual(["a"]);
  expect(loop).toMatchObject({ applied: 1, error: null });
});

test("follows the former primary until the new one accepts writes", async () => {
  writableNode = "a";
  await grant("a");
  await submit({ type: "master.release", ...setVersion, term: term(), next: "c" });
  await submit({ type: "master.released", replicaset: SET, term: term(), position: "7" });
  await clock.advance(3000);
  expect(new Set(primaries())).toEqual(new Set(["a"]));
  writableNode = "c";
  await clock.advance(1000);
  expect(primaries().at(-1)).toBe("c");
});

test("briefly defers configuration during a switchover, except after a restart", async () => {
  writableNode = "a";
  await grant("a");
  const before = attempted.length;
  await submit({ type: "master.release", ...setVersion, term: term(), next: "b" });
  await submit({ type: "master.released", replicaset: SET, term: term(), position: "7" });
  expect(attempted.length).toBe(before);
  await clock.advance(300);
  expect(primaries().slice(before)).toEqual(["b"]);
  loop.wake({ type: "started" });
  await clock.advance(0);
  expect(primaries().slice(before)).toEqual(["b", "b"]);
});

test("a former primary disconnects writers once, after the new primary accepts writes", async () => {
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  await grant("b");
  await submit({ type: "master.writes", replicaset: SET, term: term() });
  await submit({ type: "master.release", ...setVersion, term: term(), next: "c" });
  await clock.advance(1000);
  expect(dismissed).toBe(0);
  await submit({ type: "master.writes", replicaset: SET, term: term() });
  expect(dismissed).toBe(1);
  await clock.advance(1000);
  expect(dismissed).toBe(1);
});

test("the primary is configured immediately and bootstraps its set only once", async () => {
  await grant("b");
  expect(attempted[0]?.replicaSet).toMatchObject({ master: { uuid: "b" }, exists: false });
  expect(localState.current.promoted).toEqual({ replicaset: SET, term: term() });
  await clock.advance(1000);
  expect(attempted.at(-1)?.replicaSet).toMatchObject({ exists: true });
});

test("reports a rejected option and retries with the next version", async () => {
  writableNode = "a";
  await grant("a");
  configureError = new CfgRefused("readahead", "is too small");
  await submit({ type: "node.update", uuid: "b", cfg: { readahead: 1 } });
  await submit({ type: "config.apply" });
  const before = attempted.length;
  await clock.advance(20_000);
  expect(attempted.length).toBe(before);
  expect(loop).toMatchObject({ applied: 1, error: "readahead: is too small" });
  configureError = null;
  await submit({ type: "config.apply" });
  expect(loop).toMatchObject({ applied: 3, error: null });
});

test("follows a new primary with the previous options if the new ones are rejected", async () => {
  writableNode = "a";
  await submit({ type: "node.update", uuid: "b", cfg: { readahead: 1 } });
  await submit({ type: "config.apply" });
  await grant("a");
  await submit({ type: "node.update", uuid: "b", cfg: { readahead: 2 } });
  rejectedOptions = { readahead: 2 };
  await submit({ type: "config.apply" });
  await clock.advance(100);
  writableNode = "c";
  await submit({ type: "master.release", ...setVersion, term: term(), next: "c" });
  await submit({ type: "master.released", replicaset: SET, term: term(), position: "7" });
  await clock.advance(1000);
  expect(accepted.at(-1)).toMatchObject({ cfg: { readahead: 1 }, replicaSet: { master: { uuid: "c" } } });
  expect(loop).toMatchObject({ applied: 2, error: "readahead: is refused" });
});

test("tries options rejected at runtime first after a restart", async () => {
  writableNode = "a";
  await grant("a");
  await submit({ type: "node.update", uuid: "b", cfg: { memory: 1 } });
  rejectedOptions = { memory: 1 };
  await submit({ type: "config.apply" });
  await clock.advance(100);
  expect(loop).toMatchObject({ applied: 1, refused: 2, error: "memory: is refused" });
  const before = attempted.length;
  rejectedOptions = {};
  // A request with the previous options may still be in flight to the old process.
  expect(outdatedSignal?.aborted).toBe(false);
  loop.wake({ type: "started" });
  expect(outdatedSignal?.aborted).toBe(true);
  await clock.advance(0);
  expect(attempted.slice(before).map(({ cfg }) => cfg)).toEqual([{ memory: 1 }]);
  expect(loop).toMatchObject({ applied: 2, refused: null, error: null });
});

test("restarts that succeed with the previous options do not count as crashes", async () => {
  writableNode = "a";
  await grant("a");
  await submit({ type: "node.update", uuid: "b", cfg: { memory: 1 } });
  rejectedOptions = { memory: 1 };
  await submit({ type: "config.apply" });
  await clock.advance(1000);
  for (let start = 1; start <= 4; start += 1) {
    const before = attempted.length;
    loop.wake({ type: "started" });
    await clock.advance(1000);
    expect(attempted[before]?.cfg, `start ${start}`).toEqual({ memory: 1 });
  }
  expect(loop.state.phase).toBe("replica");
});

test("a replica promoted during a slow query of the previous candidate does not follow its old source", async () => {
  writableNode = "a";
  await grant("a");
  [writableNode, queryMs] = [null, 2000];
  for (const next of ["c", "b"]) {
    await submit({ type: "master.release", ...setVersion, term: term(), next });
    await submit({ type: "master.released", replicaset: SET, term: term(), position: "0" });
    await clock.advance(500);
  }
  expect(loop.state).toMatchObject({ phase: "primary", running: { "peer c": { type: "queryPeer" } } });
  attempted = [];
  await clock.advance(35_000);
  expect(new Set(primaries())).toEqual(new Set(["b"]));
  expect(localState.current.follows?.master).toBe("b");
});

test("falls back to the previous options after repeated crashes", async () => {
  writableNode = "a";
  await submit({ type: "node.update", uuid: "b", cfg: { memory: 2 } });
  await submit({ type: "config.apply" });
  await grant("a");
  await submit({ type: "node.update", uuid: "b", cfg: { memory: 1 } });
  configureError = new EngineUnreachable("it has ended");
  await submit({ type: "config.apply" });
  for (let start = 1; start <= 3; start += 1) {
    loop.wake({ type: "started" });
    await clock.advance(500);
  }
  const before = attempted.length;
  configureError = null;
  rejectedOptions = { memory: 1 };
  loop.wake({ type: "started" });
  await clock.advance(0);
  expect(attempted.slice(before).map(({ cfg }) => cfg)).toEqual([{ memory: 2 }, { memory: 1 }]);
  expect(accepted.at(-1)).toMatchObject({ cfg: { memory: 2 } });
});

test("retries an unreachable database with backoff", async () => {
  writableNode = "a";
  configureError = new EngineUnreachable("it is not there");
  await grant("a");
  await clock.advance(1000);
  const first = attempted.length;
  expect(first).toBeGreaterThan(1);
  await clock.advance(120_000);
  expect(attempted.length).toBeLessThan(first + 15);
  configureError = null;
  await clock.advance(15_000);
  expect(loop).toMatchObject({ applied: 1, error: null });
});

test("reports and skips a database while another host owns it", async () => {
  elsewhere = "host-1 has it";
  writableNode = "a";
  await grant("a");
  await clock.advance(60_000);
  expect(attempted).toEqual([]);
  expect(loop).toMatchObject({ applied: null, error: "host-1 has it" });
  elsewhere = null;
  await clock.advance(30_000);
  expect(loop).toMatchObject({ applied: 1, error: null });
});

test("reinitializes a diverged database and follows the primary immediately", async () => {
  writableNode = "a";
  configureError = new Diverged("it has writes that db-a lacks");
  await grant("a");
  await clock.advance(1);
  expect(reinitializations).toEqual([["it has writes that db-a lacks", "a"]]);
  expect(loop).toMatchObject({ applied: 1, error: null });
});

test("reports and retries a blocked reinitialization", async () => {
  writableNode = "a";
  configureError = new Diverged("it has writes that db-a lacks");
  obstacle = "its master has no data";
  await grant("a");
  expect(loop).toMatchObject({
    applied: null,
    error: "it has writes that db-a lacks; its master has no data",
  });
  await clock.advance(20_000);
  expect(reinitializations).toHaveLength(1);
  obstacle = null;
  await clock.advance(30_000);
  expect(reinitializations).toHaveLength(2);
  expect(loop).toMatchObject({ applied: 1, error: null });
});

test.each([null, "it is the master"])(
  "attempts to reinitialize a healthy replica on request; obstacle: %s",
  async (why) => {
    obstacle = why;
    writableNode = "a";
    await grant("a");
    expect(reinitializations).toEqual([]);
    reinitializer.pendingRequest = {
      reason: "somebody has asked for it",
      job: 1,
      keeps: true,
      resolve: () => {},
    };
    const before = attempted.length;
    const reinitialize = reinitializer.reinitialize;
    reinitializer.reinitialize = async (...how) => {
      reinitializer.pendingRequest = null;
      return reinitialize(...how);
    };
    loop.wake();
    await clock.advance(1);
    expect(reinitializations).toEqual([["somebody has asked for it", "a"]]);
    await clock.advance(1);
    expect(attempted.length).toBe(before + 1);
    expect(loop).toMatchObject({ applied: 1, error: null });
  },
);

describe("when a backup is restored to the set", () => {
  const restore = async (node: string) => {
    registry.replace(withReplicaSet(["a", "b", "c"]).state);
    await grant("a");
    await submit({ type: "master.restore", replicaset: SET, node, job: 7 });
  };
  const index = () => registry.state.masters.get(SET)?.restore?.index ?? 0;

  test("the target restores once and then loads its data", async () => {
    await restore("b");
    await clock.advance(1000);
    expect(localState.current.generation).toEqual({ replicaset: SET, index: index() });
    expect([loaded, attempted]).toEqual([expect.any(Number), []]);
    expect(loaded).toBeGreaterThan(0);
  });

  test("other nodes stop replicating, then reinitialize once the target accepts writes", async () => {
    await restore("c");
    await clock.advance(1000);
    expect(attempted.at(-1)?.replicaSet).toMatchObject({ master: { uuid: "b" }, peers: [], isOff: true });
    expect(loop.error).toContain("waits for db-c");
    await submit({ type: "master.released", replicaset: SET, term: term(), position: null });
    await grant("c");
    await clock.advance(1000);
    expect(reinitializations).toEqual([]);
    const { reinitialize } = reinitializer;
    reinitializer.reinitialize = async (...args) => {
      await localState.change({ generation: { replicaset: SET, index: index() } });
      return reinitialize(...args);
    };
    writableNode = "c";
    await clock.advance(1000);
    expect(reinitializations[0]).toEqual([
      expect.stringContaining("predates the last restore from a backup"),
      "c",
    ]);
  });

  test("an empty node needs no reinitialization", async () => {
    reinitializer.isEmpty = async () => true;
    writableNode = "c";
    await restore("c");
    await clock.advance(1000);
    expect(localState.current.generation).toEqual({ replicaset: SET, index: index() });
    expect(reinitializations).toEqual([]);
  });
});

test.each([
  ["old:100", []],
  ["old:131", ["the replica has writes that the new primary lacks"]],
])(
  "whether a Redis replica at %s retains its data before it follows a new primary",
  async (position, expected) => {
    await loop[Symbol.asyncDispose]();
    await localState.change({ follows: { replicaset: SET, master: "a" } });
    const report = async () =>
      ({
        position: reinitializations.length === 0 ? position : "new:0",
        replication: [],
      }) as unknown as EngineReport;
    loop = startLoop({
      registry,
      clock,
      self: "peer-2",
      setting: { engine: "redis", managed: true, workDir: "/srv/shop" },
      engine: engineWith(clock, { report, configure: async () => [] }),
      localState,
      reinitializer,
      reportOf: async () => ({ takesWrites: true, forkedAt: "old:100" }) as ReportOf<"redis">,
    });
    await grant("c");
    await clock.advance(2000);
    expect(reinitializations.map(([reason]) => reason)).toEqual(expected);
    expect(localState.current.follows?.master).toBe("c");
  },
);
