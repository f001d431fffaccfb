import { afterEach, beforeEach, describe, expect, test } from "vitest";

import {
  CfgRefused,
  Diverged,
  EngineUnreachable,
  type WantedEngine,
} from "#agent/databases/engines/engine.ts";
import { Follower } from "#agent/databases/follower.ts";
import type { DatabaseMemory, Memory } from "#agent/databases/memory.ts";
import type { Renewal } from "#agent/databases/renewal.ts";
import type { Command } from "#shared/registry/commands.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { LocalRegistry } from "#test/support/local-registry.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/replica-set.ts";

let clock: FakeClock;
let registry: LocalRegistry;
let memory: DatabaseMemory & { known: Memory };
let follower: Follower;
let taking: string | null;
let withdrawable: AbortSignal | undefined;
let fails: Error | null;
let rivals: string | null;
let elsewhere: string | null;
/** Reason the database cannot be reinitialized, or null if it can. */
let obstacle: string | null;
/** Reason and source primary of each reinitialization request. */
let renewed: (readonly [reason: string, master: string | null])[];
let renewal: { -readonly [Key in "order" | "renew" | "restore" | "isEmpty"]: Renewal[Key] };
/** Configurations sent to the engine, including rejected ones. */
let told: WantedEngine[];
let taken: WantedEngine[];
/** Number of calls to the engine's `load`. */
let loaded: number;
/** Number of times the engine was instructed to disconnect writing clients. */
let dismissed: number;
/** Option values that the fake engine rejects. */
let refuses: Readonly<Record<string, unknown>>;

/** Starts the configurator for node `b`. */
beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b", "c"]).state);
  taking = null;
  fails = null;
  rivals = null;
  elsewhere = null;
  obstacle = null;
  renewed = [];
  renewal = {
    order: null,
    renew: async (reason, master) => {
      renewed.push([reason, master]);
      if (obstacle === null) fails = null;
      return obstacle;
    },
    isEmpty: async () => false,
    restore: async (_job, generation) => {
      await memory.change({ generation });
      return null;
    },
  };
  told = [];
  taken = [];
  loaded = 0;
  dismissed = 0;
  refuses = {};
  memory = {
    known: { version: 1, uuid: "b", follows: null, applied: null, promoted: null, consented: null },
    async change(changes) {
      memory.known = { ...memory.known, ...changes };
    },
  };
  follower = new Follower({
    registry,
    clock,
    log: new RecordingLog(),
    engine: {
      configure: async (wanted, outdated) => {
        if (outdated !== undefined) withdrawable = outdated;
        told.push(wanted);
        if (fails !== null) throw fails;
        for (const [name, value] of Object.entries(refuses)) {
          if (wanted.cfg[name] === value) throw new CfgRefused(name, "is refused");
        }
        taken.push(wanted);
        return [];
      },
      load: async () => void (loaded += 1),
      promotesAsItIs: true,
      dismissWriters: async () => void (dismissed += 1),
    },
    memory,
    renewal,
    rivals: async () => rivals,
    elsewhere: () => elsewhere,
    isMaster: async (uuid) => uuid === taking,
  });
  registry.onChange(() => follower.hear());
  follower.start();
  await clock.advance(0);
});
afterEach(() => follower[Symbol.asyncDispose]());

async function submit(command: Command): Promise<void> {
  expect((await registry.submit(command, { by: "test" })).result).toMatchObject({ ok: true });
  await clock.advance(0);
}
const term = () => registry.state.masters.get(SET)?.term ?? 0;
const of = { replicaset: SET, version: 1 };
const grant = (node: string) => submit({ type: "master.grant", ...of, term: term(), node, position: null });
const masters = () => told.map(({ replicaSet }) => replicaSet?.master.uuid);

test("reports why its replica set cannot start", async () => {
  rivals = "db-a and db-b have different data";
  await clock.advance(5000);
  expect(follower.error).toBe(rivals);
  expect(told).toEqual([]);
});

test("a reinitialized database loads its data once its set has no primary", async () => {
  await grant("a");
  await memory.change({ applied: 1 });
  loaded = 0;
  await clock.advance(2000);
  expect(loaded).toBe(0);
  await submit({ type: "master.released", replicaset: SET, term: term(), position: null });
  await clock.advance(2000);
  expect([loaded > 0, told]).toEqual([true, []]);
});

test("configures a replica once its primary accepts writes", async () => {
  await clock.advance(60_000);
  await grant("a");
  await clock.advance(2000);
  expect(told).toEqual([]);
  expect(follower.error).toContain("no master");
  taking = "a";
  await clock.advance(1000);
  expect(masters()).toEqual(["a"]);
  expect(follower).toMatchObject({ applied: 1, error: null });
});

test("follows the former primary until the new one accepts writes", async () => {
  taking = "a";
  await grant("a");
  await submit({ type: "master.release", ...of, term: term(), next: "c" });
  await submit({ type: "master.released", replicaset: SET, term: term(), position: "7" });
  await clock.advance(3000);
  expect(new Set(masters())).toEqual(new Set(["a"]));
  taking = "c";
  await clock.advance(1000);
  expect(masters().at(-1)).toBe("c");
});

test("briefly defers configuration during a switchover, except after a restart", async () => {
  taking = "a";
  await grant("a");
  const before = told.length;
  await submit({ type: "master.release", ...of, term: term(), next: "b" });
  await submit({ type: "master.released", replicaset: SET, term: term(), position: "7" });
  expect(told.length).toBe(before);
  await clock.advance(300);
  expect(masters().slice(before)).toEqual(["b"]);
  follower.started();
  await clock.advance(0);
  expect(masters().slice(before)).toEqual(["b", "b"]);
});

test("a former primary disconnects writers once, after the new primary accepts writes", async () => {
  registry.replace(withReplicaSet(["a", "b", "c"], { level: 3 }).state);
  await grant("b");
  await submit({ type: "master.writes", replicaset: SET, term: term() });
  await submit({ type: "master.release", ...of, term: term(), next: "c" });
  await submit({ type: "master.released", replicaset: SET, term: term(), position: "7" });
  await clock.advance(1000);
  expect(dismissed).toBe(0);
  await submit({ type: "master.writes", replicaset: SET, term: term() });
  expect(dismissed).toBe(1);
  await clock.advance(1000);
  expect(dismissed).toBe(1);
});

test("the primary is configured immediately and bootstraps its set only once", async () => {
  await grant("b");
  expect(told.at(-1)?.replicaSet).toMatchObject({ master: { uuid: "b" }, exists: false });
  await memory.change({ promoted: { replicaset: SET, term: term() } });
  follower.wake();
  await clock.advance(0);
  expect(told.at(-1)?.replicaSet).toMatchObject({ exists: true });
});

test("reports a rejected option and retries with the next version", async () => {
  taking = "a";
  await grant("a");
  fails = new CfgRefused("readahead", "is too small");
  await submit({ type: "node.update", uuid: "b", cfg: { readahead: 1 } });
  await submit({ type: "config.apply" });
  const before = told.length;
  await clock.advance(20_000);
  expect(told.length).toBe(before);
  expect(follower).toMatchObject({ applied: 1, error: "readahead: is too small" });
  fails = null;
  await submit({ type: "config.apply" });
  expect(follower).toMatchObject({ applied: 3, error: null });
});

test("follows a new primary with the previous options if the new ones are rejected", async () => {
  taking = "a";
  await submit({ type: "node.update", uuid: "b", cfg: { readahead: 1 } });
  await submit({ type: "config.apply" });
  await grant("a");
  await submit({ type: "node.update", uuid: "b", cfg: { readahead: 2 } });
  refuses = { readahead: 2 };
  await submit({ type: "config.apply" });
  await clock.advance(100);
  taking = "c";
  await submit({ type: "master.release", ...of, term: term(), next: "c" });
  await submit({ type: "master.released", replicaset: SET, term: term(), position: "7" });
  await clock.advance(1000);
  expect(taken.at(-1)).toMatchObject({ cfg: { readahead: 1 }, replicaSet: { master: { uuid: "c" } } });
  expect(follower).toMatchObject({ applied: 2, error: "readahead: is refused" });
});

test("tries options rejected at runtime first after a restart", async () => {
  taking = "a";
  await grant("a");
  await submit({ type: "node.update", uuid: "b", cfg: { memory: 1 } });
  refuses = { memory: 1 };
  await submit({ type: "config.apply" });
  await clock.advance(100);
  expect(follower).toMatchObject({ applied: 1, refused: 2, error: "memory: is refused" });
  const before = told.length;
  refuses = {};
  // A request with the previous options may still be in flight to the old process.
  expect(withdrawable?.aborted).toBe(false);
  follower.started();
  expect([withdrawable?.aborted, follower.error]).toEqual([true, null]);
  await clock.advance(0);
  expect(told.slice(before).map(({ cfg }) => cfg)).toEqual([{ memory: 1 }]);
  expect(follower).toMatchObject({ applied: 2, refused: null, error: null });
});

test("falls back to the previous options after repeated crashes", async () => {
  taking = "a";
  await submit({ type: "node.update", uuid: "b", cfg: { memory: 2 } });
  await submit({ type: "config.apply" });
  await grant("a");
  await submit({ type: "node.update", uuid: "b", cfg: { memory: 1 } });
  fails = new EngineUnreachable("it has ended");
  await submit({ type: "config.apply" });
  for (let start = 1; start <= 3; start += 1) {
    follower.started();
    await clock.advance(500);
  }
  const before = told.length;
  fails = null;
  refuses = { memory: 1 };
  follower.started();
  await clock.advance(0);
  expect(told.slice(before).map(({ cfg }) => cfg)).toEqual([{ memory: 2 }, { memory: 1 }]);
  expect(taken.at(-1)).toMatchObject({ cfg: { memory: 2 } });
});

test("retries an unreachable database with backoff", async () => {
  taking = "a";
  fails = new EngineUnreachable("it is not there");
  await grant("a");
  await clock.advance(1000);
  const first = told.length;
  expect(first).toBeGreaterThan(1);
  await clock.advance(120_000);
  expect(told.length).toBeLessThan(first + 15);
  fails = null;
  await clock.advance(15_000);
  expect(follower).toMatchObject({ applied: 1, error: null });
});

test("reports and skips a database while another host owns it", async () => {
  elsewhere = "host-1 has it";
  taking = "a";
  await grant("a");
  await clock.advance(60_000);
  expect(told).toEqual([]);
  expect(follower).toMatchObject({ applied: null, error: "host-1 has it" });
  elsewhere = null;
  await clock.advance(30_000);
  expect(follower).toMatchObject({ applied: 1, error: null });
});

test("reinitializes a diverged database and follows the primary immediately", async () => {
  taking = "a";
  fails = new Diverged("it has writes that db-a lacks");
  await grant("a");
  await clock.advance(1);
  expect(renewed).toEqual([["it has writes that db-a lacks", "a"]]);
  expect(follower).toMatchObject({ applied: 1, error: null });
});

test("reports and retries a blocked reinitialization", async () => {
  taking = "a";
  fails = new Diverged("it has writes that db-a lacks");
  obstacle = "its master has no data";
  await grant("a");
  expect(follower).toMatchObject({
    applied: null,
    error: "it has writes that db-a lacks; its master has no data",
  });
  await clock.advance(20_000);
  expect(renewed).toHaveLength(1);
  obstacle = null;
  await clock.advance(30_000);
  expect(renewed).toHaveLength(2);
  expect(follower).toMatchObject({ applied: 1, error: null });
});

test.each([null, "it is the master"])(
  "attempts to reinitialize a healthy replica on request; obstacle: %s",
  async (why) => {
    obstacle = why;
    taking = "a";
    await grant("a");
    expect(renewed).toEqual([]);
    renewal.order = { reason: "somebody has asked for it", job: 1, keeps: true, answer: () => {} };
    const before = told.length;
    const renew = renewal.renew;
    renewal.renew = async (...how) => {
      renewal.order = null;
      return renew(...how);
    };
    follower.wake();
    await clock.advance(1);
    expect(renewed).toEqual([["somebody has asked for it", "a"]]);
    await clock.advance(1);
    expect(told.length).toBe(before + 1);
    expect(follower).toMatchObject({ applied: 1, error: null });
  },
);

describe("when a backup is restored to the set", () => {
  /** Restores require rules level 3. */
  const restore = async (node: string) => {
    registry.replace(withReplicaSet(["a", "b", "c"], { level: 3 }).state);
    await grant("a");
    await submit({ type: "master.restore", replicaset: SET, node, job: 7 });
  };
  const index = () => registry.state.masters.get(SET)?.restore?.index ?? 0;

  test("the target restores once and then loads its data", async () => {
    await restore("b");
    await clock.advance(1000);
    expect(memory.known.generation).toEqual({ replicaset: SET, index: index() });
    expect([loaded, told]).toEqual([expect.any(Number), []]);
    expect(loaded).toBeGreaterThan(0);
  });

  test("other nodes stop replicating, then reinitialize once the target accepts writes", async () => {
    await restore("c");
    await clock.advance(1000);
    expect(told.at(-1)?.replicaSet).toMatchObject({ master: { uuid: "b" }, peers: [], isOff: true });
    expect(follower.error).toContain("waits for db-c");
    await submit({ type: "master.released", replicaset: SET, term: term(), position: null });
    await grant("c");
    await clock.advance(1000);
    expect(renewed).toEqual([]);
    const { renew } = renewal;
    renewal.renew = async (...asked) => {
      await memory.change({ generation: { replicaset: SET, index: index() } });
      return renew(...asked);
    };
    taking = "c";
    await clock.advance(1000);
    expect(renewed[0]).toEqual([expect.stringContaining("before a backup was restored"), "c"]);
  });

  test("an empty node needs no reinitialization", async () => {
    renewal.isEmpty = async () => true;
    taking = "c";
    await restore("c");
    await clock.advance(1000);
    expect(memory.known.generation).toEqual({ replicaset: SET, index: index() });
    expect(renewed).toEqual([]);
  });
});
