import { spawn } from "node:child_process";
import { once } from "node:events";
import { access, open, rm, writeFile } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import {
  WATCHDOG_SCRIPT,
  writeFenceCommands,
  notifyWatchdog,
  waitUntilArmed,
} from "#agent/databases/engines/redis/lease-watchdog.ts";
import { ENGINE_LEASE_MS, ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { UnmanagedRedis } from "./unmanaged-redis-fixture.ts";
import { RedisServer, TESTER } from "./redis-server-fixture.ts";

const clock = new SystemClock();
const AT_ONCE = { after: null, timeoutMs: 0 };
const LONG = { timeout: 30_000 };
/** How long a load lasts: long enough for the lease to expire if the load blocked its renewal. */
const LOAD_MS = (IS_EXTENDED ? 4 : 2) * ENGINE_LEASE_MS;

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
  await redis.engine.promote({ ...AT_ONCE, lease: lease() });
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

test("the watchdog reads a lease correctly when it arrives byte by byte", async () => {
  await redis.startWatchdog();
  notifyWatchdog(redis.directory, uptimeMs() + 60_000);
  const untilMs = Math.floor(uptimeMs()) + 120_000;
  await using pipe = await open(join(redis.directory, "lease"), "w");
  for (const piece of `${untilMs}\n`) {
    await pipe.write(piece);
    await pause(50); // The injected fault: a slow writer.
  }
  expect(await waitUntilArmed(redis.directory, untilMs, { clock })).toBe(true);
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

test("the agent makes a connection available to a watchdog that starts at maxclients", async () => {
  const replicaSet: DesiredEngineState["replicaSet"] = { uuid: "s", master: redis.self, peers: [] };
  await redis.engine.configure({ user: APPLICATION, replUser: null, cfg: {}, replicaSet });
  await redis.read("a");
  await exhaustConnections();
  await redis.startWatchdog();
  await redis.engine.promote({ ...AT_ONCE, lease: lease() });
  await redis.write("a", "1");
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

test("writes queued behind a slow command are rejected if the lease expires meanwhile", async () => {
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
    .execAsPipeline();
  await vi.waitFor(() => access(snapshot), LONG);
  await expect(redis.write("a", "2")).rejects.toThrow("NOREPLICAS");
  await slow;
  expect(await redis.read("a")).toBe("1");
});

test("a restarted watchdog continues to enforce the current lease", async () => {
  await promote();
  const { untilMs } = lease();
  await redis.engine.renewLease({ term: 1, untilMs });
  await redis.write("a", "1");
  await redis.killWatchdog();
  await redis.startWatchdog();
  await redis.write("a", "2");
  await vi.waitFor(() => expect(redis.write("a", "3")).rejects.toThrow("NOREPLICAS"), LONG);
  expect(uptimeMs()).toBeGreaterThan(untilMs - ENGINE_FENCE_MS);
});

test("the watchdog sends no password or changes to a foreign Redis on its port", async () => {
  await using other = await UnmanagedRedis.start();
  const memory = join(other.directory, "agent.json");
  await writeFile(memory, JSON.stringify({ ownRunId: "that-of-the-own-one", password: "secret" }));
  const watchdog = spawn(WATCHDOG_SCRIPT, ["127.0.0.1", String(other.port), memory], {
    cwd: other.directory,
  });
  try {
    await vi.waitFor(() => expect(notifyWatchdog(other.directory, uptimeMs() + 5000)).toBe(true), LONG);
    const connections = async () =>
      Number(/total_connections_received:(\d+)/.exec(String(await other.send(["INFO", "stats"])))?.[1]);
    const before = await connections();
    await vi.waitFor(async () => expect(await connections()).toBeGreaterThan(before + 30), LONG);
    expect(await other.unexpectedCommands()).toEqual([]);
    expect(String(await other.send(["INFO", "commandstats"]))).not.toContain("cmdstat_auth");
  } finally {
    watchdog.kill("SIGKILL");
    await once(watchdog, "exit");
  }
});

// The agent disables scripts on Redis before 7.0, where they can write despite `min-replicas-to-write`.
test("on lease expiry, the watchdog runs the agent's stored commands to disable scripts", async () => {
  await promote();
  const script = ["EVAL", "return 1", "0"];
  expect(await redis.send(script, APPLICATION)).toBe(1);
  await writeFenceCommands(redis.directory, [["ACL", "SETUSER", APPLICATION.name, "-@scripting"]]);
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
  // Prove that nothing happens when the next disconnection is due, after three seconds.
  await pause(IS_EXTENDED ? 12_000 : 5000);
  expect(stays.closed).toBe(false);
});
