import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { createLog } from "#agent/telemetry/log/logger.ts";
import { Notifier } from "#agent/host/systemd/notify.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { NotifyReceiver } from "#test/support/fakes/systemd-notify-receiver.ts";

// Uses the real systemd-notify and a real datagram socket. Only systemd itself is faked.

const quiet = await createLog({ level: "error", format: "json", host: "test" }, { write: () => undefined });

let manager: NotifyReceiver;
let socket: string;

beforeEach(async () => {
  manager = await NotifyReceiver.start();
  ({ socket } = manager);
});

afterEach(async () => {
  await manager[Symbol.asyncDispose]();
});

test("sends READY with a status, then STOPPING", async () => {
  const notifier = new Notifier({ log: quiet, clock: new FakeClock() }, { socket, watchdogMs: null });
  await notifier.ready(
    () => "not in a cluster",
    () => true,
  );
  await notifier.stopping();
  expect(await manager.next()).toEqual(["READY=1", "STATUS=not in a cluster"]);
  expect(await manager.next()).toEqual(["STOPPING=1"]);
});

test("asks for more time to stop", async () => {
  await new Notifier({ log: quiet, clock: new FakeClock() }, { socket, watchdogMs: null }).stopping(2000);
  expect(await manager.next()).toEqual(["STOPPING=1", "EXTEND_TIMEOUT_USEC=2000000"]);
});

test.each([
  ["up", ["WATCHDOG=1"]],
  ["leads", ["WATCHDOG=1", "STATUS=leads"]],
])(
  "pings the watchdog at half its timeout, only while healthy and not stopping (%s)",
  async (latest, ping) => {
    const clock = new FakeClock();
    let healthy = false;
    let status = "up";
    const notifier = new Notifier({ log: quiet, clock }, { socket, watchdogMs: 30_000 });
    await notifier.ready(
      () => status,
      () => healthy,
    );
    await clock.advance(60_000);
    [healthy, status] = [true, "too early"];
    await clock.advance(14_999);
    status = latest;
    await clock.advance(1);
    await notifier.stopping();
    await clock.advance(60_000);
    expect(clock.timers).toBe(0);
    for (const message of [["READY=1", "STATUS=up"], ping, ["STOPPING=1"]])
      expect(await manager.next()).toEqual(message);
  },
);

test("keeps pinging the watchdog, and sends a changed status only once", async () => {
  const clock = new FakeClock();
  let status = "up";
  const notifier = new Notifier({ log: quiet, clock }, { socket, watchdogMs: 30_000 });
  await notifier.ready(
    () => status,
    () => true,
  );
  status = "leads";
  await clock.advance(15_000);
  expect(await manager.next()).toEqual(["READY=1", "STATUS=up"]);
  expect(await manager.next()).toEqual(["WATCHDOG=1", "STATUS=leads"]);
  const received = vi.fn<(message: unknown) => void>();
  const next = manager.next().then(received);
  // Ticks are skipped until the last ping's `systemd-notify` has exited.
  await vi.waitFor(async () => {
    await clock.advance(15_000);
    expect(received).toHaveBeenCalled();
  });
  await Promise.all([next, notifier.stopping()]);
  expect(received).toHaveBeenCalledExactlyOnceWith(["WATCHDOG=1"]);
});
