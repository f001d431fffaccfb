import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import type { BackupList, DatabaseAccess } from "#shared/contract/databases.ts";

import { until } from "./bucket.ts";
import { SystemdHosts } from "./hosts.ts";
import { report } from "./maintenance-cluster.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { untilAlive } from "./wait-for-members.ts";

// Takes a pgbench database through every kind of change and failure, under load. MUSTER_TEST_PGBENCH_SCALE=140 makes it
// 2 GB, and MUSTER_TEST_DEBIAN=trixie selects PostgreSQL 17.

const deb = uncompressedPackage();
const SCALE = Number(process.env["MUSTER_TEST_PGBENCH_SCALE"] ?? 10);
/** The data, its WAL and the copy that a restore retains. */
const DISK_GIB = Math.ceil(2 + SCALE / 14);
const MEMBERS = ["h1", "h2", "h3", "h4"];
const CLIENT = "h5";
const PORT = 10_432;

const MANIFEST = `databases:
  shop: { engine: postgres, memory: 1G, disk: ${DISK_GIB}G, port: ${PORT}, extensions: [amcheck] }`;

/** Runs pgbench, and a writer that logs the number and time of each acknowledged commit. Both reconnect. */
const LOAD = `#!/bin/bash
while :; do pgbench --no-vacuum --client=4 --time=3600 "$1"; sleep 0.2; done >/dev/null 2>&1 &
for ((n = $(date +%s%6N); ; n += 1)); do
  timeout 20 psql "$1" -qc "INSERT INTO acknowledged VALUES ($n)" 2>/dev/null && echo "$n $(date +%s%3N)" >>/srv/acknowledged
  sleep 0.05
done`;

const BALANCES = `SELECT count(DISTINCT total) FROM (
  SELECT sum(abalance) FROM pgbench_accounts UNION ALL SELECT sum(tbalance) FROM pgbench_tellers UNION ALL
  SELECT sum(bbalance) FROM pgbench_branches UNION ALL SELECT sum(delta) FROM pgbench_history) sums (total)`;

describe.skipIf(deb === "")(`a pgbench database of scale ${SCALE} under load`, { timeout: 1_800_000 }, () => {
  let hosts: SystemdHosts;
  let members = MEMBERS;
  let url = "";

  const muster = (args: string) => hosts.run(members[0] ?? "", `muster ${args}`);
  const show = async () => JSON.parse(await muster("databases show shop --json")) as DatabaseAccess;
  const primary = async () => (await show()).nodes.find((node) => node.takes_writes)?.host ?? "";
  const sql = async (query: string) => (await hosts.run(CLIENT, `psql '${url}' -Atqc "${query}"`)).trim();
  const commits = async () =>
    (await hosts.run(CLIENT, "cat /srv/acknowledged"))
      .trim()
      .split("\n")
      .map((line) => line.split(" ").map(Number) as [number, number]);

  async function untilWhole(count: number): Promise<void> {
    const states = async () => (await show()).nodes.map(({ state }) => state).toSorted();
    const expected = [...Array.from({ length: count - 1 }, () => "follows"), "writes"];
    await expect.poll(states, { timeout: 900_000, interval: 1000 }).toEqual(expected);
  }

  async function untilCommit(): Promise<void> {
    const sinceMs = Date.now();
    await expect
      .poll(async () => (await commits()).at(-1)?.[1], { timeout: 600_000, interval: 500 })
      .toBeGreaterThan(sinceMs);
  }

  /** Expects that the database has `count` ready replicas after `work`, and every acknowledged commit. */
  async function survives(name: string, count: number, work: () => Promise<unknown>): Promise<void> {
    await untilCommit();
    const [first, startMs] = [(await commits()).length - 1, Date.now()];
    await work();
    await untilCommit();
    await untilWhole(count);
    const all = await commits();
    const stored = new Set((await sql("SELECT n FROM acknowledged")).split("\n").map(Number));
    expect(all.filter(([n]) => !stored.has(n))).toEqual([]);
    const times = all.slice(first).map(([, atMs]) => atMs);
    const pauseMs = Math.max(...times.slice(1).map((atMs, at) => atMs - (times[at] ?? 0)));
    report(
      `${name}: took ${Math.round((Date.now() - startMs) / 1000)} s; longest pause of writes ${pauseMs} ms`,
    );
  }

  async function expectIntactReplicas(): Promise<void> {
    expect(await sql(BALANCES)).toBe("1");
    for (const { host, address } of (await show()).nodes) {
      const admin = `--host=/var/lib/muster/databases/shop --port=${address.split(":").at(-1)} --username=muster:admin`;
      expect(
        await hosts.run(host, `/usr/lib/postgresql/*/bin/pg_amcheck ${admin} --heapallindexed shop 2>&1`),
      ).toBe("");
    }
  }

  beforeAll(async () => {
    hosts = await SystemdHosts.boot(MEMBERS.length + 1, undefined, { dataDiskGib: 4 * DISK_GIB });
    const install = async (host: string): Promise<void> => {
      await hosts.put(host, deb, "/srv");
      await hosts.run(host, `apt-get install -y /srv/${basename(deb)}`);
    };
    await Promise.all(MEMBERS.map(install));
    // The server that Debian's package starts must not be in the way.
    await hosts.run("h1", "systemctl start postgresql");
    await hosts.run("h1", "muster up");
    for (const host of MEMBERS.slice(1)) {
      const token = (await muster("token create")).trim();
      await hosts.run(host, `(umask 077; echo '${token}' >/srv/token); muster join --token-file /srv/token`);
    }
    await untilAlive(hosts, MEMBERS.length);
  }, 900_000);
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("one manifest gives three replicas, each with checksums and a user of its own", async () => {
    await hosts.run("h1", `cat >/srv/shop.yaml <<'END'\n${MANIFEST}\nEND\nmuster apply -f /srv/shop.yaml`);
    const { user, password, nodes } = await show();
    url = `postgresql://${user}:${password}@${MEMBERS.map((host) => `${host}:${PORT}`).join()}/shop?connect_timeout=2`;
    expect(
      await sql("SELECT current_setting('data_checksums'), rolsuper FROM pg_roles WHERE rolname = user"),
    ).toBe("on|f");
    for (const { host } of nodes) {
      const processes = await hosts.run(
        host,
        "ps -o uid= -p $(cat /sys/fs/cgroup/system.slice/muster-database-shop.service/cgroup.procs) | sort -u",
      );
      expect(processes.trim()).toMatch(/^\d{10}$/);
    }
    await hosts.run(
      CLIENT,
      `pgbench --initialize --init-steps=dtGvp --scale=${SCALE} --quiet '${url}'
      cat >/srv/load <<'END'\n${LOAD}\nEND
      chmod +x /srv/load; touch /srv/acknowledged`,
    );
    await sql("CREATE TABLE acknowledged (n bigint PRIMARY KEY, at timestamptz DEFAULT clock_timestamp())");
    report(
      `PostgreSQL ${await sql("SHOW server_version")}, ${await sql("SELECT pg_size_pretty(pg_database_size('shop'))")}`,
    );
    await hosts.run(CLIENT, `systemd-run --unit=load /srv/load '${url}'`);
    await untilWhole(3);
  });

  test("a switchover", () => survives("switchover", 3, () => muster("databases switchover shop")));

  test("a killed primary", async () => {
    const host = await primary();
    await survives("killed primary", 3, () =>
      hosts.run(host, "kill -KILL $(head -n 1 /var/lib/muster/databases/shop/data/postmaster.pid)"),
    );
    expect((await show()).nodes.find((node) => node.host === host)?.state).toMatch(/follows|writes/);
  });

  test("a new replica", () => survives("new replica", 4, () => muster("databases scale shop 4")));

  test("a lost host", async () => {
    const host = await primary();
    members = MEMBERS.filter((one) => one !== host);
    await survives("lost host", 3, async () => {
      await hosts.destroy(host);
      await untilCommit();
      await hosts.run(members[0] ?? "", until(`muster remove ${host} --force`));
      await muster("databases scale shop 3");
    });
  });

  test("a power cut", () => survives("power cut", 3, () => hosts.cutPower(members)));

  test("a rolling restart", () =>
    survives("rolling restart", 3, () => muster("databases upgrade shop --restart")));

  test("every replica is intact", async () => {
    await hosts.run(CLIENT, "systemctl stop load");
    await expectIntactReplicas();
  });

  test("a restore to a second has the commits before it, and none of those after it", async () => {
    await hosts.run(CLIENT, `systemd-run --unit=load /srv/load '${url}'`);
    const archivedUntilMs = async () => {
      const { backups } = JSON.parse(await muster("databases backups --json")) as BackupList;
      return Math.max(...backups.map((one) => one.until_ms ?? 0));
    };
    await expect.poll(archivedUntilMs, { timeout: 300_000, interval: 2000 }).toBeGreaterThan(Date.now());
    const moment = new Date(Math.ceil(Date.now() / 1000) * 1000);
    await expect.poll(async () => (await commits()).at(-1)?.[1]).toBeGreaterThan(moment.getTime() + 2000);
    const start = new Date();
    await muster(`databases restore shop --at ${moment.toISOString()} --force`);
    await untilCommit();
    await untilWhole(3);
    report(`restore to a second: took ${Math.round((Date.now() - start.getTime()) / 1000)} s`);
    await hosts.run(CLIENT, "systemctl stop load");
    const stored = new Set((await sql("SELECT n FROM acknowledged")).split("\n").map(Number));
    expect((await commits()).filter(([n, atMs]) => atMs < moment.getTime() && !stored.has(n))).toEqual([]);
    const since = `at BETWEEN '${moment.toISOString()}' AND '${start.toISOString()}'`;
    expect(await sql(`SELECT count(*) FROM acknowledged WHERE ${since}`)).toBe("0");
    await expectIntactReplicas();
  });
});
