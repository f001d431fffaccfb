import { once } from "node:events";
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";

import type { Client } from "pg";
import { describe, expect, test, vi } from "vitest";

import { writeLeaseFile } from "#agent/databases/engines/lease-file.ts";
import { installationOf } from "#agent/databases/engines/postgres/installations.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { isLoading } from "#shared/databases/ha/readiness.ts";
import { timelineOf } from "#shared/model/replication-positions.ts";
import type { PostgresReplica } from "./postgres-fixture.ts";
import { LONG, PostgresSet, untilRead } from "./postgres-set-fixture.ts";

// What goes wrong when PostgreSQL fails over, with real servers. Titles cite the reports of Patroni and CloudNativePG.

/** Uses the CPU without a system call, so that the backend does not notice the postmaster's death. */
const BUSY = "SELECT count(*) FROM (SELECT generate_series(1, 1e12::bigint)) numbers";

const signalServer = async (one: PostgresReplica, name: NodeJS.Signals): Promise<void> => {
  for (const pid of await one.pids()) process.kill(pid, name);
};

async function postmasterOf({ workDir }: PostgresReplica): Promise<number> {
  return Number.parseInt(await readFile(join(workDir, "data", "postmaster.pid"), "utf8"), 10);
}

async function backendOf(client: Client): Promise<number> {
  return Number((await client.query("SELECT pg_backend_pid() AS pid")).rows[0].pid);
}

/** Waits until a session of the application is in a state, as another of its sessions sees it. */
async function untilSession(one: PostgresReplica, condition: string): Promise<void> {
  await using observer = await one.connect();
  const query = `SELECT FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND usename = user AND ${condition}`;
  await vi.waitUntil(async () => (await observer.client.query(query)).rowCount, LONG);
}

/** Commits a write without waiting for a replica. */
async function writeAlone(one: PostgresReplica, key: string): Promise<void> {
  await using session = await one.connect();
  await session.client.query("SET synchronous_commit = local");
  await session.write(key, "yes");
}

describe("what `safe` covers", () => {
  test("a commit waits for a replica, and is visible at once if it is canceled (patroni#2400)", async () => {
    await using set = new PostgresSet();
    const [a, b] = await set.form(2);
    await b.kill();
    await using writer = await a.connect();
    const [pid, warnings] = [await backendOf(writer.client), [] as string[]];
    writer.client.on("notice", ({ message = "" }) => warnings.push(message));
    const write = writer.write("canceled", "yes");
    await untilSession(a, "wait_event = 'SyncRep'");
    expect(await a.read("canceled")).toBeNull();
    await vi.waitFor(async () => expect((await a.engine.report()).lacksQuorum).toBe(true), LONG);
    await using other = await a.connect();
    await other.client.query("SELECT pg_cancel_backend($1)", [pid]);
    await write;
    expect(warnings).toEqual(["canceling wait for synchronous replication due to user request"]);
    expect(await a.read("canceled")).toBe("yes");
  });

  test("a promoted replica needs a confirmation for its very first commit (patroni#2658)", async () => {
    await using set = new PostgresSet();
    const [a, b, c] = await set.form(3);
    await a.kill();
    await set.promote(b);
    await using writer = await b.connect();
    const write = writer.write("first", "yes").catch(() => {});
    await untilSession(b, "wait_event = 'SyncRep'");
    await set.follow(c);
    await write;
    await untilRead(c, "first", "yes");
  });

  test("logical replication, whose slots a failover would lose, is refused (patroni#2949)", async () => {
    await using set = new PostgresSet();
    const [a] = await set.form(1);
    await expect(a.engine.validateOptions({ WAL_level: "logical" })).rejects.toThrow("lost in a failover");
    await using session = await a.connect();
    await expect(
      session.client.query("SELECT pg_create_physical_replication_slot('held')"),
    ).rejects.toThrow();
  });
});

describe("the fence", () => {
  test("a promotion with a malformed lease is refused", async () => {
    await using set = new PostgresSet();
    const [a] = await set.form(1);
    await a.engine.fenceWrites();
    const lease = { term: set.term + 1, untilMs: NaN };
    expect(await a.control.guard({ type: "promote", lease, timeline: null })).toMatchObject({
      error: expect.stringContaining("does not understand the request"),
      state: { primary: null },
    });
  });

  test("a lapse ends idle and busy sessions without the agent, and a renewal needs no restart", async () => {
    await using set = new PostgresSet();
    const [a] = await set.form(1);
    await a.engine.fenceWrites();
    await set.promote(a, 3000);
    const postmaster = await postmasterOf(a);
    await using idle = await a.connect();
    await using busy = await a.connect();
    const ends = [idle, busy].map(({ client }) => new Promise((resolve) => client.once("end", resolve)));
    void busy.client.query(BUSY).catch(() => {});
    await a.reopen();
    await Promise.all(ends);
    await expect(a.write("lapsed", "yes")).rejects.toThrow();
    await a.reopen();
    expect(await a.engine.report()).toMatchObject({ takesWrites: false });
    await vi.waitUntil(() => a.engine.renewLease(set.leaseFor(60_000)).catch(() => false), LONG);
    await a.write("renewed", "yes");
    expect([await a.read("lapsed"), await postmasterOf(a)]).toEqual([null, postmaster]);
  });

  test("a commit that waits for its replica when the lease lapses is never acknowledged", async () => {
    await using set = new PostgresSet();
    const [a, b] = await set.form(2);
    await a.engine.fenceWrites();
    await set.promote(a, 4000);
    await set.follow(b);
    await signalServer(b, "SIGSTOP");
    await using writer = await a.connect();
    // The fixture's own timeout would come first.
    const query = { text: "INSERT INTO entries VALUES ('late', 'yes')", query_timeout: LONG.timeout };
    await expect(writer.client.query(query)).rejects.toThrow(/terminated/);
  });

  test("the watchdog's lease file keeps a primary writable", async () => {
    await using set = new PostgresSet();
    const [a] = await set.form(1);
    await a.engine.fenceWrites();
    await set.promote(a, 2000);
    await using session = await a.connect();
    for (const endMs = uptimeMs() + 3000; uptimeMs() < endMs;) {
      await writeLeaseFile(a.workDir, set.leaseFor(2000));
      await session.client.query("SELECT pg_sleep(0.1)");
    }
    await session.write("extended", "yes");
  });

  test.each(["postmaster", "guard"])("no backend outlives a killed %s (patroni#3639)", async (victim) => {
    await using set = new PostgresSet();
    const [a] = await set.form(1);
    await using busy = await a.connect();
    void busy.client.query(BUSY).catch(() => {});
    await untilSession(a, "query LIKE '%numbers'");
    const exited = once(a.guard, "exit");
    process.kill(victim === "guard" ? (a.guard.pid ?? NaN) : await postmasterOf(a), "SIGKILL");
    await exited;
    await vi.waitFor(async () => expect(await a.pids()).toEqual([]), LONG);
  });

  test("a postmaster that hangs is killed, although its sessions respond", async () => {
    await using set = new PostgresSet();
    const [a] = await set.form(1);
    const exited = once(a.guard, "exit");
    process.kill(await postmasterOf(a), "SIGSTOP");
    await exited;
    expect(await a.pids()).toEqual([]);
  });

  test("SIGTERM does not wait for sessions (cloudnative-pg#11280), and the next start is as a standby (patroni#271)", async () => {
    await using set = new PostgresSet();
    const [a] = await set.form(1);
    await using session = await a.connect();
    await session.client.query("BEGIN");
    const exited = once(a.guard, "exit");
    a.guard.kill("SIGTERM");
    expect(await exited).toEqual([0, null]);
    await a.restart();
    await a.engine.configure(set.desiredOf(a));
    await expect(a.write("restarted", "yes")).rejects.toThrow("read-only");
  });
});

describe("rejoining", () => {
  test("a former primary rewinds right after the promotion, and its WAL is retained (patroni#2073)", async () => {
    await using set = new PostgresSet({ checkpoint_timeout: "1h" });
    const [a, b] = await set.form(2);
    // These dirty pages draw out the checkpoint that follows a promotion.
    await using session = await a.connect();
    await session.client.query("CREATE TABLE ballast AS SELECT generate_series(1, 200000)");
    await set.follow(b);
    await b.kill();
    await writeAlone(a, "unreplicated");
    await a.kill();
    await Promise.all([a.restart(), b.restart()]);
    await set.promote(b);
    expect(await set.follow(a)).toContain("rewind");
    await b.write("later", "yes");
    await untilRead(a, "later", "yes");
    expect(await a.read("unreplicated")).toBeNull();
    const [directory = ""] = (await readdir(a.workDir)).filter((name) => name.startsWith("rewound-wal-"));
    const segments = (await readdir(join(a.workDir, directory))).map((name) =>
      join(a.workDir, directory, name),
    );
    expect(
      (await Promise.all(segments.map((path) => readFile(path)))).some((wal) => wal.includes("unreplicated")),
    ).toBe(true);
    const { directory: programs } = await installationOf(null);
    const { stdout } = await runTool([join(programs, "pg_waldump"), "--limit=1", segments[0] ?? ""]);
    expect(stdout).toContain("rmgr:");
  });

  test("a switchover needs no rewind", async () => {
    await using set = new PostgresSet();
    const [a, b] = await set.form(2);
    expect(await a.engine.fenceWrites()).toBe((await b.engine.report()).position);
    await set.promote(b);
    expect(await set.follow(a)).not.toContain("rewind");
  });

  test.each([true, false])(
    "a timeline that only one replica saw is never used again (patroni#2118, patroni#3457); checkpoint: %s",
    async (hasCheckpoint) => {
      await using set = new PostgresSet();
      const [a, b, c] = await set.form(3);
      await a.kill();
      await set.promote(b);
      if (hasCheckpoint) await b.control.checkpoint();
      await writeAlone(b, "on a dead timeline");
      await b.kill();
      await set.promote(c);
      await writeAlone(c, "on the next");
      await c.engine.fenceWrites();
      // An election whose winner was never promoted.
      set.term += 1;
      await set.promote(c);
      expect(timelineOf((await c.engine.report()).position)).toBe(6);
      await Promise.all([a.restart(), b.restart()]);
      await set.follow(a);
      const changed = await set.follow(b);
      if (hasCheckpoint) expect(changed).toContain("rewind");
      await c.write("last", "yes");
      for (const one of [a, b]) {
        await untilRead(one, "last", "yes");
        expect([await one.read("on a dead timeline"), await one.read("on the next")]).toEqual([null, "yes"]);
      }
    },
  );

  test("a server that cannot open as a standby, after a crash amid many subtransactions, is promoted", async () => {
    await using set = new PostgresSet();
    const [a] = await set.form(1);
    await using session = await a.connect();
    const savepoints = Array.from(
      { length: 100 },
      (_, n) => `SAVEPOINT s; INSERT INTO entries VALUES ('${n}', '')`,
    );
    await session.client.query(["BEGIN", ...savepoints].join(";"));
    await a.control.checkpoint();
    await a.write("last", "yes");
    const { position } = await a.engine.report();
    await a.restart();
    await a.engine.load(set.desiredOf(a));
    await vi.waitFor(async () => expect(isLoading(await a.engine.report())).toBe(false), LONG);
    await expect(a.read("last")).rejects.toThrow("not yet accepting connections");
    expect((await a.engine.report()).position).toBe(position);
    await set.promote(a);
    expect([await a.read("last"), await a.read("0")]).toEqual(["yes", null]);
  });
});
