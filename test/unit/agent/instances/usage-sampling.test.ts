import { expect, test } from "vitest";

import type { Driver, Drivers } from "#agent/instances/drivers/driver-interface.ts";
import { usageOnHost, type NamedUsage } from "#agent/instances/usage-sampling.ts";
import type { InstanceUsage } from "#agent/ports/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

type Figures = Omit<InstanceUsage, "uuid">;

const clock = new FakeClock();
const vm = { uuid: "i-1", name: "vm1", kind: "vm", diskTemplate: "sharedfile" } as Instance;
const registry = { state: { instances: new Map([[vm.uuid, vm]]) } };

/** Computes a VM's usage from the figures of the VM driver (`own`) and the process driver (`runner`). */
function measure(own: Figures | null, runner: Figures, former: readonly NamedUsage[] = []) {
  const driver = (kind: Driver["kind"], figures: Figures | null) => ({
    kind,
    usage: async () => (figures === null ? [] : [{ uuid: vm.uuid, ...figures }]),
  });
  const drivers = { vm: driver("vm", own), process: driver("process", runner) } as unknown as Drivers;
  return usageOnHost(
    drivers,
    { allocatedDiskBytes: async () => 0 },
    { clock, registry, transport: { self: "peer-1" } },
    former,
  );
}

test("VM I/O uses guest counters, and QEMU process counters only for missing figures", async () => {
  const qemu = { memory: 5, read: 900, written: 900, received: 7, sent: 8 };
  expect(await measure({ read: 1, written: 2 }, qemu)).toMatchObject([{ ...qemu, read: 1, written: 2 }]);
  const [early] = await measure(null, qemu);
  expect([early?.memory, early?.read, early?.received]).toEqual([5, undefined, undefined]);
});

test("derives CPU utilization from two samples of the same run", async () => {
  const first = await measure(null, { processor: 100 });
  await clock.advance(10_000);
  const second = await measure(null, { processor: 115 }, first);
  await clock.advance(10_000);
  const restarted = await measure(null, { processor: 1 }, second);
  expect([first, second, restarted].map(([one]) => one?.busy)).toEqual([undefined, 1.5, undefined]);
});
