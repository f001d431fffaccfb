import { expect, test, vi } from "vitest";

import { changeDevices } from "#agent/instances/machines/hot-plug.ts";
import type { Monitor } from "#agent/instances/machines/monitor.ts";
import type { Machine } from "#shared/instances/machine.ts";

// Hot-plugging against a real QEMU is tested in test/engines/machines.test.ts.

test.each([
  { disks: [{ uuid: "d-1", size: 1, slot: 4 }], cards: [] },
  { disks: [], cards: [{ uuid: "n-1", mac: "aa:00:00:00:00:01", link: "", slot: 4 }] },
])("does not unplug a device unless the cluster confirms the removal: %j", async (devices) => {
  const touch = vi.fn<() => Promise<never>>(() => Promise.reject(new Error("it was touched")));
  const monitor = { ask: touch, tell: touch, tellAnyway: touch, until: touch } as unknown as Monitor;
  const host = { makeDisks: touch, share: touch, connect: touch, disconnect: touch, noteDown: touch };
  const confirm = () => Promise.reject(new Error("no majority"));
  await expect(
    changeDevices(monitor, devices as unknown as Machine, { disks: [], cards: [] }, { ...host, confirm }),
  ).rejects.toThrow("no majority");
  expect(touch).not.toHaveBeenCalled();
});
