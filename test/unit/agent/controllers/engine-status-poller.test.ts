import { setImmediate as settle } from "node:timers/promises";

import { expect, test } from "vitest";

import { EngineStatusPoller } from "#agent/controllers/engine-status-poller.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";

/** Returns a poller whose queries get a response only when the test gives one. */
function manualPoller() {
  const queries: { peer: string; respond: (position: string) => Promise<void> }[] = [];
  const poller = new EngineStatusPoller({
    of: (peer) =>
      new Promise((resolve) => {
        const respond = (position: string) => {
          resolve([{ uuid: "node", report: { position } } as EngineStatus]);
          return settle();
        };
        queries.push({ peer, respond });
      }),
  });
  return { poller, queries };
}

test("a query without a response delays the next one by a second", () => {
  const { poller, queries } = manualPoller();
  const counts = [0, 999, 1000].map((nowMs) => {
    poller.poll("a", nowMs, 200);
    return queries.length;
  });
  expect(counts).toEqual([1, 1, 2]);
});

test("a slow response counts, but never replaces a newer one", async () => {
  const { poller, queries } = manualPoller();
  for (const nowMs of [0, 1000, 2000]) poller.poll("a", nowMs);
  await queries[0]?.respond("first");
  expect(poller.reportOf("a", "node", 0)).toEqual({ position: "first" });
  await queries[2]?.respond("third");
  await queries[1]?.respond("second");
  expect(poller.reportOf("a", "node", 0)).toEqual({ position: "third" });
  expect(poller.isPending("a", 2000)).toBe(false);
});

test("repeated queries to unresponsive hosts leave room for another host", () => {
  const { poller, queries } = manualPoller();
  for (const nowMs of [0, 1000, 2000, 3000])
    for (let host = 0; host < 10; host += 1) poller.poll(`silent-${host}`, nowMs);
  poller.poll("healthy", 3000);
  expect(queries.at(-1)?.peer).toBe("healthy");
});
