import { expect, test } from "vitest";

import { durableAfter, serverStateOf, type Durable } from "#shared/databases/proxy/replica-durability.ts";

function stateOf(fields: Readonly<Record<string, string | number>>) {
  const lines = Object.entries(fields).map(([name, value]) => `${name}:${value}\r\n`);
  return serverStateOf(`# Replication\r\n${lines.join("")}`);
}

const PRIMARY = stateOf({ master_replid: "x", master_repl_offset: 100, sync_full: 2, sync_partial_ok: 1 });
const REPLICA = {
  master_replid: "x",
  master_link_status: "up",
  slave_repl_offset: 90,
  aof_enabled: 1,
  aof_rewrite_in_progress: 0,
  aof_rewrite_scheduled: 0,
};

type Case = [condition: string, fields: Partial<typeof REPLICA>, before: Durable | null];

test.each<Case>([
  ["with a complete append-only file", {}, null],
  ["during a routine rewrite", { aof_rewrite_in_progress: 1 }, { syncs: 3, offset: 50 }],
])("a replica is durable up to its own offset %s", (_, fields, before) => {
  expect(durableAfter(before, PRIMARY, stateOf({ ...REPLICA, ...fields }))).toEqual({ syncs: 3, offset: 90 });
});

test.each<Case>([
  ["without an append-only file", { aof_enabled: 0 }, null],
  ["before its first rewrite", { aof_rewrite_scheduled: 1 }, null],
  ["during its first rewrite", { aof_rewrite_in_progress: 1 }, null],
  ["during a rewrite after another sync", { aof_rewrite_in_progress: 1 }, { syncs: 2, offset: 50 }],
  ["while disconnected", { master_link_status: "down" }, { syncs: 3, offset: 50 }],
  ["while it follows another primary", { master_replid: "y" }, { syncs: 3, offset: 50 }],
])("a replica is not durable %s", (_, fields, before) => {
  expect(durableAfter(before, PRIMARY, stateOf({ ...REPLICA, ...fields }))).toBeNull();
});
