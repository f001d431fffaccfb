import { expect, test } from "vitest";

import type { EngineStatus } from "#shared/model/engine-status.ts";
import { nextToIsolate } from "#shared/databases/isolation-order.ts";

const status = (uuid: string, { beside = true, writes = false, at = 5, isUp = true } = {}): EngineStatus => ({
  uuid,
  applied: 1,
  error: null,
  report: isUp ? ({ takesWrites: writes, position: `h:${at}` } as EngineStatus["report"]) : null,
  ...(beside ? { beside: true } : {}),
});

const primary = status("a", { writes: true });
const next = (...now: (EngineStatus | null)[]) => nextToIsolate("redis", [primary, null], now);

test("isolates replicas one at a time, and the primary last", () => {
  expect(next(primary, status("c"), status("b"))).toBe("b");
  expect(next(primary, status("c"), status("b", { beside: false }))).toBe("c");
  expect(next(primary, status("b", { beside: false }))).toBe("a");
  expect(next(status("a", { writes: true, beside: false }), status("b", { beside: false }))).toBeNull();
});

test("isolates no node while another is down or lagging, or without a primary", () => {
  expect(next(primary, status("b"), status("c", { isUp: false }))).toBeNull();
  expect(next(primary, status("b"), null)).toBeNull();
  expect(next(primary, status("b"), status("c", { at: 4 }))).toBeNull();
  expect(nextToIsolate("redis", [status("a")], [status("a"), status("b")])).toBeNull();
  expect(next(primary)).toBeNull();
});
