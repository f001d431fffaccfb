import { expect, test, vi } from "vitest";

import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { fence } from "#agent/databases/ha/fence-unresponsive-database.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const LEASE_MS = 3000;

function fencing(managed: boolean) {
  const clock = new FakeClock();
  const kill = vi.fn<Supervisor["kill"]>(async () => undefined);
  const setting: EngineSetting = {
    engine: "redis",
    name: "shop",
    uuid: null,
    workDir: "/srv/shop",
    listen: { address: "127.0.0.1", port: 6379 },
    command: null,
    managed,
  };
  const onFenced = vi.fn<() => void>();
  const done = fence({ clock, supervisor: { kill } as unknown as Supervisor }, setting, LEASE_MS).then(
    onFenced,
  );
  return { clock, kill, over: onFenced, done };
}

test("fences a managed database by killing it", async () => {
  const { kill, done } = fencing(true);
  await done;
  expect(kill.mock.calls.map(([workDir]) => workDir)).toEqual(["/srv/shop"]);
});

test("fences an unmanaged database by waiting for its lease to expire", async () => {
  const { clock, kill, over: onFenced } = fencing(false);
  await clock.advance(LEASE_MS - 1);
  expect(onFenced).not.toHaveBeenCalled();
  await clock.advance(1);
  expect(onFenced).toHaveBeenCalledOnce();
  expect(kill).not.toHaveBeenCalled();
});
