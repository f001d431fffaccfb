import { expect, test, vi } from "vitest";

import { Ticker } from "#agent/lib/clock/ticker.ts";
import { MembershipDriver } from "#agent/cluster/membership/swim-driver.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

import { Agents } from "./membership-fixture.ts";

test("agents find each other alive, and measure round trip and clock offset", async () => {
  const agents = Agents.of("a", "b", "c");
  agents.mesh.latencyMs = 20;
  agents.skewMs.set("b", 300);
  const { driver } = agents.get("a");
  expect(driver.view("b")).toMatchObject({ liveness: "unknown", lastSeenMsAgo: null, rttMs: null });
  expect(driver.isAlive("b")).toBe(false);
  await agents.clock.until(() => driver.view("b").rttMs !== null && driver.view("c").rttMs !== null);
  expect(driver.isAlive("b")).toBe(true);
  expect(driver.view("b")).toMatchObject({ liveness: "alive", rttMs: 40, clockOffsetMs: 300 });
  expect(driver.view("c")).toMatchObject({ liveness: "alive", rttMs: 40, clockOffsetMs: 0 });
  expect(agents.get("b").driver.view("a").clockOffsetMs ?? -300).toBe(-300);
  expect(driver.view("b").lastSeenMsAgo).toBeLessThan(2000);
  expect(driver.view("a")).toMatchObject({ liveness: "alive", lastSeenMsAgo: 0, rttMs: 0, clockOffsetMs: 0 });
  expect(driver.view("stranger").liveness).toBe("unknown");
});

test("a member that was never seen is not reported alive, even while suspected", async () => {
  const agents = Agents.of("a", "b");
  agents.replicas(["a", "b", "gone"]);
  const seen = new Set<string>();
  await agents.clock.until(() => {
    for (const { driver } of agents.all.values()) {
      seen.add(driver.view("gone").liveness);
      expect(driver.isAlive("gone")).toBe(false);
    }
    return agents.liveness("gone").every((liveness) => liveness === "dead");
  }, 120_000);
  expect([...seen].sort()).toEqual(["dead", "unknown"]);
});

test("a clock step changes the measured offset but not the round trip", async () => {
  const agents = Agents.of("a", "b");
  agents.mesh.latencyMs = 5;
  const { driver } = agents.get("a");
  await agents.clock.until(() => driver.view("b").rttMs !== null);
  agents.skewMs.set("b", -5000);
  await agents.clock.until(() => driver.view("b").clockOffsetMs === -5000, 30_000);
  expect(driver.view("b").rttMs).toBe(10);
  // A step of the local clock affects the offset immediately, without a new measurement.
  agents.skewMs.set("a", 60_000);
  expect(driver.view("b").clockOffsetMs).toBe(-65_000);
});

test("logs clock skew and its recovery once each, with hysteresis", async () => {
  const agents = Agents.of("a", "b", "c");
  const { driver, log } = agents.get("a");
  const alarm = (peer: string): boolean => driver.view(peer).clockAlarm;
  agents.skewMs.set("b", 249);
  await agents.clock.advance(30_000);
  expect([alarm("b"), alarm("c")]).toEqual([false, false]);

  agents.skewMs.set("b", -250);
  await agents.clock.until(() => alarm("b"), 30_000);
  expect([alarm("a"), alarm("c")]).toEqual([false, false]);
  const reported = log.matching("large clock skew");
  expect(reported.map(({ level, fields }) => ({ level, fields }))).toEqual([
    { level: "warn", fields: { peer: "b", member: "name of b", offset_ms: -250, rtt_ms: 0 } },
  ]);
  for (const skewMs of [-240, -260, -201]) {
    agents.skewMs.set("b", skewMs);
    await agents.clock.advance(30_000);
    expect(alarm("b")).toBe(true);
  }
  expect(log.matching("large clock skew")).toHaveLength(1);

  agents.skewMs.set("b", 199);
  await agents.clock.until(() => !alarm("b"), 30_000);
  expect(log.matching("back within the limit").map(({ level }) => level)).toEqual(["info"]);
});

test("a single outlier sample raises no clock alarm", async () => {
  const agents = Agents.of("a", "b");
  agents.skewMs.set("b", 400);
  const { driver, log } = agents.get("a");
  await agents.clock.until(() => driver.view("b").rttMs !== null);
  agents.skewMs.set("b", 0);
  await agents.clock.advance(60_000);
  expect(log.matching("large clock skew")).toEqual([]);
});

test("clears the clock alarm of a removed member", async () => {
  const agents = Agents.of("a", "b");
  agents.skewMs.set("b", 400);
  const { driver } = agents.get("a");
  await agents.clock.until(() => driver.view("b").clockAlarm, 30_000);
  driver.replicas([{ peer: "a", name: "a" }]);
  expect(driver.view("b").clockAlarm).toBe(false);
});

test("measures a round trip longer than the probe retry interval", async () => {
  const agents = Agents.of("a", "b");
  agents.mesh.latencyMs = 170;
  agents.skewMs.set("b", 100);
  await agents.clock.advance(20_000);
  expect(agents.get("a").driver.view("b")).toMatchObject({
    liveness: "alive",
    rttMs: 340,
    clockOffsetMs: 100,
  });
});

test("an idle agent sends only pings and acks, at most two per second, at any cluster size", async () => {
  for (const size of [3, 20]) {
    const ids = Array.from({ length: size }, (_, i) => `h${i}`);
    const agents = Agents.of(...ids);
    for (const id of ids) agents.publish(id, "k");
    await agents.clock.until(() => ids.every((id) => agents.allHold(id, "k")), 10_000);
    await agents.clock.advance(20_000);
    const sent = new Map<string, number>();
    agents.mesh.filter = ({ name, body }) => {
      const kind = name === "swim" ? (body as { message: { type: string } }).message.type : name;
      sent.set(kind, (sent.get(kind) ?? 0) + 1);
      return true;
    };
    await agents.clock.advance(60_000);
    expect([...sent.keys()].toSorted()).toEqual(["ack", "ping"]);
    // An agent skips probing a peer that has just pinged it, which is common with three members.
    const each = (sent.get("ping") ?? 0) / size;
    expect(each).toBeGreaterThan(size === 3 ? 25 : 45);
    expect(each).toBeLessThan(62);
  }
});

test("an agent with late timers reports the delay and a worse health score until it recovers", async () => {
  const agents = Agents.of("a", "b");
  const { driver } = agents.get("a");
  await agents.clock.advance(3000);
  expect(driver.self()).toEqual({ score: 0, loopDelayMs: 0 });
  agents.lateMs.set("a", 400);
  // Advance synchronously so that no ack arrives and improves the health score.
  for (let i = 0; i < 20 && driver.self().loopDelayMs === 0; i += 1) agents.clock.advanceSync(100);
  agents.lateMs.delete("a");
  expect(driver.self()).toEqual({ score: 1, loopDelayMs: 400 });
  await agents.clock.advance(25_000);
  expect(driver.self()).toEqual({ score: 0, loopDelayMs: 0 });
});

test("marks a killed member dead within seconds and a restarted one alive immediately", async () => {
  const agents = Agents.of("a", "b", "c", "d");
  const reported: string[] = [];
  agents.get("a").driver.onChange((peer) => reported.push(peer));
  await agents.clock.advance(3000);
  expect(agents.liveness("d")).toEqual(["alive", "alive", "alive", "alive"]);
  agents.kill("d");
  await agents.clock.until(() => agents.liveness("d").every((liveness) => liveness === "dead"), 6000);
  expect(reported).toContain("d");
  expect(agents.get("a").driver.isAlive("d")).toBe(false);
  expect(
    agents
      .get("a")
      .log.matching("member liveness")
      .map(({ fields }) => fields),
  ).toContainEqual({
    peer: "d",
    member: "name of d",
    liveness: "dead",
  });
  agents.start("d", 2);
  agents.replicas(["a", "b", "c", "d"]);
  await agents.clock.until(() => agents.liveness("d").every((liveness) => liveness === "alive"), 1500);
});

test("allows a new member time to connect, and marks it dead if it never does", async () => {
  const ids = ["a", "b", "c", "d"];
  const agents = Agents.of(...ids);
  await agents.clock.advance(3000);
  for (const late of ["e", "f"]) agents.mesh.cut([late], ids);
  agents.start("e");
  agents.replicas([...ids, "e", "f"]);
  const dead = (): string[] =>
    [...agents.all.values()]
      .flatMap(({ log }) => log.matching("member liveness"))
      .map(({ fields }) => fields as { readonly peer: string; readonly liveness: string })
      .flatMap(({ peer, liveness }) => (liveness === "dead" ? [peer] : []));
  await agents.clock.advance(8000);
  expect(dead()).toEqual([]);
  agents.mesh.heal();
  await agents.clock.until(() => agents.liveness("e").every((liveness) => liveness === "alive"), 3000);
  await agents.clock.until(() => agents.liveness("f").every((liveness) => liveness === "dead"), 30_000);
  expect(new Set(dead())).toEqual(new Set(["f"]));
});

test("recovers automatically after a long partition", async () => {
  const ids = ["a", "b", "c", "d", "e"];
  const agents = Agents.of(...ids);
  await agents.clock.advance(3000);
  agents.mesh.cut(["a", "b"], ["c", "d", "e"]);
  const sees = (id: string, liveness: string, of: readonly string[]): boolean =>
    of.every((peer) => agents.get(id).driver.view(peer).liveness === liveness);
  await agents.clock.until(() => sees("a", "dead", ["c", "d", "e"]) && sees("c", "dead", ["a", "b"]));
  expect(sees("a", "alive", ["b"]) && sees("c", "alive", ["d", "e"])).toBe(true);
  await agents.clock.advance(120_000);
  agents.publish("b", "newer");
  agents.mesh.heal();
  await agents.clock.until(() => ids.every((id) => sees(id, "alive", ids)), 3000);
  await agents.clock.until(() => agents.allHold("b", "newer"), 3000);
});

test("marks a stopped member as dead and a leaving member as left", async () => {
  const agents = Agents.of("a", "b", "c", "d");
  await agents.clock.advance(3000);
  agents.get("c").driver.leave();
  await agents.clock.advance(1000);
  agents.kill("c");
  agents.get("d").driver.stop();
  agents.all.delete("d");
  const of = (peer: string): string[] => agents.liveness(peer);
  await agents.clock.until(() => of("d").every((liveness) => liveness === "dead"), 30_000);
  expect(of("c")).toEqual(["left", "left"]);
});

test("ignores a removed member", async () => {
  const agents = Agents.of("a", "b", "c");
  agents.publish("c", "k");
  await agents.clock.until(() => agents.allHold("c", "k"));
  agents.get("a").driver.replicas([
    { peer: "a", name: "a" },
    { peer: "b", name: "b" },
  ]);
  await agents.clock.advance(10_000);
  expect(agents.get("a").driver.view("c")).toMatchObject({ liveness: "unknown", report: null, rttMs: null });
  expect(agents.get("b").driver.view("c").liveness).toBe("alive");
});

test.each([
  ["a non-object", "x"],
  ["no message", { facts: 1 }],
  ["an unknown type", { message: { type: "boo", incarnation: 1, rumours: [] } }],
  [
    "an out-of-range incarnation",
    {
      message: {
        type: "gossip",
        incarnation: 1,
        rumours: [{ peer: "b", status: "dead", incarnation: 2 ** 53 }],
      },
    },
  ],
])("drops and logs a malformed message: %s", async (_, body) => {
  const agents = Agents.of("a", "b");
  await agents.clock.advance(1000);
  const before = agents.get("b").driver.view("a");
  agents.get("a").transport.send("b", "control", "swim", body);
  await agents.clock.advance(0);
  expect(agents.get("b").log.matching("malformed membership message")).toHaveLength(1);
  expect(agents.get("b").driver.view("a").liveness).toBe(before.liveness);
});

test("after stop nothing is sent and no timer runs", async () => {
  const agents = Agents.of("a", "b");
  await agents.clock.advance(3000);
  for (const { driver } of agents.all.values()) driver.stop();
  await agents.clock.advance(1000);
  const { delivered } = agents.mesh;
  await agents.clock.advance(60_000);
  expect(agents.mesh.delivered).toBe(delivered);
  expect(agents.clock.timers).toBe(0);
});

test.each([0, 130, 500, 870])(
  "an idle agent aligns its wake-ups to whole seconds (started at %i ms)",
  (beganMs) => {
    using _real = { [Symbol.dispose]: () => vi.useRealTimers() };
    vi.useFakeTimers({ now: beganMs, toFake: ["setTimeout", "clearTimeout", "setImmediate", "Date"] });
    const ticker = new Ticker({ nowMs: Date.now });
    const wakeUps = new Set<number>();
    const clock: Clock = Object.assign(new FakeClock(), {
      monotonicMs: Date.now,
      every: (ms: number, callback: (lateMs: number) => void) =>
        ticker.every(ms, (lateMs) => {
          wakeUps.add(Date.now() - 1); // Timers are scheduled 1 ms after their due time.
          callback(lateMs);
        }),
    });
    const transport = new FakeMesh({ clock: new FakeClock() }).join("a");
    const driver = new MembershipDriver(
      { transport, clock, log: new RecordingLog(), random: () => 0 },
      { starts: 1 },
    );
    driver.start();
    driver.replicas([{ peer: "a", name: "a" }]);
    vi.advanceTimersByTime(10_000);
    wakeUps.clear();
    vi.advanceTimersByTime(10_000);
    expect(wakeUps.size).toBe(10);
    expect([...wakeUps].filter((atMs) => atMs % 1000 !== 0)).toEqual([]);
    driver.stop();
  },
);

test("an agent that is cut off shows none of its peers as alive after 6 s", async () => {
  const peers = ["b", "c", "d", "e"];
  const agents = Agents.of("a", ...peers);
  const { driver } = agents.get("a");
  await agents.clock.advance(30_000);
  const alive = () => peers.filter((peer) => driver.view(peer).liveness === "alive");
  expect(alive()).toEqual(peers);
  // A firewall drops packets, and closes no connection.
  agents.mesh.filter = ({ from, to }) => from !== "a" && to !== "a";
  await agents.clock.advance(6000);
  expect(alive()).toEqual([]);
});
