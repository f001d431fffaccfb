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
/** Why the database cannot be made anew; null: it can. */
let obstacle: string | null;
/** For what it was to be made anew, and with whose data. */
let renewed: (readonly [reason: string, master: string | null])[];
let renewal: { -readonly [Key in "order" | "renew" | "restore" | "isEmpty"]: Renewal[Key] };
/** What the engine was told, whether or not it took it. */
let told: WantedEngine[];
let taken: WantedEngine[];
/** How often it was to load its data. */
let loaded: number;
/** How often it was to send its clients away. */
let dismissed: number;
/** An option that it does not take. */
let refuses: Readonly<Record<string, unknown>>;

/** An agent at the host of the node `b`. */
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

test("while its set cannot begin, it tells why", async () => {
  rivals = "db-a and db-b have different data";
  await clock.advance(5000);
  expect(follower.error).toBe(rivals);
  expect(told).toEqual([]);
});

test("one that was made anew, and follows nobody yet, tells what it has once its set has no master", async () => {
  await grant("a");
  await memory.change({ applied: 1 });
  loaded = 0;
  await clock.advance(2000);
  expect(loaded).toBe(0);
  await submit({ type: "master.released", replicaset: SET, term: term(), position: null });
  await clock.advance(2000);
  expect([loaded > 0, told]).toEqual([true, []]);
});

test("a replica begins once its master takes writes", async () => {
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

test("another master is followed once it takes writes, and the former one until then", async () => {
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

test("while the writes are handed on it is left alone, but not for long, and not when it has restarted", async () => {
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

test("a former master sends its clients away once all know where to, and only once", async () => {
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

test("the master itself waits for nobody, and begins its set once only", async () => {
  await grant("b");
  expect(told.at(-1)?.replicaSet).toMatchObject({ master: { uuid: "b" }, exists: false });
  await memory.change({ promoted: { replicaset: SET, term: term() } });
  follower.wake();
  await clock.advance(0);
  expect(told.at(-1)?.replicaSet).toMatchObject({ exists: true });
});

test("a refused option is told, and tried again with the next version", async () => {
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

test("one that refuses an option follows another master all the same, with the options from before", async () => {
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

test("what is refused while it runs is tried first when it has started anew", async () => {
  taking = "a";
  await grant("a");
  await submit({ type: "node.update", uuid: "b", cfg: { memory: 1 } });
  refuses = { memory: 1 };
  await submit({ type: "config.apply" });
  await clock.advance(100);
  expect(follower).toMatchObject({ applied: 1, refused: 2, error: "memory: is refused" });
  const before = told.length;
  refuses = {};
  // The options from before may still be on their way to the former process.
  expect(withdrawable?.aborted).toBe(false);
  follower.started();
  expect([withdrawable?.aborted, follower.error]).toEqual([true, null]);
  await clock.advance(0);
  expect(told.slice(before).map(({ cfg }) => cfg)).toEqual([{ memory: 1 }]);
  expect(follower).toMatchObject({ applied: 2, refused: null, error: null });
});

test("options with which the process ends again and again give way to those from before", async () => {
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

test("a database that does not answer is tried again, ever more seldom", async () => {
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

test("a database that another host has is left alone, and why is told, until that has it no more", async () => {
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

test("one with writes that its master lacks is made anew, and follows at once", async () => {
  taking = "a";
  fails = new Diverged("it has writes that db-a lacks");
  await grant("a");
  await clock.advance(1);
  expect(renewed).toEqual([["it has writes that db-a lacks", "a"]]);
  expect(follower).toMatchObject({ applied: 1, error: null });
});

test("while it cannot be made anew it tells why, and tries again", async () => {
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
  "an order makes one anew that would follow its master; obstacle: %s",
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

describe("where a backup is restored to its set", () => {
  /** The cluster knows restores from the third level on. */
  const restore = async (node: string) => {
    registry.replace(withReplicaSet(["a", "b", "c"], { level: 3 }).state);
    await grant("a");
    await submit({ type: "master.restore", replicaset: SET, node, job: 7 });
  };
  const index = () => registry.state.masters.get(SET)?.restore?.index ?? 0;

  test("a database that gets it does so once, and then tells what it has", async () => {
    await restore("b");
    await clock.advance(1000);
    expect(memory.known.generation).toEqual({ replicaset: SET, index: index() });
    expect([loaded, told]).toEqual([expect.any(Number), []]);
    expect(loaded).toBeGreaterThan(0);
  });

  test("any other follows nobody until that one takes writes, and then gives up its data for that", async () => {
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

  test("one without data has nothing to give up", async () => {
    renewal.isEmpty = async () => true;
    taking = "c";
    await restore("c");
    await clock.advance(1000);
    expect(memory.known.generation).toEqual({ replicaset: SET, index: index() });
    expect(renewed).toEqual([]);
  });
});
