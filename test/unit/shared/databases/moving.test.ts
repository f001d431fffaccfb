import { expect, test } from "vitest";

import type { EngineStatus } from "#shared/model/engines.ts";
import { nextToMove } from "#shared/databases/moving.ts";

const status = (uuid: string, { beside = true, writes = false, at = 5, isUp = true } = {}): EngineStatus => ({
  uuid,
  applied: 1,
  error: null,
  report: isUp ? ({ takesWrites: writes, position: `h:${at}` } as EngineStatus["report"]) : null,
  ...(beside ? { beside: true } : {}),
});

const master = status("a", { writes: true });
const next = (...now: (EngineStatus | null)[]) => nextToMove("redis", [master, null], now);

test("isolates replicas one at a time, and the primary last", () => {
  expect(next(master, status("c"), status("b"))).toBe("b");
  expect(next(master, status("c"), status("b", { beside: false }))).toBe("c");
  expect(next(master, status("b", { beside: false }))).toBe("a");
  expect(next(status("a", { writes: true, beside: false }), status("b", { beside: false }))).toBeNull();
});

test("isolates no node while another is down or lagging, or without a primary", () => {
  expect(next(master, status("b"), status("c", { isUp: false }))).toBeNull();
  expect(next(master, status("b"), null)).toBeNull();
  expect(next(master, status("b"), status("c", { at: 4 }))).toBeNull();
  expect(nextToMove("redis", [status("a")], [status("a"), status("b")])).toBeNull();
  expect(next(master)).toBeNull();
});
