import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import { identify } from "#agent/host/supervision/process-identity.ts";
import type { ScanResult } from "#agent/host/supervision/replaced-files.ts";
import { ReplacedFileMonitor } from "#agent/telemetry/issues/replaced-file-monitor.ts";
import { withStartTimes } from "#shared/issues/issue-tracking.ts";
import { INSTANCES_PER_HOST_MAX } from "#shared/model/instance-reports.ts";
import {
  fromHostIssues,
  instanceKey,
  toHostIssues,
  type OutdatedProcess,
} from "#shared/model/replaced-files.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const LIVE = identify(process.pid) ?? expect.unreachable();
const AGENT = { key: "agent", files: ["libc.so.6"] };

function monitorOf(marks: readonly string[] = [], waiting: OutdatedProcess[] = []) {
  const [clock, scan] = [new FakeClock(), vi.fn<() => Promise<readonly ScanResult[]>>(async () => [])];
  const transport = { self: "a", request: () => expect.unreachable(), onRequest: () => {} };
  const monitor = new ReplacedFileMonitor(
    { transport, scan, pending: () => waiting, clock, log: new RecordingLog() },
    { marks },
  );
  return { monitor, scan, clock };
}

test("processes are read again only after an installation, and are forgotten once they have exited", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-marks-"));
  const mark = join(directory.path, "status");
  const { monitor, scan } = monitorOf([mark]);
  await monitor.on("a");
  const exited = { key: "proxy", files: ["libc.so.6"], processes: [{ ...LIVE, startTicks: "0" }] };
  scan.mockResolvedValue([{ ...AGENT, processes: [LIVE] }, exited]);
  expect(await monitor.on("a")).toEqual([]);
  await writeFile(mark, "");
  expect(await monitor.on("a")).toEqual([AGENT]);
  expect(monitor.issues).toEqual([{ kind: "files_replaced", of: "agent", why: "libc.so.6" }]);
  expect(scan).toHaveBeenCalledTimes(2);
});

test("a request lists the instances that wait for a default at that moment, and the host's issues do not", async () => {
  const waiting = [{ key: instanceKey("a"), files: [], defaults: ["private_ports"] }];
  const { monitor } = monitorOf([], waiting);
  expect([await monitor.on("a"), monitor.issues]).toEqual([waiting, []]);
  waiting.pop();
  expect(await monitor.on("a")).toEqual([]);
});

test("an idle host scans once in ten minutes of checks", async () => {
  const { monitor, scan, clock } = monitorOf();
  using _monitor = monitor;
  monitor.start();
  await clock.advance(600_000);
  expect(scan).toHaveBeenCalledTimes(1);
});

test("a failed scan is not taken for a clean one", async () => {
  const { monitor, scan } = monitorOf();
  scan.mockRejectedValueOnce(new Error("no helper"));
  expect(await monitor.on("a")).toEqual({ why: "its check failed: no helper" });
  expect(await monitor.on("a")).toEqual([]);
});

test("a full host's gossip names every instance in a few issues", () => {
  const all = Array.from({ length: INSTANCES_PER_HOST_MAX }, (_, index) => ({
    key: instanceKey(crypto.randomUUID()),
    files: [`lib${index % 200}.so`],
  }));
  const issues = withStartTimes(toHostIssues(all), [], 0);
  expect(issues.length).toBeLessThanOrEqual(16);
  expect(Math.max(...issues.map(({ of }) => of.length))).toBeLessThanOrEqual(4096);
  expect(new Set(fromHostIssues(issues).map(({ key }) => key))).toEqual(new Set(all.map(({ key }) => key)));
});
