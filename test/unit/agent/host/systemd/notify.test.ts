import { describe, expect, test } from "vitest";

import { Notifier, notifySettings } from "#agent/host/systemd/notify.ts";
import { systemdStatusLine } from "#agent/host/systemd/status-line.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

test("logs a warning and continues if systemd is unreachable", async () => {
  const log = new RecordingLog();
  const notifier = new Notifier({ log, clock: new FakeClock() }, { socket: "/nowhere", watchdogMs: null });
  await notifier.ready(
    () => "up",
    () => true,
  );
  await notifier.stopping();
  expect(log.lines).toMatchObject([
    { level: "warn", text: "failed to notify systemd", fields: { variables: ["READY=1", "STATUS=up"] } },
    { level: "warn", text: "failed to notify systemd", fields: { variables: ["STOPPING=1"] } },
  ]);
});

test.each([
  [null, {}, "not in a cluster; https://10.0.0.1:9443"],
  ["my.cluster", {}, "my.cluster: member; https://10.0.0.1:9443"],
  ["my.cluster", { role: "leader" }, "my.cluster: leader; https://10.0.0.1:9443"],
  [
    "my.cluster",
    { role: "leader", diskFull: { host: "a", path: "/", free_bytes: 0, needed_bytes: 1 } },
    "my.cluster: the disk is full, so writes are refused; https://10.0.0.1:9443",
  ],
  ["my.cluster", { quorum: false }, "my.cluster: no quorum, so writes are refused; https://10.0.0.1:9443"],
  [
    "my.cluster",
    { quorum: false, halted: "the disk is full" },
    "my.cluster: the disk is full; https://10.0.0.1:9443",
  ],
] as const)("formats the status line: %s %j", (cluster, changes, line) => {
  const status = { role: "follower", quorum: true, halted: null, ...changes } as const;
  expect(systemdStatusLine(["https://10.0.0.1:9443"], cluster, status)).toBe(line);
});

describe("settings from the environment", () => {
  test.each<[string, Record<string, string>, ReturnType<typeof notifySettings>]>([
    ["no socket", {}, null],
    ["an empty socket", { NOTIFY_SOCKET: "" }, null],
    ["no watchdog", { NOTIFY_SOCKET: "/s" }, { socket: "/s", watchdogMs: null }],
    ["a watchdog", { NOTIFY_SOCKET: "/s", WATCHDOG_USEC: "30000000" }, { socket: "/s", watchdogMs: 30_000 }],
    [
      "a watchdog for this process",
      { NOTIFY_SOCKET: "/s", WATCHDOG_USEC: "2000", WATCHDOG_PID: "7" },
      { socket: "/s", watchdogMs: 2 },
    ],
    [
      "a watchdog for another process",
      { NOTIFY_SOCKET: "/s", WATCHDOG_USEC: "2000", WATCHDOG_PID: "8" },
      { socket: "/s", watchdogMs: null },
    ],
    ["a bad interval", { NOTIFY_SOCKET: "/s", WATCHDOG_USEC: "soon" }, { socket: "/s", watchdogMs: null }],
  ])("%s", (_, env, settings) => {
    expect(notifySettings(env, 7)).toEqual(settings);
  });
});
