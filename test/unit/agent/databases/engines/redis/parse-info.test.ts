import { describe, expect, test } from "vitest";

import {
  primaryOf,
  parseInfo,
  positionOf,
  hasReached,
  reportOf,
} from "#agent/databases/engines/redis/parse-info.ts";

const KNOWN = {
  uuid: "u",
  configured: true,
  fenced: false,
  peers: [
    { uuid: "a", address: "10.0.0.1:6379" },
    { uuid: "b", address: "[fd00::2]:6380" },
  ],
};

const SERVER = [
  "# Server",
  "redis_version:7.0.15",
  "executable:/usr/bin/redis-server",
  "uptime_in_seconds:12",
  "# Clients",
  "connected_clients:3",
  "# Stats",
  "instantaneous_ops_per_sec:250",
  "total_commands_processed:40",
  "total_net_input_bytes:500",
  "total_net_output_bytes:900",
  "expired_keys:6",
  "evicted_keys:7",
  "keyspace_hits:8",
  "keyspace_misses:9",
  "# Memory",
  "used_memory:4096",
  "# Keyspace",
  "db0:keys=2,expires=1,avg_ttl=5",
  "db3:keys=10,expires=0,avg_ttl=0",
];

const PRIMARY = [
  "# Replication",
  "role:master",
  "connected_slaves:2",
  "slave0:ip=fd00::2,port=6380,state=online,offset=70,lag=1",
  "slave1:ip=10.0.0.9,port=6379,state=wait_bgsave,offset=0,lag=0",
  "master_replid:new",
  "master_replid2:old",
  "master_repl_offset:84",
  "second_repl_offset:43",
];

const REPLICA = [
  "role:slave",
  "master_host:10.0.0.1",
  "master_port:6379",
  "master_link_status:up",
  "master_last_io_seconds_ago:4",
  "master_replid:new",
  "master_replid2:0000",
  "master_repl_offset:70",
  "second_repl_offset:-1",
];

const info = (...lines: readonly string[]) => parseInfo([...SERVER, "", ...lines, ""].join("\r\n"));

describe("report", () => {
  test("of a primary lists its replicas, with uuids where known", () => {
    expect(reportOf(info(...PRIMARY), KNOWN)).toEqual({
      uuid: "u",
      version: "7.0.15",
      product: "redis",
      configured: true,
      takesWrites: true,
      position: "new:84",
      history: ["new", "old"],
      counts: {
        keys: 12,
        memory: 4096,
        requests: 40,
        hits: 8,
        misses: 9,
        evicted: 7,
        expired: 6,
        received: 500,
        sent: 900,
      },
      requestsPerSecond: 250,
      connections: 3,
      uptimeS: 12,
      replication: [
        { uuid: "b", address: "[fd00::2]:6380", state: "online", lagS: 1, error: null },
        { uuid: null, address: "10.0.0.9:6379", state: "wait_bgsave", lagS: null, error: null },
      ],
    });
  });

  test("of a fenced primary or a replica has `takesWrites` false", () => {
    expect(reportOf(info(...PRIMARY), { ...KNOWN, fenced: true }).takesWrites).toBe(false);
    expect(reportOf(info(...REPLICA), KNOWN).takesWrites).toBe(false);
  });

  test("of a replica includes the link to its primary and its downtime", () => {
    const link = { uuid: "a", address: "10.0.0.1:6379", error: null };
    expect(reportOf(info(...REPLICA), KNOWN).replication).toEqual([{ ...link, state: "up", lagS: 4 }]);
    const cut = [
      "master_link_status:down",
      "master_last_io_seconds_ago:-1",
      "master_link_down_since_seconds:9",
    ];
    expect(reportOf(info(...REPLICA, ...cut), KNOWN).replication).toEqual([
      { ...link, state: "down", lagS: null, error: "down for 9 s" },
    ]);
  });

  test.each([
    ["-1", "0", "not connected yet"],
    // Redis 6 reports this value for a link that was never up.
    ["1766000000", "0", "not connected yet"],
    ["-1", "1", null],
  ])("of a replica that never connected: down since %s, loading %s", (since, loading, error) => {
    const never = [
      "master_link_status:down",
      `master_link_down_since_seconds:${since}`,
      `master_sync_in_progress:${loading}`,
    ];
    expect(reportOf(info(...REPLICA, ...never), KNOWN).replication).toMatchObject([{ lagS: null, error }]);
  });
});

test("only a replica has an upstream address", () => {
  expect(primaryOf(info(...PRIMARY))).toBeNull();
  expect(primaryOf(info(...REPLICA))).toBe("10.0.0.1:6379");
});

test.each([
  ["new:84", true, "all of its own history"],
  ["new:85", false, "more than it has"],
  ["old:42", true, "the last of the history before its promotion"],
  ["old:43", false, "what its former master wrote after that"],
  ["other:1", false, "another history"],
])("%s is reached: %s (%s)", (position, reached) => {
  expect(hasReached(info(...PRIMARY), position)).toBe(reached);
});

test("a database reaches its own position", () => {
  for (const each of [info(...PRIMARY), info(...REPLICA)])
    expect(hasReached(each, positionOf(each))).toBe(true);
});

test("a replica reports a disk that would refuse writes, but not memory that is as full as its primary's", () => {
  const known = { uuid: "a", configured: true, fenced: true, peers: [] };
  const reported = (refuses: string) => reportOf(parseInfo("role:slave"), { ...known, refuses }).refuses;
  expect([reported("MISCONF disk"), reported("OOM memory")]).toEqual(["MISCONF disk", undefined]);
});
