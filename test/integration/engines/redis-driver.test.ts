import { execFileSync } from "node:child_process";
import { mkdir, rename, rmdir, stat, writeFile } from "node:fs/promises";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { Login, DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { isVersionAtLeast } from "#agent/databases/engines/redis/parse-info.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { redisStateFile } from "#agent/databases/engines/redis/local-state.ts";
import { CLOSED, RedisServer } from "./redis-server-fixture.ts";

const [, version = ""] =
  / server v=(\S+)/.exec(execFileSync("redis-server", ["--version"], { encoding: "utf8" })) ?? [];
/** Redis before 7.0 has no per-subcommand statistics and cannot validate an option without setting it. */
const isBefore7 = !isVersionAtLeast(version, "7.0");

const REPLICATION: Login = { name: "copier", password: "kept-by-the-copier" };
const DESIRED: DesiredEngineState = { user: APPLICATION, replUser: REPLICATION, cfg: {}, replicaSet: null };
const LONG = { timeout: 30_000 };
const AT_ONCE = { after: null, timeoutMs: 0 };

/** Waits until the replica has finished its initial sync. */
function untilSynced(replica: RedisServer): Promise<void> {
  return vi.waitFor(async () => expect(await replica.send(["ROLE"])).toContain("connected"), LONG);
}

describe("Redis-specific behaviour", () => {
  let servers: AsyncDisposableStack;
  let one: RedisServer;

  beforeEach(async () => {
    servers = new AsyncDisposableStack();
    one = servers.use(await RedisServer.start());
  });

  afterEach(() => servers.disposeAsync());

  test("a stalled agent's late command cannot lift the read-only fence", async () => {
    await one.engine.configure({ ...DESIRED, user: null });
    await one.startWatchdog();
    await using agent = await one.connect();
    await one.watchdog.send({ term: 1, untilMs: uptimeMs() + 1500 });
    const unfence = ["CONFIG", "SET", "min-replicas-to-write", "0"];
    await agent.client.sendCommand(unfence);
    await vi.waitFor(async () => expect(await one.isFenced()).toBe(true), LONG);
    await expect(agent.client.sendCommand(unfence)).rejects.toThrow();
    await expect(one.send(["SET", "a", "3"])).rejects.toThrow();
  });

  test("a primary paused past its lease acknowledges no queued write, and applies no later one", async () => {
    const replicaSet = { uuid: "s", master: one.self, peers: [] };
    await one.engine.configure({ ...DESIRED, replicaSet });
    await one.startWatchdog();
    expect(await one.read("a")).toBeNull();
    await one.engine.promote({ ...AT_ONCE, lease: { term: 1, untilMs: uptimeMs() + LONG.timeout } });
    await using other = await one.connect(APPLICATION);
    const endsMs = uptimeMs() + 4000;
    await one.engine.renewLease({ term: 1, untilMs: endsMs });
    await one.freezeIdle();
    const queued = expect(one.sendAsApplication(["SET", "b", "1"])).rejects.toThrow(CLOSED);
    await vi.waitFor(() => expect(uptimeMs()).toBeGreaterThan(endsMs + ENGINE_FENCE_MS), LONG);
    const late = expect(other.client.sendCommand(["SET", "a", "1"])).rejects.toThrow(CLOSED);
    await new Promise(setImmediate); // The client sends its commands in the next turn.
    one.thaw();
    await Promise.all([queued, late]);
    expect(await vi.waitFor(() => one.read("a"), LONG)).toBeNull();
  });

  test("remote peers require a user unless protected mode is off", async () => {
    const peers = [{ uuid: "far", address: "10.0.0.1:6379" }];
    const desired = { ...DESIRED, user: null, replicaSet: { uuid: "s", master: one.self, peers } };
    await expect(one.engine.configure(desired)).rejects.toMatchObject({ name: "CfgRefused", option: "user" });
    await one.engine.configure({ ...desired, cfg: { "protected-mode": "no" } });
    const near = [{ uuid: "near", address: "127.0.0.1:6379" }];
    await one.engine.configure({ ...desired, replicaSet: { ...desired.replicaSet, peers: near } });
  });

  test("a fenced primary stays fenced after a crash, even for administrators", async () => {
    await one.engine.configure(DESIRED);
    await one.engine.fenceWrites();
    await one.kill();
    await one.restart();
    await expect(one.send(["SET", "a", "1"])).rejects.toThrow("NOREPLICAS");
    expect((await one.engine.report()).takesWrites).toBe(false);
  });

  test("a replica keeps the writes that its primary lost in a crash", async () => {
    const two = servers.use(await RedisServer.start());
    const set = { uuid: "s", master: one.self };
    await one.engine.configure({ ...DESIRED, replicaSet: { ...set, peers: [two.self] } });
    await one.engine.promote(AT_ONCE);
    await two.engine.configure({ ...DESIRED, replicaSet: { ...set, peers: [one.self] } });
    await untilSynced(two);
    await one.write("a", "on no disk");
    await vi.waitFor(async () => expect(await two.read("a")).toBe("on no disk"), LONG);
    await one.kill();
    await one.restart();
    expect(await one.read("a")).toBeNull();
    await one.engine.configure({ ...DESIRED, replicaSet: { ...set, peers: [two.self] } });
    // Wait until the replica has attempted to sync from the primary.
    await vi.waitFor(async () => expect(String(await one.send(["ACL", "LOG"]))).toContain("copier"), LONG);
    expect(await two.read("a")).toBe("on no disk");
    const { position } = await two.engine.report();
    await expect(one.engine.promote({ after: position, timeoutMs: 0 })).rejects.toThrow(
      "the replica is at position",
    );
  });

  test("a promoted replica does not follow its former primary after a crash", async () => {
    const two = servers.use(await RedisServer.start());
    const set = { uuid: "s", master: one.self, peers: [one.self] };
    await one.engine.configure({ ...DESIRED, replicaSet: { ...set, peers: [two.self] } });
    await two.engine.configure({ ...DESIRED, replicaSet: set });
    await untilSynced(two);
    await two.engine.promote({ after: await one.engine.fenceWrites(), timeoutMs: 30_000 });
    await two.kill();
    await two.restart();
    expect(await two.send(["ROLE"])).toContain("master");
    await expect(two.write("a", "1")).rejects.toThrow("NOREPLICAS");
  });

  test("persisting the fenced configuration rejects no client writes", async () => {
    await one.engine.configure({ ...DESIRED, replicaSet: { uuid: "s", master: one.self, peers: [] } });
    await one.engine.promote(AT_ONCE);
    let refused = 0;
    const done = new AbortController();
    const writer = (async () => {
      while (!done.signal.aborted) await one.write("a", "1").catch(() => (refused += 1));
    })();
    for (let hz = 11; hz < 31; hz += 1) {
      const replicaSet = { uuid: "s", master: one.self, peers: [] };
      expect(await one.engine.configure({ ...DESIRED, cfg: { hz }, replicaSet })).toEqual(["hz"]);
    }
    done.abort();
    await writer;
    expect(refused).toBe(0);
    expect(await one.canLogIn(REPLICATION)).toBe(true);
  });

  test("a standalone server added to a set as its primary restarts fenced", async () => {
    await one.engine.configure(DESIRED);
    const replicaSet = { uuid: "s", master: one.self, peers: [] };
    expect(await one.engine.configure({ ...DESIRED, replicaSet })).toEqual([]);
    await one.write("a", "1");
    await one.restart();
    await expect(one.write("a", "2")).rejects.toThrow("NOREPLICAS");
  });

  test("scripts cannot write to a fenced primary, but can read on a replica", async () => {
    const two = servers.use(await RedisServer.start());
    const set = { uuid: "s", master: one.self };
    const asPrimary = { ...DESIRED, replicaSet: { ...set, peers: [two.self] } };
    const read = ["EVAL", "return redis.call('GET', 'a')", "0"];
    const write = ["EVAL", "return redis.call('SET', 'a', ARGV[1])", "0"];
    await one.engine.configure(asPrimary);
    await one.engine.promote(AT_ONCE);
    await two.engine.configure({ ...DESIRED, replicaSet: { ...set, peers: [one.self] } });
    const users = await one.users();
    await one.sendAsApplication([...write, "1"]);
    await vi.waitFor(async () => expect(await two.sendAsApplication(read)).toBe("1"), LONG);
    await expect(two.sendAsApplication([...write, "2"])).rejects.toThrow("READONLY");
    for (const end of [() => one.engine.fenceWrites(), () => one.restart()]) {
      await end();
      await expect(one.sendAsApplication([...write, "3"])).rejects.toThrow();
      await expect(one.send([...write, "3"])).rejects.toThrow();
      expect(await one.engine.configure(asPrimary)).toEqual([]);
      await expect(one.sendAsApplication([...write, "3"])).rejects.toThrow();
      expect(await one.read("a")).not.toBe("3");
      await one.engine.promote(AT_ONCE);
      await one.sendAsApplication([...write, "4"]);
      expect(await one.users()).toEqual(users);
    }
  });

  test("a replica rejects writes after an external REPLICAOF NO ONE", async () => {
    const replicaSet = { uuid: "s", master: { uuid: "m", address: "127.0.0.1:1" }, peers: [] };
    await one.engine.configure({ ...DESIRED, replicaSet });
    await one.send(["REPLICAOF", "NO", "ONE"]);
    await expect(one.write("a", "1")).rejects.toThrow("NOREPLICAS");
  });

  test("the configured min-replicas-to-write is restored when the fence is lifted", async () => {
    const name = "min-replicas-to-write";
    const desired = (value: number) => ({ ...DESIRED, cfg: { [name]: value } });
    await one.engine.configure(desired(1));
    await one.engine.fenceWrites();
    expect(
      await one.engine.configure({ ...desired(1), replicaSet: { uuid: "s", master: one.self, peers: [] } }),
    ).toEqual([]);
    await one.reopen();
    await one.engine.promote(AT_ONCE);
    expect(await one.option(name)).toBe("1");
    await one.engine.fenceWrites();
    const fencedSpec = { ...desired(2), replicaSet: { uuid: "s", master: one.self, peers: [] } };
    expect(await one.engine.configure(fencedSpec)).toEqual([name]);
    expect((await one.engine.report()).takesWrites).toBe(false);
    await one.engine.promote(AT_ONCE);
    expect(await one.option(name)).toBe("2");
  });

  test("a `safe` set accepts writes only while a replica is connected", async () => {
    const peers = [{ uuid: "other", address: "127.0.0.1:1" }];
    const replicaSet = { uuid: "s", master: one.self, peers, promise: "safe" as const };
    await one.engine.configure({ ...DESIRED, replicaSet });
    await one.engine.promote(AT_ONCE);
    expect(await one.option("min-replicas-to-write")).toBe("1");
    await expect(one.write("a", "1")).rejects.toThrow("NOREPLICAS");
    await one.engine.configure({ ...DESIRED, replicaSet, cfg: { "min-replicas-to-write": 0 } });
    await one.write("a", "1");
  });

  test.skipIf(isBefore7)("an unchanged configuration sends no modifying commands", async () => {
    const changes = async (): Promise<readonly string[]> => {
      const lines = String(await one.send(["INFO", "commandstats"])).split("\r\n");
      return lines
        .filter((line) => /_(?:config\|(?:set|rewrite)|acl\|(?:setuser|deluser)|replicaof):/.test(line))
        .map((line) => line.split(",")[0] ?? "");
    };
    const desired = { ...DESIRED, cfg: { hz: 20 } };
    await one.engine.configure(desired);
    const before = await changes();
    expect(before).toContainEqual(expect.stringMatching(/config\|rewrite:calls=1$/));
    await one.engine.configure(desired);
    expect(await changes()).toEqual(before);
  });

  test("a timed-out call has no effect after Redis resumes", async () => {
    await one.engine.configure(DESIRED);
    await one.freeze();
    await expect(one.engine.configure({ ...DESIRED, cfg: { hz: 20 } })).rejects.toThrow(
      "the request timed out",
    );
    one.thaw();
    for (let n = 0; n < 50; n += 1) await one.engine.report();
    expect(await one.option("hz")).toBe("10");
  });

  test.skipIf(isBefore7)("an invalid value is detected without setting any option", async () => {
    await one.engine.configure(DESIRED);
    const validation = one.engine.validateOptions({ "maxmemory-policy": "allkeys-lru", hz: "often" });
    await expect(validation).rejects.toMatchObject({ name: "CfgRefused", option: "hz" });
    expect(await one.option("maxmemory-policy")).toBe("noeviction");
  });

  test("values that Redis normalizes do not count as changes", async () => {
    const desired = { ...DESIRED, cfg: { maxmemory: "100mb" } };
    expect(await one.engine.configure(desired)).toContain("maxmemory");
    expect(await one.engine.configure(desired)).toEqual([]);
  });

  test("an option removed from the spec is no longer managed", async () => {
    await one.engine.configure({ ...DESIRED, cfg: { hz: 20 } });
    await one.engine.configure(DESIRED);
    await one.send(["CONFIG", "SET", "hz", "33"]);
    expect(await one.engine.configure(DESIRED)).toEqual([]);
    expect(await one.option("hz")).toBe("33");
  });

  test("a failed config rewrite is retried by the next call", async () => {
    const desired = { ...DESIRED, cfg: { hz: 20 } };
    await rename(one.file, `${one.file}.aside`);
    await mkdir(one.file);
    await expect(one.engine.configure(desired)).rejects.toThrow("Rewriting config file");
    await rmdir(one.file);
    await rename(`${one.file}.aside`, one.file);
    await one.engine.configure(desired);
    await one.restart();
    expect(await one.option("hz")).toBe("20");
  });

  test("a Redis without a config file is rejected", async () => {
    const withoutConfigFile = servers.use(await RedisServer.start({ hasFile: false }));
    await expect(withoutConfigFile.engine.configure(DESIRED)).rejects.toMatchObject({
      option: "config_file",
    });
  });

  test("an application login disables anonymous access and has no admin permissions", async () => {
    await one.engine.configure({ ...DESIRED, user: null });
    expect(await one.send(["PING"], null)).toBe("PONG");
    await one.engine.configure(DESIRED);
    await expect(one.send(["PING"], null)).rejects.toThrow("NOAUTH");
    for (const command of ["CONFIG GET masterauth", "REPLICAOF NO ONE", "ACL LIST", "SHUTDOWN"]) {
      await expect(one.send(command.split(" "), APPLICATION), command).rejects.toThrow("NOPERM");
    }
    expect(await one.send(["ROLE"], APPLICATION)).toContain("master");
    expect(await one.send(["INFO", "replication"], APPLICATION)).toContain("role:master");
    await expect(one.send(["GET", "a"], REPLICATION)).rejects.toThrow("NOPERM");
    await one.restart();
    await expect(one.send(["PING"], null)).rejects.toThrow("NOAUTH");
    await one.engine.configure({ ...DESIRED, user: null });
    expect(await one.send(["PING"], null)).toBe("PONG");
  });

  test("users not created by the agent are preserved", async () => {
    await one.engine.configure(DESIRED);
    await one.engine.configure({ ...DESIRED, user: null, replUser: null });
    expect(await one.send(["ACL", "USERS"])).toEqual(["default", "tester"]);
  });

  test("the application's password is in no file, and the agent's is in an owner-only file", async () => {
    await one.engine.configure(DESIRED);
    expect((await one.files()).join("\n")).not.toContain(APPLICATION.password);
    expect((await stat(one.localStatePath)).mode & 0o777).toBe(0o600);
    await writeFile(one.localStatePath, '{"password":"agents-own"');
    await one.reopen();
    await expect(one.engine.report()).rejects.toThrow(/^\S+agent\.json is damaged$/);
  });

  test("an existing Redis password keeps working", async () => {
    const login = { name: "default", password: "older" };
    const passwordProtected = servers.use(await RedisServer.start({ lines: ["requirepass older"], login }));
    await passwordProtected.engine.configure(DESIRED);
    await passwordProtected.reopen();
    expect(await passwordProtected.engine.configure(DESIRED)).toEqual([]);
    expect(await passwordProtected.canLogIn(login)).toBe(true);
  });

  test("a wrong password fails with EngineUnreachable and is not leaked", async () => {
    const login = { name: "default", password: "mistaken" };
    const passwordProtected = servers.use(await RedisServer.start({ lines: ["requirepass older"], login }));
    const error = await passwordProtected.engine.report().catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ name: "EngineUnreachable", message: expect.stringContaining("WRONGPASS") });
    expect(String(error)).not.toContain("mistaken");
  });
});

// The cases overlap, because each mostly waits for its replica to reconnect.
describe.concurrent("a primary that restarts empty does not wipe its replicas", () => {
  test.for([
    { logins: "with separate logins", user: APPLICATION, replUser: REPLICATION, asks: "copier" },
    { logins: "with a shared login", user: APPLICATION, replUser: APPLICATION, asks: "psync" },
    { logins: "with a replication login only", user: null, replUser: REPLICATION, asks: "copier" },
    { logins: "without logins", user: null, replUser: null, asks: "psync" },
  ])("$logins", async ({ asks, user, replUser }, { expect }) => {
    const logins = { user, replUser };
    await using one = await RedisServer.start();
    await using two = await RedisServer.start();
    const set = { uuid: "s", master: one.self };
    const asPrimary = { ...DESIRED, ...logins, replicaSet: { ...set, peers: [two.self] } };
    await one.engine.configure(asPrimary);
    await one.engine.promote(AT_ONCE);
    const users = await one.users();
    await two.engine.configure({ ...DESIRED, ...logins, replicaSet: { ...set, peers: [one.self] } });
    await one.send(["SET", "a", "1"]);
    await vi.waitFor(async () => expect(await two.send(["GET", "a"])).toBe("1"), LONG);
    await one.kill();
    await one.removeData();
    await one.restart();
    const expectSyncDenied = async () => expect(String(await one.send(["ACL", "LOG"]))).toContain(asks);
    await vi.waitFor(expectSyncDenied, LONG);
    await one.engine.configure(asPrimary);
    await one.send(["ACL", "LOG", "RESET"]);
    await vi.waitFor(expectSyncDenied, LONG);
    expect(await two.send(["GET", "a"])).toBe("1");
    await one.engine.promote(AT_ONCE);
    await vi.waitFor(async () => expect(await two.send(["GET", "a"])).toBeNull(), LONG);
    expect(await one.users()).toEqual(users);
  });
});

test("data path options are rejected, or ignored if an older agent had accepted them", async () => {
  await using one = await RedisServer.start();
  const elsewhere = { ...DESIRED, cfg: { dir: "/", dbfilename: "other.rdb" } };
  await expect(one.engine.configure(elsewhere)).rejects.toMatchObject({ name: "CfgRefused", option: "dir" });
  const before = { dir: await one.option("dir"), dbfilename: await one.option("dbfilename") };
  await redisStateFile(one.localStatePath).change({ former: before });
  await one.reopen();
  for (let n = 0; n < 2; n += 1) await one.engine.configure(elsewhere);
  expect({ dir: await one.option("dir"), dbfilename: await one.option("dbfilename") }).toEqual(before);
  await one.engine.configure(DESIRED);
  await expect(one.engine.configure(elsewhere)).rejects.toMatchObject({ option: "dir" });
});
