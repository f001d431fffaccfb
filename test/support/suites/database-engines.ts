import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { NotCaughtUp, CfgRefused, EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import type {
  Engine,
  Lease,
  Login,
  Peer,
  DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { isStreaming } from "#shared/model/engine-status.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";

const REPLICATION: Login = { name: "copier", password: "kept-by-the-copier" };

/** The time on a database's host. */
interface TestTime {
  uptimeMs(): number;
  /** Retries `check` until it no longer throws. */
  waitFor<T>(check: () => Promise<T>): Promise<T>;
}

/** A database process under test, with its engine driver. */
export interface TestInstance {
  readonly self: Peer;
  /** Defaults to real time. */
  readonly time?: TestTime;
  /** The engine driver, which `reopen` replaces. */
  readonly engine: Engine;
  /** Writes a key, as the `APPLICATION` user if it exists. Rejects if the database refuses the write. */
  write(key: string, value: string): Promise<void>;
  /** Returns the key's value, or null if it is not set. */
  read(key: string): Promise<string | null>;
  /** Queries the database for the current value of an option. */
  option(name: string): Promise<string>;
  canLogIn(login: Login): Promise<boolean>;
  /** Simulates an agent restart by creating a new driver for the running database. */
  reopen(): Promise<void>;
  /** Kills the database process. */
  kill(): Promise<void>;
  /** Restarts the database, or starts it if stopped, with its existing data and arguments. */
  restart(): Promise<void>;
  /** Suspends the database process while its connections stay open. */
  freeze(): Promise<void>;
  /** Starts the lease watchdog, for engines where it is a separate process. */
  startWatchdog?(): Promise<void>;
}

/** Starts databases for the engine tests and stops them all on disposal. */
export interface EngineHarness extends AsyncDisposable {
  /** Starts a new, unconfigured database. */
  start(): Promise<TestInstance>;
  /** An option that can be changed at runtime, with a non-default value. */
  readonly changeable: { readonly name: string; readonly value: unknown };
  /** A known option with a value that the engine rejects. */
  readonly refused: { readonly name: string; readonly value: unknown };
}

/** Generous timeout for operations that are expected to succeed. */
const LONG_MS = 30_000;
/** Timeout for operations that are expected to fail. */
const SHORT_MS = 200;
const SET = "5d2a1a4e-3f0c-4b8e-9a51-0c6f7e1b2d3a";

const STANDALONE: DesiredEngineState = {
  user: APPLICATION,
  replUser: REPLICATION,
  cfg: {},
  replicaSet: null,
};

/** Returns the desired configuration of `one` in a replica set whose first member is the primary. */
function configInSet(one: TestInstance, [primary, ...others]: readonly [TestInstance, ...TestInstance[]]) {
  const all = [primary, ...others].map(({ self }) => self);
  const peers = all.filter(({ uuid }) => uuid !== one.self.uuid);
  return {
    ...STANDALONE,
    replicaSet: { uuid: SET, master: primary.self, peers },
  } satisfies DesiredEngineState;
}

/** Forms a replica set from new databases, with the first as the primary. */
async function formReplicaSet(set: readonly [TestInstance, ...TestInstance[]]): Promise<void> {
  for (const each of set) {
    await each.engine.configure(configInSet(each, set));
    if (each === set[0]) await each.engine.promote({ after: null, timeoutMs: LONG_MS });
  }
  await set[0].write("formed", "yes");
  for (const each of set) await waitForValue(each, "formed", "yes");
}

function timeAt({ time }: TestInstance): TestTime {
  return time ?? { uptimeMs, waitFor: (check) => vi.waitFor(check, { timeout: LONG_MS }) };
}

function waitForValue(at: TestInstance, key: string, value: string): Promise<void> {
  return timeAt(at).waitFor(async () => expect(await at.read(key)).toBe(value));
}

async function acceptsWrites({ engine }: TestInstance): Promise<boolean> {
  return (await engine.report()).takesWrites;
}

/** Contract tests for database engine drivers (agent/databases/engines/engine-interface.ts). */
export function engineSuite(name: string, make: () => Promise<EngineHarness>): void {
  describe(name, () => {
    let harness: EngineHarness;

    beforeEach(async () => {
      harness = await make();
    });

    afterEach(() => harness[Symbol.asyncDispose]());

    describe("a standalone database", () => {
      let one: TestInstance;

      beforeEach(async () => {
        one = await harness.start();
      });

      const withOption = ({ name, value }: EngineHarness["changeable"]): DesiredEngineState => ({
        ...STANDALONE,
        cfg: { [name]: value },
      });

      test("reports its status before and after configuration", async () => {
        expect((await one.engine.report()).configured).toBe(false);
        await one.engine.configure(STANDALONE);
        const report = await one.engine.report();
        expect(report).toMatchObject({ configured: true, takesWrites: true, replication: [] });
        expect(report.version).toMatch(/^\d+\.\d+/);
      });

      test("accepts writes from the application", async () => {
        await one.engine.configure(STANDALONE);
        await one.write("a", "1");
        expect(await one.read("a")).toBe("1");
      });

      test("configuration is idempotent, even across an agent restart", async () => {
        expect(await one.engine.configure(withOption(harness.changeable))).not.toEqual([]);
        expect(await one.engine.configure(withOption(harness.changeable))).toEqual([]);
        await one.reopen();
        expect(await one.engine.configure(withOption(harness.changeable))).toEqual([]);
      });

      test("applies a changed option and restores the old value when it is removed", async () => {
        const { name, value } = harness.changeable;
        await one.engine.configure(STANDALONE);
        const before = await one.option(name);
        expect(await one.engine.configure(withOption(harness.changeable))).toEqual([name]);
        expect(await one.option(name)).toBe(String(value));
        await one.reopen();
        expect(await one.engine.configure(STANDALONE)).toEqual([name]);
        expect(await one.option(name)).toBe(before);
      });

      test("accepts only the configured user with the latest password", async () => {
        const newer = { ...APPLICATION, password: "changed" };
        const other = { name: "till", password: "kept-by-the-till" };
        await one.engine.configure(STANDALONE);
        expect(await one.canLogIn(APPLICATION)).toBe(true);
        expect(await one.canLogIn(newer)).toBe(false);
        await one.engine.configure({ ...STANDALONE, user: newer });
        expect(await one.canLogIn(newer)).toBe(true);
        expect(await one.canLogIn(APPLICATION)).toBe(false);
        await one.engine.configure({ ...STANDALONE, user: other });
        expect(await one.canLogIn(other)).toBe(true);
        expect(await one.canLogIn(newer)).toBe(false);
      });

      test("rejects an invalid option without changing anything", async () => {
        const { changeable, refused } = harness;
        await one.engine.configure(STANDALONE);
        const before = await one.option(changeable.name);
        for (const names of [
          [changeable, refused],
          [refused, changeable],
        ]) {
          const desired: DesiredEngineState = {
            ...STANDALONE,
            user: { name: "till", password: "kept-by-the-till" },
            cfg: Object.fromEntries(names.map(({ name, value }) => [name, value])),
          };
          const error = await one.engine.configure(desired).catch((thrown: unknown) => thrown);
          expect(error).toBeInstanceOf(CfgRefused);
          expect((error as CfgRefused).option).toBe(refused.name);
          expect((error as CfgRefused).message).not.toContain("kept-by");
        }
        expect(await one.option(changeable.name)).toBe(before);
        expect(await one.canLogIn(APPLICATION)).toBe(true);
        expect(await one.engine.configure(STANDALONE)).toEqual([]);
      });

      test("validates options without applying them", async () => {
        const { changeable } = harness;
        await one.engine.configure(STANDALONE);
        const before = await one.option(changeable.name);
        await one.engine.validateOptions({ [changeable.name]: changeable.value });
        for (const [name, value] of [
          [changeable.name, {}],
          ["no_such_option", 1],
        ] as const) {
          const validation = one.engine.validateOptions({
            [changeable.name]: changeable.value,
            [name]: value,
          });
          await expect(validation).rejects.toMatchObject({ name: "CfgRefused", option: name });
        }
        expect(await one.option(changeable.name)).toBe(before);
        expect(await one.engine.configure(STANDALONE)).toEqual([]);
      });

      test("rejects an unknown option", async () => {
        const desired = { ...STANDALONE, cfg: { no_such_option: 1 } };
        await expect(one.engine.configure(desired)).rejects.toMatchObject({
          name: "CfgRefused",
          option: "no_such_option",
        });
      });

      test.each(["kill", "freeze"] as const)("is unreachable after %s until it is restarted", async (end) => {
        await one.engine.configure(STANDALONE);
        await one[end]();
        await expect(one.engine.report()).rejects.toBeInstanceOf(EngineUnreachable);
        await expect(one.engine.configure(STANDALONE)).rejects.toBeInstanceOf(EngineUnreachable);
        await expect(one.engine.fenceWrites()).rejects.toBeInstanceOf(EngineUnreachable);
        const promotion = one.engine.promote({ after: null, timeoutMs: SHORT_MS });
        await expect(promotion).rejects.toBeInstanceOf(EngineUnreachable);
        await one.restart();
        await one.engine.configure(STANDALONE);
        await one.write("a", "1");
      });
    });

    describe("a replica set", () => {
      let a: TestInstance;
      let b: TestInstance;

      beforeEach(async () => {
        a = await harness.start();
        b = await harness.start();
      });

      test("only the primary accepts writes, and the replica receives them", async () => {
        await formReplicaSet([a, b]);
        expect([await acceptsWrites(a), await acceptsWrites(b)]).toEqual([true, false]);
        await expect(b.write("b", "2")).rejects.toThrow();
        expect((await b.engine.report()).replication).toContainEqual(
          expect.objectContaining({ uuid: a.self.uuid, address: a.self.address }),
        );
        for (const each of [a, b]) expect(await each.engine.configure(configInSet(each, [a, b]))).toEqual([]);
      });

      test("both replicas follow the new primary after a switchover", async () => {
        const c = await harness.start();
        await formReplicaSet([a, b, c]);
        const position = await a.engine.fenceWrites();
        await b.engine.promote({ after: position, timeoutMs: LONG_MS });
        for (const each of [b, a, c]) await each.engine.configure(configInSet(each, [b, a, c]));
        await b.write("b", "2");
        for (const each of [a, c]) {
          await waitForValue(each, "b", "2");
          expect(await acceptsWrites(each)).toBe(false);
        }
      });

      test("a switchover under load loses no acknowledged write", async () => {
        await formReplicaSet([a, b]);
        const acknowledged: string[] = [];
        const underWay = Promise.withResolvers<void>();
        /** Writes until the first write is rejected. */
        const write = async (writer: string): Promise<void> => {
          for (let n = 0; ; n += 1) {
            const key = `${writer}${n}`;
            await a.write(key, "x");
            if (acknowledged.push(key) === 200) underWay.resolve();
          }
        };
        const writers = Promise.allSettled(["p", "q", "r", "s"].map(write));
        await underWay.promise;
        const position = await a.engine.fenceWrites();
        await writers;
        expect((await a.engine.report()).position).toBe(position);
        await b.engine.promote({ after: position, timeoutMs: LONG_MS });
        await a.engine.configure(configInSet(a, [b, a]));
        await b.write("last", "y");
        await waitForValue(a, "last", "y");
        for (const each of [a, b]) {
          for (const key of acknowledged) expect(await each.read(key), key).toBe("x");
        }
      });

      test("a fenced primary rejects writes across restarts until it is promoted", async () => {
        await formReplicaSet([a, b]);
        await a.engine.fenceWrites();
        const refuses = async () => {
          await a.engine.configure(configInSet(a, [a, b]));
          expect(await acceptsWrites(a)).toBe(false);
          await expect(a.write("a", "2")).rejects.toThrow();
        };
        await refuses();
        await a.reopen();
        await refuses();
        await a.restart();
        await refuses();
        await a.engine.promote({ after: null, timeoutMs: LONG_MS });
        await a.write("a", "3");
        await waitForValue(b, "a", "3");
      });

      test("a crashed primary restarts read-only, and a replica can replace it", async () => {
        await formReplicaSet([a, b]);
        await a.write("late", "1");
        await waitForValue(b, "late", "1");
        await a.kill();
        await a.restart();
        await a.engine.configure(configInSet(a, [a, b]));
        expect(await acceptsWrites(a)).toBe(false);
        const { position } = await b.engine.report();
        await b.engine.promote({ after: position, timeoutMs: LONG_MS });
        for (const each of [b, a]) await each.engine.configure(configInSet(each, [b, a]));
        await b.write("later", "2");
        await waitForValue(a, "later", "2");
        for (const each of [a, b]) expect(await each.read("late")).toBe("1");
      });

      test("a replica configured as primary rejects writes until it is promoted", async () => {
        await formReplicaSet([a, b]);
        await b.engine.configure(configInSet(b, [b, a]));
        expect(await acceptsWrites(b)).toBe(false);
        await expect(b.write("b", "2")).rejects.toThrow();
      });

      test("a replica that has stopped confirming gets no more writes, also after a restart", async () => {
        const c = await harness.start();
        await formReplicaSet([a, b, c]);
        const alone = configInSet(b, [b, a, c]);
        const missesWrite = async (key: string): Promise<void> => {
          await a.write(key, "1");
          await waitForValue(c, key, "1");
          expect((await b.engine.report()).replication.filter(isStreaming)).toEqual([]);
          expect(await b.read(key)).toBe(null);
        };
        await timeAt(b).waitFor(() => b.engine.stopConfirming(alone));
        await missesWrite("first");
        await b.restart();
        await b.reopen();
        await timeAt(b).waitFor(() =>
          b.engine.configure({ ...alone, replicaSet: { ...alone.replicaSet, sync: "denied" } }),
        );
        await missesWrite("second");
        await b.engine.configure(configInSet(b, [a, b, c]));
        await waitForValue(b, "second", "1");
      });

      test("a primary that has stopped confirming accepts no writes", async () => {
        await formReplicaSet([a, b]);
        await timeAt(a).waitFor(() => a.engine.stopConfirming(configInSet(a, [a, b])));
        await expect(a.write("a", "2")).rejects.toThrow();
      });

      test("a lagging replica is promoted only if no position is required", async () => {
        await formReplicaSet([a, b]);
        await b.kill();
        await a.write("missed", "by b");
        const position = await a.engine.fenceWrites();
        await a.kill();
        await b.restart();
        await b.engine.configure(configInSet(b, [b, a]));
        const promotion = b.engine.promote({ after: position, timeoutMs: SHORT_MS });
        await expect(promotion).rejects.toBeInstanceOf(NotCaughtUp);
        expect(await acceptsWrites(b)).toBe(false);
        await b.engine.promote({ after: null, timeoutMs: LONG_MS });
        await b.write("b", "2");
      });

      const leaseOf = (term: number, ms: number): Lease => ({ term, untilMs: timeAt(a).uptimeMs() + ms });
      const refusesWrites = (at: TestInstance) =>
        timeAt(at).waitFor(() => expect(at.write("refused", "x")).rejects.toThrow());

      test("lease expiry stops writes, and a renewal in the same term resumes them", async () => {
        await formReplicaSet([a, b]);
        await a.startWatchdog?.();
        await a.engine.fenceWrites();
        await a.engine.promote({ after: null, timeoutMs: LONG_MS, lease: leaseOf(7, 4000) });
        await a.write("a", "1");
        const endsMs = timeAt(a).uptimeMs() + 4500;
        expect(await a.engine.renewLease({ term: 7, untilMs: endsMs })).toBe(true);
        let lastAcceptedMs = 0;
        await timeAt(a).waitFor(() => {
          const sentMs = timeAt(a).uptimeMs();
          return expect(a.write("refused", "x").then(() => (lastAcceptedMs = sentMs))).rejects.toThrow();
        });
        expect(timeAt(a).uptimeMs()).toBeGreaterThan(endsMs - 100);
        expect(lastAcceptedMs).toBeLessThan(endsMs + 400);
        expect(await timeAt(a).waitFor(() => a.engine.renewLease(leaseOf(6, LONG_MS)))).toBe(false);
        await expect(a.write("a", "2")).rejects.toThrow();
        await a.reopen();
        const prolong = () => a.engine.renewLease(leaseOf(7, LONG_MS));
        expect(await timeAt(a).waitFor(prolong)).toBe(true);
        await a.write("a", "3");
        await waitForValue(b, "a", "3");
      });

      test("a lease cannot be renewed after fencing or a restart", async () => {
        await formReplicaSet([a, b]);
        await a.startWatchdog?.();
        expect(await a.engine.renewLease(leaseOf(7, LONG_MS))).toBe(false);
        for (const end of ["seal", "restart"] as const) {
          await a.engine.promote({ after: null, timeoutMs: LONG_MS, lease: leaseOf(7, LONG_MS) });
          await a.write("a", end);
          if (end === "seal") await a.engine.fenceWrites();
          else await a.restart();
          await a.engine.configure(configInSet(a, [a, b]));
          const prolong = () => a.engine.renewLease(leaseOf(7, LONG_MS));
          expect(await timeAt(a).waitFor(prolong), end).toBe(false);
          await expect(a.write("a", "2")).rejects.toThrow();
        }
      });

      test("an already expired lease allows no writes", async () => {
        await formReplicaSet([a, b]);
        await a.startWatchdog?.();
        await a.engine.fenceWrites();
        await a.engine.promote({ after: null, timeoutMs: LONG_MS, lease: leaseOf(7, -1) }).catch(() => {});
        await refusesWrites(a);
        // Retry, because the lease expiry may just have closed the driver's connections.
        await timeAt(a).waitFor(() => a.engine.renewLease(leaseOf(7, -1)));
        await refusesWrites(a);
      });

      test("a node removed from the set keeps its data and accepts independent writes", async () => {
        await formReplicaSet([a, b]);
        await a.engine.configure(configInSet(a, [a]));
        await b.engine.configure(STANDALONE);
        expect(await b.read("formed")).toBe("yes");
        await b.write("b", "2");
        await a.write("a", "1");
        expect([await a.read("b"), await b.read("a")]).toEqual([null, null]);
        expect(await b.engine.configure(STANDALONE)).toEqual([]);
      });
    });
  });
}
