import { expect, test, vi } from "vitest";

import { changeDevices } from "#agent/instances/drivers/qemu/hot-plug.ts";
import type { QmpClient } from "#agent/instances/drivers/qemu/qmp-client.ts";
import type { VmHardware } from "#shared/instances/qemu-config.ts";

// Hot-plugging against a real QEMU is tested in test/integration/engines/virtual-machines.test.ts.

test.each([
  { disks: [{ uuid: "d-1", size: 1, slot: 4 }], cards: [] },
  { disks: [], cards: [{ uuid: "n-1", mac: "aa:00:00:00:00:01", link: "", slot: 4 }] },
])("does not unplug a device unless the cluster confirms the removal: %j", async (devices) => {
  const touch = vi.fn<() => Promise<never>>(() => Promise.reject(new Error("it was touched")));
  const monitor = {
    query: touch,
    execute: touch,
    tryExecute: touch,
    pollUntil: touch,
  } as unknown as QmpClient;
  const host = { ensureDisks: touch, share: touch, connect: touch, disconnect: touch, saveState: touch };
  const confirm = () => Promise.reject(new Error("no majority"));
  await expect(
    changeDevices(monitor, devices as unknown as VmHardware, { disks: [], cards: [] }, { ...host, confirm }),
  ).rejects.toThrow("no majority");
  expect(touch).not.toHaveBeenCalled();
});
