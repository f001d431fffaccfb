import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

import { expect, test } from "vitest";

import { PendingCommands, type Submission } from "#agent/cluster/registry/writes/pending-commands.ts";

setFlagsFromString("--expose-gc");
const collect = runInNewContext("gc") as (options: { readonly type: "minor" | "major" }) => void;

function submission(seq: number, name: string): Submission {
  return {
    seq,
    command: { type: "zone.create", name },
    chars: 0,
    by: "admin",
    login: undefined,
    via: undefined,
    key: undefined,
    expect: undefined,
    deadlineMs: 0,
    resolve: () => undefined,
    reject: () => undefined,
    signal: undefined,
    mayBeInLog: false,
    phase: "waiting",
    term: 0,
  };
}

/** Number of commands kept in flight at all times, to simulate many clients. */
const IN_FLIGHT = 50;

test("minor GC frees completed commands even if the list is in the old generation", () => {
  const pending = new PendingCommands();
  for (let seq = 1; seq <= IN_FLIGHT; seq += 1) pending.add(submission(seq, ""));
  collect({ type: "major" });
  const before = process.memoryUsage().heapUsed;
  for (let seq = IN_FLIGHT + 1; seq <= 4000; seq += 1) {
    pending.add(submission(seq, Buffer.alloc(5000, seq).toString("latin1")));
    pending.resolve(seq - IN_FLIGHT, { index: seq, result: { ok: true, value: {} } });
  }
  for (let i = 0; i < 3; i += 1) collect({ type: "minor" });
  expect(pending.size).toBe(IN_FLIGHT);
  expect(process.memoryUsage().heapUsed - before).toBeLessThan(5_000_000);
});

test("ack returns the oldest pending sequence number", () => {
  const pending = new PendingCommands();
  expect(pending.ack(7)).toBe(7);
  for (const seq of [7, 8, 9]) pending.add(submission(seq, ""));
  pending.resolve(8, { index: 1, result: { ok: true, value: {} } });
  expect(pending.ack(10)).toBe(7);
  pending.fail(7, new Error("late"));
  expect(pending.ack(10)).toBe(9);
  expect([...pending.values()].map(({ seq }) => seq)).toEqual([9]);
});
