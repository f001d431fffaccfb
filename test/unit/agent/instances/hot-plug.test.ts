import { expect, test, vi } from "vitest";

import { changeDevices } from "#agent/instances/machines/hot-plug.ts";
import type { QmpClient } from "#agent/instances/machines/monitor.ts";
import type { VmHardware } from "#shared/instances/machine.ts";

// Hot-plugging against a real QEMU is tested in test/engines/machines.test.ts.

test.each([
  { disks: [{ uuid: "d-1", size: 1, slot: 4 }], cards: [] },
  { disks: [], cards: [{ uuid: "n-1", mac: "aa:00:00:00:00:01", link: "", slot: 4 }] },
])("does not unplug a device unless the cluster confirms the removal: %j", async (devices) => {
  const touch = vi.fn<() => Promise<never>>(() => Promise.reject(new Error("it was touched")));
  const monitor = { ask: touch, tell: touch, tryExecute: touch, until: touch } as unknown as QmpClient;
  const host = { ensureDisks: touch, share: touch, connect: touch, disconnect: touch, saveState: touch };
  const confirm = () => Promise.reject(new Error("no majority"));
  await expect(
    changeDevices(monitor, devices as unknown as VmHardware, { disks: [], cards: [] }, { ...host, confirm }),
  ).rejects.toThrow("no majority");
  expect(touch).not.toHaveBeenCalled();
});
