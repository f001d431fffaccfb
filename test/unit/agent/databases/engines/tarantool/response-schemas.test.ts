import { expect, test } from "vitest";

import { stateChecker, type RunningState } from "#agent/databases/engines/tarantool/response-schemas.ts";
import { parsePosition, formatPosition } from "#agent/databases/engines/tarantool/vector-clock.ts";
import { parseCfgError } from "#agent/databases/engines/tarantool/config-errors.ts";
import { reportOf } from "#agent/databases/engines/tarantool/status-report.ts";

const RUNNING: RunningState = {
  version: "2.6.0",
  uptime: 5,
  status: "running",
  uuid: "a",
  set_uuid: "set",
  read_only: false,
  has_data: false,
  position: { "10": 1, "2": 5 },
  turn: 3,
  data_bytes: 1,
  is_safe: false,
  keeps_promise: false,
  is_short: false,
  writes_through: false,
  requests_per_second: 3,
  connections: 2,
  replication: [],
  cfg: {},
  sources: [],
  options: [],
  logins: [],
};

test("serializes positions canonically and rejects malformed ones", () => {
  expect(formatPosition({ "10": 1, "2": 5 })).toBe(formatPosition({ "2": 5, "10": 1 }));
  expect(parsePosition(formatPosition({ "2": 5 }))).toEqual({ "2": 5 });
  for (const wrong of ["", "[]", "null", '{"a":1}', '{"1":-1}', '{"1":"5"}'])
    expect(() => parsePosition(wrong), wrong).toThrow();
});

test("takes a rejected option's name from the field or the error message", () => {
  expect(parseCfgError({ reason: "Incorrect value for option 'readahead': out of\n    bounds" })).toEqual({
    option: "readahead",
    reason: "out of bounds",
  });
  expect(parseCfgError({ reason: "Can't set option 'wal_mode' dynamically" })).toEqual({
    option: "wal_mode",
    reason: "Can't set option 'wal_mode' dynamically",
  });
  expect(parseCfgError({ option: "listen", reason: "taken" })).toEqual({ option: "listen", reason: "taken" });
});

test("an unconfigured or loading database does not accept writes", () => {
  const common = { version: "2.6.0", uptime: 1 };
  expect(reportOf({ ...common, status: "bare" })).toMatchObject({ configured: false, takesWrites: false });
  expect(reportOf({ ...common, status: "loading" })).toMatchObject({ configured: true, takesWrites: false });
});

test("a database that waits for its own lost writes reports its position", () => {
  const state: RunningState = { ...RUNNING, status: "waiting_for_own_rows", read_only: true };
  expect(stateChecker.Check(state)).toBe(true);
  expect(reportOf(state)).toMatchObject({ position: formatPosition(RUNNING.position), takesWrites: false });
});

test("reports configured and following peers, but not removed ones", () => {
  const { replication } = reportOf({
    ...RUNNING,
    sources: ["copier:2@b:3301", "copier:2@never:3301"],
    replication: [
      { uuid: "a" },
      {
        uuid: "b",
        upstream: { status: "follow", peer: "copier@b:3301", lag: 0.5 },
        downstream: { status: "follow" },
      },
      { uuid: "c", downstream: { status: "follow" } },
      { uuid: "out", downstream: { status: "stopped", message: "closed" } },
      { uuid: "former" },
    ],
  });
  expect(replication).toEqual([
    { uuid: "b", address: "b:3301", state: "follow", lagS: 0.5, error: null },
    { uuid: "c", address: null, state: "follow", lagS: null, error: null },
    { uuid: null, address: "never:3301", state: "disconnected", lagS: null, error: "not connected yet" },
  ]);
});
