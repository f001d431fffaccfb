import { expect, test } from "vitest";

import { checkHealth, type LocalDatabaseStatus } from "#shared/databases/load-balancer-health-responses.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";

const REPORT: EngineReport = {
  uuid: "a",
  version: "7.0.15",
  configured: true,
  takesWrites: false,
  position: "x:1",
  requestsPerSecond: 0,
  connections: 1,
  uptimeS: 1,
  replication: [],
};
const REPLICA: LocalDatabaseStatus = {
  uuid: "a",
  engine: "redis",
  replicaset: "set-1",
  setName: "shop",
  isOff: false,
  confirmsAtPort: false,
  inService: true,
  report: REPORT,
  lag: 2000,
};
const PRIMARY = { ...REPLICA, report: { ...REPORT, takesWrites: true }, lag: 0 };
const STATES = {
  primary: PRIMARY,
  replica: REPLICA,
  safe: { ...REPLICA, confirmsAtPort: true },
  drained: { ...REPLICA, inService: false },
  off: { ...REPLICA, isOff: true },
  diverged: { ...REPLICA, report: { ...REPORT, diverged: true } },
  loading: { ...REPLICA, report: { ...REPORT, history: [] } },
  stopped: { ...REPLICA, report: null, lag: null },
} as const satisfies Record<string, LocalDatabaseStatus>;

const check = (url: string, ...databases: readonly LocalDatabaseStatus[]) => {
  const { pathname, searchParams } = new URL(url, "http://x");
  return checkHealth(pathname.split("/").filter(Boolean), searchParams, databases);
};
/** Returns the names of the database states for which the health check URL responds 200. */
const passingStates = (url: string) =>
  Object.entries(STATES).flatMap(([name, database]) => (check(url, database).status === 200 ? [name] : []));

const RUNNING = ["primary", "replica", "safe", "drained", "off", "diverged"];
test.each([
  ["/", ["primary"]],
  ["/shop", ["primary"]],
  ["/shop/primary", ["primary"]],
  ["/set-1/read-write", ["primary"]],
  ["/primary", ["primary"]],
  ["/replica", ["replica", "safe"]],
  ["/replica?lag=2000", ["replica", "safe"]],
  ["/replica?lag=1999", []],
  ["/replica?lag=2kB", ["replica", "safe"]],
  ["/replica?lag=10MB", ["replica", "safe"]],
  ["/replica?tag_zone=x", []],
  ["/read-only", ["primary", "replica", "safe"]],
  ["/read-only?lag=1", ["primary"]],
  ["/sync", ["safe"]],
  ["/async", ["replica"]],
  ["/health", RUNNING],
  ["/readiness", RUNNING],
  ["/liveness", Object.keys(STATES)],
  ["/shop/liveness", Object.keys(STATES)],
  ["/other/primary", []],
])("%s passes for %j", (url, states) => expect(passingStates(url)).toEqual(states));

test("ambiguous, unknown or invalid checks return an error", () => {
  const other = { ...REPLICA, uuid: "b", replicaset: "set-2", setName: "cache" };
  expect(check("/replica", REPLICA, other)).toMatchObject({
    status: 404,
    body: { error: expect.stringContaining("/shop/replica") as unknown },
  });
  expect(check("/cache/replica", REPLICA, other)).toMatchObject({
    status: 200,
    body: { replicaset: "cache" },
  });
  expect(check("/shop/toString", REPLICA).status).toBe(404);
  expect(check("/a/b/c", REPLICA).status).toBe(404);
  expect(check("/replica?lag=much", REPLICA).status).toBe(400);
  expect(check("/replica")).toMatchObject({ status: 503, body: { error: expect.anything() as unknown } });
  // An unknown replication lag fails any check with a lag limit.
  expect(check("/replica?lag=1TB", { ...REPLICA, lag: null }).status).toBe(503);
});

test("a Tarantool replica is synchronous once it reports safe mode", () => {
  const pending = { ...STATES.safe, engine: "tarantool" } as const;
  expect(checkHealth(["sync"], [], [pending]).status).toBe(503);
  expect(checkHealth(["sync"], [], [{ ...pending, report: { ...REPORT, promise: "safe" } }]).status).toBe(
    200,
  );
});
