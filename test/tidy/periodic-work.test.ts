import { expect, test } from "vitest";

import { read, repositoryFiles } from "#test/tidy/repository-files.ts";

// An interval that starts asynchronous work overlaps itself on a slow machine, so such work belongs in a `Loop`
// (agent/lib/clock/loop.ts). A callback can start it through any method, so each plain interval is listed here.

/** The number of plain intervals in each file. They only look at state, send without waiting, or tick a `Loop`. */
const PLAIN_INTERVALS: Readonly<Record<string, number>> = {
  "agent/api/blocking-read-waiters.ts": 1,
  "agent/api/dashboard/live-streams.ts": 1,
  "agent/api/native/change-event-route.ts": 1,
  "agent/cli/output/progress-line.ts": 1,
  "agent/cluster/bootstrap/leaving/removal-detector.ts": 1,
  "agent/cluster/membership/swim-driver.ts": 1,
  "agent/cluster/mesh/peer-link.ts": 1,
  "agent/cluster/mesh/stream-channel.ts": 1,
  "agent/cluster/mesh/stream-reader.ts": 1,
  "agent/cluster/mesh/stream-sender.ts": 1,
  "agent/cluster/registry/consensus-participant.ts": 1,
  "agent/cluster/registry/health/disk-monitor.ts": 1,
  "agent/cluster/registry/log/raft-ticker.ts": 1,
  "agent/databases/engines/postgres/guard/server.ts": 1,
  "agent/databases/proxy/draining.ts": 3,
  "agent/databases/proxy/serving-proxy.ts": 3,
  "agent/instances/console-relay.ts": 1,
  "agent/instances/drivers/write-pause.ts": 1,
  "agent/instances/volumes/volume-transfers.ts": 1,
  "agent/lib/clock/loop.ts": 1,
  "agent/privileged/pause-writes.ts": 1,
  "agent/privileged/stall-guard.ts": 1,
  "agent/services/service-manager.ts": 1,
  "agent/telemetry/issues/host-issue-monitor.ts": 1,
  "agent/telemetry/issues/metric-history-recorder.ts": 1,
  "agent/wiring/heap-tuning.ts": 1,
};

/** Returns the arguments of each call that creates an interval. */
function intervalsIn(source: string): string[] {
  return [...source.matchAll(/(?:\bsetInterval|[cC]lock\s*\.every)\(/g)].map(({ index, 0: call }) => {
    const start = index + call.length;
    let end = start;
    for (let depth = 1; depth > 0 && end < source.length; end += 1)
      depth += Number(source[end] === "(") - Number(source[end] === ")");
    return source.slice(start, end - 1);
  });
}

const startsAsyncWork = (code: string): boolean => /\b(?:void|async) |\.(?:then|catch|finally)\(/.test(code);

const intervals = repositoryFiles()
  .filter((path) => /^(?:agent|web)\/.*\.(?:tsx?|js)$/.test(path))
  .map((path) => [path, intervalsIn(read(path))] as const)
  .filter(([, found]) => found.length > 0);

test("each plain interval is listed; asynchronous work needs a Loop instead", () => {
  expect(Object.fromEntries(intervals.map(([path, found]) => [path, found.length]))).toEqual(PLAIN_INTERVALS);
});

test("no plain interval starts a promise", () => {
  expect(intervals.filter(([, found]) => found.some(startsAsyncWork))).toEqual([]);
});

test.each([
  ["this.#clock.every(ms(), () => void this.#scan());", true],
  ["window.setInterval(() => {\n  scan().catch(warn);\n}, 1);", true],
  ["clock.every(1, () => count()); void scan();", false],
])("%j starts a promise in an interval: %s", (source, expected) => {
  expect(intervalsIn(source).map(startsAsyncWork)).toEqual([expected]);
});
