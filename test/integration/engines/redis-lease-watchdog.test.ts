import { once } from "node:events";
import { access, readFile, rm } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { LeaseExpiry, redisStateFile } from "#agent/databases/engines/redis/driver.ts";
import { WATCHDOG_SOCKET, type WatchdogRequest } from "#agent/databases/engines/watchdog/messages.ts";
import { runWatchdog } from "#agent/databases/engines/watchdog/process.ts";
import { readOutputTail } from "#agent/host/supervision/output-log.ts";
import { ENGINE_LEASE_MS, ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { UnmanagedRedis } from "./unmanaged-redis-fixture.ts";
import { CLOSED, RedisServer, TESTER } from "./redis-server-fixture.ts";
import type { RedisRequest } from "#agent/databases/engines/redis/watchdog-messages.ts";

const clock = new SystemClock();
const AT_ONCE = { after: null, timeoutMs: 0 };
const LONG = { timeout: 30_000 };
/** How long a load lasts: long enough for the lease to expire if the load blocked its renewal. */
const LOAD_MS = 4 * ENGINE_LEASE_MS;

let redis: RedisServer;
let over: AbortController;
/** Background loops that run until the test ends. Each rejects if it fails. */
let backgroundTasks: Promise<unknown>[];

beforeEach(async () => {
  redis = await RedisServer.start({ lines: ["maxclients 40", "enable-debug-command local"] });
  over = new AbortController();
  backgroundTasks = [];
});
afterEach(async () => {
  over.abort();
  await Promise.allSettled(backgroundTasks);
  await redis[Symbol.asyncDispose]();
});

const lease = () => ({ term: 1, untilMs: uptimeMs() + ENGINE_LEASE_MS - ENGINE_FENCE_MS });

/** Makes Redis the primary of a replica set, with a lease and a lease watchdog. */
async function promote(): Promise<void> {
  const replicaSet: DesiredEngineState["replicaSet"] = { uuid: "s", master: redis.self, peers: [] };
  await redis.engine.configure({ user: APPLICATION, replUser: null, cfg: {}, replicaSet });
  await redis.startWatchdog();
  // Retry as an agent does: the lease may expire during a slow promotion.
  await vi.waitFor(async () => {
    await redis.engine.promote({ ...AT_ONCE, lease: lease() });
    // Reopen the connection for renewals before a test adds its load.
    await redis.engine.renewLease(lease());
  }, LONG);
}

/** Renews the primary lease in the background, as a healthy agent does. */
function keepRenewingLease(): void {
  const go = async () => {
    while (!over.signal.aborted) {
      await redis.engine.renewLease(lease()).catch(() => {});
      await pause(200);
    }
  };
  backgroundTasks.push(go());
}

/** Opens connections until Redis reaches `maxclients`. */
async function exhaustConnections(): Promise<void> {
  const clients = Array.from({ length: 50 }, client);
  await vi.waitFor(() => expect(clients.some(({ closed }) => closed)).toBe(true), LONG);
}

function client(): Socket {
  const port = Number(redis.self.address.split(":")[1]);
  const one = connect(port, "127.0.0.1").on("error", () => {});
  over.signal.addEventListener("abort", () => one.destroy());
  return one.resume();
}

const untilFenced = (one = redis) => vi.waitFor(async () => expect(await one.isFenced()).toBe(true), LONG);
const untilBlocked = (count: number) =>
  vi.waitFor(async () => expect(await redis.blockedClients()).toBe(count), LONG);
const untilPast = (untilMs: number) => vi.waitUntil(() => uptimeMs() > untilMs + ENGINE_FENCE_MS, LONG);
const savedExpiry = async () => Number(await readFile(join(redis.directory, "guard", "armed"), "utf8"));
const untilSaved = (untilMs: number) =>
  vi.waitFor(async () => expect(await savedExpiry()).toBe(untilMs), LONG);
const untilReplaced = (pid: number) =>
  vi.waitFor(() => expect(redis.watchdogPid !== pid && redis.watchdog.isReady).toBe(true), LONG);

/** Connects another database to the same watchdog. */
function watchAlso(
  directory: string,
  port: number,
  localState = redisStateFile(join(directory, "agent.json")),
) {
  const { supervisor, watchdogDirectory } = redis;
  const watchdog = new LeaseExpiry(
    { clock, supervisor },
    { host: "127.0.0.1", port, directory, watchdogDirectory, localState },
  );
  watchdog.start();
  return watchdog;
}

test("an idle primary has no blocked client until its renewal is overdue", async () => {
  await promote();
  await redis.engine.renewLease({ term: 1, untilMs: uptimeMs() + 60_000 });
  for (let n = 0; n < 20; n += 1) expect(await redis.blockedClients()).toBe(0);
  await redis.engine.renewLease(lease());
  await untilBlocked(1);
  keepRenewingLease();
  await untilBlocked(0);
});

test("a primary in use fences itself if it is frozen together with its watchdog", async () => {
  await promote();
  await redis.write("a", "1");
  const untilMs = uptimeMs() + 4000;
  await redis.engine.renewLease({ term: 1, untilMs });
  await untilBlocked(1);
  process.kill(redis.watchdogPid, "SIGSTOP");
  await redis.freezeIdle();
  const late = expect(redis.sendAsApplication(["SET", "a", "2"])).rejects.toThrow(CLOSED);
  await untilPast(untilMs);
  redis.thaw();
  await late;
  expect([await redis.read("a"), await redis.isFenced()]).toEqual(["1", true]);
  process.kill(redis.watchdogPid, "SIGCONT");
});

test("a frozen Redis does not delay the fence of another", async () => {
  await promote();
  await using other = await RedisServer.start();
  await using watchdog = watchAlso(other.directory, Number(other.self.address.split(":")[1]));
  await watchdog.send(lease());
  await redis.freeze();
  await other.send(["SET", "a", "1"]);
  await untilFenced(other);
});

test("a lease that expires during an endless script is enforced once the script ends", async () => {
  await redis.send(["CONFIG", "SET", "lua-time-limit", "10"]);
  await promote();
  const socket = client();
  await using tester = await redis.connect(TESTER);
  const script = redis.sendAsApplication(["EVAL", "while true do end", "0"]).catch(() => {});
  await untilPast(lease().untilMs);
  await tester.client.sendCommand(["SCRIPT", "KILL"]).catch(() => {});
  await script;
  await vi.waitUntil(() => socket.closed, LONG);
  await untilFenced();
});

test("a hung watchdog is replaced", async () => {
  await promote();
  const pid = redis.watchdogPid;
  process.kill(pid, "SIGSTOP");
  keepRenewingLease();
  await untilReplaced(pid);
});

/** Returns whether the watchdog responds to that agent, rather than exit. */
async function respondsTo(
  agent: Pick<WatchdogRequest<RedisRequest>, "version" | "startTicks">,
): Promise<boolean> {
  const socket = connect(join(redis.watchdogDirectory, WATCHDOG_SOCKET));
  await once(socket, "connect");
  socket.write(`${JSON.stringify({ type: "confirmQuorum", node: "a", id: 1, ...agent })}\n`);
  return !(
    await socket[Symbol.asyncIterator]()
      .next()
      .finally(() => socket.destroy())
  ).done;
}

test("a watchdog serves an agent of another version that was running before it", async () => {
  runWatchdog(redis.supervisor, redis.watchdogDirectory);
  expect(await vi.waitFor(() => respondsTo({ version: "3.0.0", startTicks: "1" }), LONG)).toBe(true);
  expect(await respondsTo({ version: SOFTWARE_VERSION, startTicks: "1" })).toBe(true);
});

test("a watchdog is replaced once its agent has changed to another version", async () => {
  const agent = { version: "3.0.0", startTicks: String(Number.MAX_SAFE_INTEGER) };
  await vi.waitFor(promote, LONG);
  const pid = redis.watchdogPid;
  keepRenewingLease();
  await vi.waitFor(async () => expect(await respondsTo(agent)).toBe(false), LONG);
  await untilReplaced(pid);
  await vi.waitFor(async () => {
    // The driver ends the promotion if the watchdog's restart outlasts the lease.
    if (!(await redis.engine.renewLease(lease()))) await redis.engine.promote({ ...AT_ONCE, lease: lease() });
    await redis.write("a", "1");
  }, LONG);
});

test("a primary keeps accepting writes while clients exceed maxclients", async () => {
  await promote();
  await redis.write("a", "0");
  keepRenewingLease();
  // Accepted connections stay open; rejected ones retry immediately.
  const leak = async () => {
    while (!over.signal.aborted) await once(client(), "close");
  };
  for (let n = 0; n < 50; n += 1) backgroundTasks.push(leak());
  const endMs = uptimeMs() + LOAD_MS;
  for (let n = 1; uptimeMs() < endMs; n += 1) await redis.write("a", String(n));
  await redis.option("maxclients").then(
    (value) => expect(value).toBe("40"),
    () => {},
  );
});

test("a restarted agent can reach a primary that is at maxclients", async () => {
  await promote();
  await redis.reopen();
  await exhaustConnections();
  expect((await redis.engine.report()).takesWrites).toBe(true);
  expect(await redis.engine.renewLease(lease())).toBe(true);
});

test("a watchdog that could not connect at its start does not disturb the first promotion", async () => {
  const replicaSet: DesiredEngineState["replicaSet"] = { uuid: "s", master: redis.self, peers: [] };
  await redis.engine.configure({ user: APPLICATION, replUser: null, cfg: {}, replicaSet });
  await redis.read("a");
  await using tester = await redis.connect(TESTER);
  await exhaustConnections();
  await tester.client.sendCommand(["CONFIG", "RESETSTAT"]);
  redis.watchdog.start();
  await vi.waitFor(
    async () => expect(await readOutputTail(redis.watchdogDirectory)).toContain("failed"),
    LONG,
  );
  await redis.engine.promote({ ...AT_ONCE, lease: { term: 1, untilMs: uptimeMs() + 60_000 } });
  await redis.write("a", "1");
  expect(await tester.client.sendCommand(["INFO", "commandstats"])).not.toContain("client|kill");
});

test("writes queued behind a command longer than the lease succeed if the lease is renewed", async () => {
  await promote();
  keepRenewingLease();
  await redis.write("a", "1");
  const slow = redis.send(["DEBUG", "SLEEP", "4"]);
  await pause(3000); // The injected fault: Redis is blocked for longer than a lease before the write.
  await redis.write("a", "2");
  await slow;
  await redis.write("a", "3");
});

test.each([350, 900])("back-to-back scripts of %i ms each all succeed", async (ms) => {
  await promote();
  keepRenewingLease();
  const script = `
    local function now() local time = redis.call("TIME") return time[1] * 1000 + time[2] / 1000 end
    local ends = now() + ARGV[1]
    repeat redis.call("SET", "a", ARGV[1]) for _ = 1, 100000 do end until now() > ends
    return "done"`;
  const endMs = uptimeMs() + LOAD_MS;
  const run = async () => {
    await using application = await redis.connect(APPLICATION);
    while (uptimeMs() < endMs)
      expect(await application.client.sendCommand(["EVAL", script, "0", String(ms)])).toBe("done");
  };
  await Promise.all([run(), run()]);
});

test("writes succeed between back-to-back slow read-only commands", async () => {
  await promote();
  keepRenewingLease();
  const read = async () => {
    await using slow = await redis.connect(TESTER);
    while (!over.signal.aborted) await slow.client.sendCommand(["DEBUG", "SLEEP", "0.35"]);
  };
  backgroundTasks.push(read());
  await using application = await redis.connect(APPLICATION);
  const endMs = uptimeMs() + LOAD_MS;
  while (uptimeMs() < endMs) expect(await application.client.sendCommand(["SET", "a", "1"])).toBe("OK");
});

test("writes queued behind a slow command are not acknowledged if the lease expires meanwhile", async () => {
  await promote();
  await redis.write("a", "1");
  // A blocked Redis cannot reply, so a snapshot in the same pipeline shows that the command has arrived.
  const snapshot = join(redis.directory, "dump.rdb");
  await rm(snapshot, { force: true });
  await using tester = await redis.connect(TESTER);
  const slow = tester.client
    .multi()
    .addCommand(["SAVE"])
    .addCommand(["DEBUG", "SLEEP", "4"])
    .execAsPipeline()
    .catch(() => {});
  await vi.waitFor(() => access(snapshot), LONG);
  await expect(redis.write("a", "2")).rejects.toThrow(CLOSED);
  await slow;
  await untilFenced();
});

test("the watchdog saves the last of several renewals that arrive together", async () => {
  await promote();
  const untilMs = Math.floor(uptimeMs()) + 5000;
  await Promise.all([2, 1, 0].map((ms) => redis.watchdog.send({ term: 1, untilMs: untilMs - ms })));
  await untilSaved(untilMs);
});

test.each(["running", "restarted"])(
  "a restarted watchdog continues to enforce the lease of a %s agent",
  async (agent) => {
    await promote();
    const [untilMs, pid] = [Math.floor(uptimeMs()) + 5000, redis.watchdogPid];
    await redis.engine.renewLease({ term: 1, untilMs });
    await untilSaved(untilMs);
    await redis.killWatchdog();
    if (agent === "restarted") await redis.reopen();
    await untilReplaced(pid);
    await redis.write("a", "2");
    await untilFenced();
    expect(uptimeMs()).toBeGreaterThan(untilMs - ENGINE_FENCE_MS);
  },
);

test("the watchdog sends no password or changes to a foreign Redis on its port", async () => {
  await using other = await UnmanagedRedis.start();
  const localState = redisStateFile(join(other.directory, "agent.json"));
  await localState.change({ ownRunId: "that-of-the-own-one", password: "secret" });
  await using watchdog = watchAlso(other.directory, other.port, localState);
  const untilMs = uptimeMs() + 4000;
  await watchdog.send({ term: 1, untilMs });
  await untilPast(untilMs);
  expect(await other.unexpectedCommands()).toEqual([]);
  const commands = String(await other.send(["INFO", "commandstats"]));
  expect(commands).toMatch(/cmdstat_info:calls=\d\d/);
  expect(commands).not.toContain("cmdstat_auth");
});

// The agent disables scripts on Redis before 7.0, where they can write despite `min-replicas-to-write`.
test("on lease expiry, the watchdog runs the agent's stored commands to disable scripts", async () => {
  await promote();
  const script = ["EVAL", "return 1", "0"];
  expect(await redis.send(script, APPLICATION)).toBe(1);
  redis.watchdog.setFenceCommands([["ACL", "SETUSER", APPLICATION.name, "-@scripting"]]);
  await vi.waitFor(async () => expect(await redis.option("min-replicas-to-write")).toBe("2147483647"), LONG);
  await vi.waitFor(() => expect(redis.send(script, APPLICATION)).rejects.toThrow("NOPERM"), LONG);
});

test("without an agent, the watchdog repeatedly disconnects a primary's clients, but not a replica's", async () => {
  await promote();
  await redis.write("a", "1");
  const untilDisconnected = async () => {
    const one = client();
    // Wait for a reply, to be sure that Redis has registered the connection.
    one.write("PING\r\n");
    await once(one, "data");
    return once(one, "close");
  };
  await untilDisconnected();
  await expect(redis.write("a", "2")).rejects.toThrow();
  await untilDisconnected();
  await redis.send(["REPLICAOF", "127.0.0.1", "1"]);
  const stays = client();
  // Prove that nothing happens when the next disconnection is due.
  await pause(12_000);
  expect(stays.closed).toBe(false);
});
