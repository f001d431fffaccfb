import { setTimeout } from "node:timers/promises";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { Login, Position, DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { RedisServer } from "./redis-server-fixture.ts";

const REPLICATION: Login = { name: "copier", password: "kept-by-the-copier" };
const LONG = { timeout: 40_000, interval: 50 };
const AT_ONCE = { after: null, timeoutMs: 0 };
/** Makes the primary ping its replicas every second, which advances its replication offset. */
const LINES = ["repl-ping-replica-period 1"];

describe("a former primary", () => {
  let stack: AsyncDisposableStack;
  let set: [RedisServer, RedisServer, RedisServer];

  beforeEach(async () => {
    stack = new AsyncDisposableStack();
    const start = async () => stack.use(await RedisServer.start({ lines: LINES }));
    set = [await start(), await start(), await start()];
    await follow(set[0], set[0], null);
    await set[0].engine.promote(AT_ONCE);
    for (const one of set.slice(1)) await follow(one, set[0], null);
    await set[0].write("first", "x");
    for (const one of set) await untilReplicated(one, "first");
  });

  afterEach(() => stack.disposeAsync());

  const follow = (one: RedisServer, primary: RedisServer, from: Position | null) => {
    const peers = set.filter((other) => other !== one).map(({ self }) => self);
    const replicaSet = { uuid: "s", master: primary.self, peers, ...(from === null ? {} : { from }) };
    const desired: DesiredEngineState = { user: APPLICATION, replUser: REPLICATION, cfg: {}, replicaSet };
    return one.engine.configure(desired);
  };
  const untilReplicated = (one: RedisServer, key: string) =>
    vi.waitFor(async () => expect(await one.read(key)).toBe("x"), LONG);
  const positionOf = async (one: RedisServer) => (await one.engine.report()).position;
  /** Promotes `next` without fencing the old primary, and returns its position at promotion. */
  const forcePromote = async (next: RedisServer): Promise<Position> => {
    const from = await positionOf(next);
    await next.engine.promote(AT_ONCE);
    return from;
  };
  const untilOffsetAdvances = async (one: RedisServer, bytes: number) => {
    const offsetOf = async () => Number((await positionOf(one)).split(":")[1]);
    const before = await offsetOf();
    await vi.waitFor(async () => expect(await offsetOf()).toBeGreaterThanOrEqual(before + bytes), LONG);
  };

  test("rejoins as a replica after each switchover, under writes and key expiry", async () => {
    const done = new AbortController();
    stack.defer(() => done.abort());
    const writers = set.map(async (one, writer) => {
      for (let n = 0; !done.signal.aborted; n += 1) {
        const command = ["SET", `${writer}:${n % 500}`, "x", "PX", String(1 + (n % 300))];
        await one.sendAsApplication(command).catch(() => setTimeout(5));
      }
    });
    for (let turn = 0; turn < 8; turn += 1) {
      const [former, next] = [set[turn % 3], set[(turn + 1) % 3]] as [RedisServer, RedisServer];
      const from = await former.engine.fenceWrites();
      await next.engine.promote({ after: from, timeoutMs: 30_000 });
      await next.send(["SET", `turn:${turn}`, "x"]);
      for (const one of set) await follow(one, next, from);
      for (const one of set) await untilReplicated(one, `turn:${turn}`);
    }
    done.abort();
    await Promise.all(writers);
  }, 120_000);

  test("rejoins after an unfenced failover if it has accepted no writes since", async () => {
    const [one, two, three] = set;
    const from = await forcePromote(two);
    await follow(two, two, from);
    await untilOffsetAdvances(one, 28);
    await follow(one, two, from);
    await follow(three, two, from);
    await two.write("second", "x");
    for (const each of set) await untilReplicated(each, "second");
  });

  test("keeps unreplicated writes and reports divergence", async () => {
    const [one, two] = set;
    const from = await forcePromote(two);
    await one.write("alone", "x");
    await expect(follow(one, two, from)).rejects.toMatchObject({ name: "Diverged" });
    await expect(follow(one, two, from)).rejects.toMatchObject({ name: "Diverged" });
    expect(await one.read("alone")).toBe("x");
    await expect(one.write("more", "x")).rejects.toThrow("NOREPLICAS");
  });

  test("rejoins after a crash only if it provably has no extra writes", async () => {
    const [one, two] = set;
    await one.send(["SAVE"]);
    await one.kill();
    const from = await forcePromote(two);
    await one.restart();
    await one.reopen();
    await follow(one, two, from);
    await two.write("second", "x");
    await untilReplicated(one, "second");

    await two.send(["CONFIG", "SET", "appendonly", "yes"]);
    const isWhole = /aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0/;
    await vi.waitFor(async () => expect(await two.send(["INFO"])).toMatch(isWhole), LONG);
    await two.send(["CONFIG", "REWRITE"]);
    await two.write("third", "x");
    await untilReplicated(one, "third");
    await two.kill();
    const later = await forcePromote(one);
    await two.restart();
    await two.reopen();
    await expect(follow(two, one, later)).rejects.toMatchObject({ name: "Diverged" });
    expect(await two.read("third")).toBe("x");
  });
});
