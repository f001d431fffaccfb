import { expect, test } from "vitest";

import { formatDatabase } from "#agent/cli/databases/format-database.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";

type DatabaseNode = DatabaseAccess["nodes"][number];

const NOW = Date.UTC(2026, 0, 2, 3);
const MIB = 2 ** 20;

function makeNode(n: number, more: Partial<DatabaseNode>): DatabaseNode {
  const location = { uuid: `u${n}`, host: `db${n}`, address: `10.0.0.${n}:20000` };
  const healthy = {
    takes_writes: false,
    is_primary: more.takes_writes === true,
    state: "follows",
    lag: 0,
    lag_s: 0.1,
    error: null,
    warning: null,
  } as const;
  return { ...location, ...healthy, data_bytes: 3 * MIB, version: "7.0.15", installed: null, ...more };
}

function render(more: Partial<DatabaseAccess>): readonly string[] {
  const access: DatabaseAccess = {
    name: "shop",
    replicaset: "s",
    engine: "redis",
    promise: "fast",
    copies: 2,
    nodes: [makeNode(1, { takes_writes: true, state: "writes", lag: null }), makeNode(2, {})],
    unit: "bytes",
    at_risk: 0,
    backup: { newest_ms: NOW - 3 * 3_600_000, error: null, late: false },
    port: 10_000,
    read_port: null,
    closed: [],
    user: "shop",
    password: "pw",
    urls: ["redis://shop:pw@10.0.0.1:10000", "redis://shop:pw@10.0.0.2:10000"],
    sentinels: [],
    writes: { state: "accepted", reason: null },
    no_failover: null,
    history: [],
    logins: [],
    keeps_direct_writes: false,
    source: null,
    ...more,
  };
  return formatDatabase(access, NOW).split("\n");
}

test("prints a healthy database as a short aligned summary", () => {
  expect(render({})).toEqual([
    "database     shop: redis, 2 replicas, durability fast",
    "writes       accepted",
    "primary      db1",
    "failover     automatic",
    "at risk      only the most recent writes: another replica is caught up",
    "last backup  2026-01-02T00:00:00Z, 3 h ago",
    "",
    "HOST  ADDRESS         STATE        LAG  DATA     VERSION",
    "db1   10.0.0.1:20000  primary      -    3.0 MiB  7.0.15",
    "db2   10.0.0.2:20000  replicating  0    3.0 MiB  7.0.15",
    "",
    "port      10000 on every host proxies to the primary",
    "user      shop",
    "password  pw",
    "connect   redis://shop:pw@10.0.0.1:10000",
    "          redis://shop:pw@10.0.0.2:10000",
  ]);
});

test("highlights the problems of an unhealthy database", () => {
  const lines = render({
    nodes: [
      makeNode(1, { state: "silent", lag: null, version: null, data_bytes: null }),
      makeNode(2, { lag: 5 * MIB, error: "its disk is full" }),
    ],
    writes: { state: "refused", reason: null },
    at_risk: null,
    backup: { newest_ms: null, error: "the bucket does not answer", late: true },
    closed: [{ host: "db9", reason: "another program has it" }],
  });
  expect(lines).toContain("writes       REFUSED");
  expect(lines).toContain("last backup  none yet: LATE: the bucket does not answer");
  expect(lines).toContain("db1   10.0.0.1:20000  unreachable  -               -        -");
  expect(lines).toContain("db2   10.0.0.2:20000  replicating  5.0 MiB, 0.1 s  3.0 MiB  7.0.15");
  expect(lines).toContain("db2: its disk is full");
  expect(lines).toContain("db9 is not listening on port 10000: another program has it");
});

test("lists the changes of the primary once there has been a failover", () => {
  const elected = { at_ms: NOW, host: "db1", event: "elected", reason: "the replica set is new" } as const;
  expect(render({ history: [elected] })).toEqual(render({}));
  expect(
    render({ history: [elected, { ...elected, event: "demoted", reason: "its host is down" }] }),
  ).toContain("2026-01-02T03:00:00Z  db1      demoted  its host is down");
});

test("shows a sync's progress, and why it restarts", () => {
  const progress = { phase: "loading", bytes: 1, total_bytes: 2, summary: "loading, 50% of 2 B" } as const;
  const sync = { ...progress, restarts: 1, restart_reason: "the buffer is full" };
  const lines = render({ nodes: [makeNode(2, { state: "waits", sync })] });
  expect(lines).toContainEqual(expect.stringMatching(/^db2 .* loading, 50% of 2 B /));
  expect(lines).toContain("db2: the buffer is full");
});

test("shows a PostgreSQL's disk, its database's name, and WAL that waits for its replay as lag", () => {
  const nodes = [
    makeNode(1, { takes_writes: true, state: "writes", lag: null, wal_bytes: 16 * MIB }),
    makeNode(2, { unreplayed_bytes: 5 * MIB, lag_s: 12 }),
  ];
  const text = render({
    engine: "postgres",
    nodes,
    disk_bytes: 2048 * MIB,
    extensions: ["vector"],
    dbname: "shop",
  }).join("\n");
  expect(text).toMatch(/^disk +2.0 GiB reserved, 3.0 MiB of data and 16.0 MiB of WAL\nextensions +vector$/m);
  expect(text).toMatch(/replicating +5.0 MiB, 12.0 s/);
  expect(text).toMatch(/^dbname +shop$/m);
});
