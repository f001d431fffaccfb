import type { Clock } from "#agent/ports/clock.ts";
import type { InstanceUsage } from "#agent/ports/instances.ts";
import { diskFormOf, INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { hasLocalDisks } from "#shared/registry/queries/instances.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Drivers } from "./drivers/driver-interface.ts";
import type { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";

export interface NamedUsage extends InstanceUsage {
  /** The instance's name, or its UUID if it is not in the registry. */
  readonly name: string;
  /** Measurement time: `at` in Unix milliseconds, `atMs` on the monotonic clock. */
  readonly at: number;
  readonly atMs: number;
  /** Average number of busy CPUs since the previous sample. Omitted for the first sample after a start. */
  readonly busy?: number;
}

interface Deps {
  readonly clock: Pick<Clock, "now" | "monotonicMs">;
  readonly registry: { readonly state: Pick<RegistryState, "instances"> };
  readonly transport: { readonly self: string };
}

/** Collects the usage of each instance running on this host. A guest driver's figures override its runner's. */
export async function usageOnHost(
  drivers: Drivers,
  storage: Pick<InstanceStorage, "allocatedDiskBytes">,
  { clock, registry, transport }: Deps,
  previous: readonly NamedUsage[],
): Promise<readonly NamedUsage[]> {
  const before = new Map(previous.map((one) => [one.uuid, one]));
  const all = new Map<string, NamedUsage>();
  for (const driver of Object.values(drivers)) {
    const measured = await driver.usage();
    const when = { at: clock.now(), atMs: clock.monotonicMs() };
    for (const sample of measured) {
      const { uuid } = sample;
      const instance = registry.state.instances.get(uuid);
      // Skip a process that only receives writes for the instance's disk replica.
      if (instance?.replica?.host === transport.self) continue;
      const known = all.get(uuid) ?? {
        name: instance?.name ?? uuid,
        // Skip shared storage: it may hang, and each attempt would block another thread.
        ...(instance &&
          hasLocalDisks(instance) &&
          diskFormOf(instance) !== "volume" && { stored: await storage.allocatedDiskBytes(instance) }),
      };
      // Omit the QEMU process's I/O until the VM's own is known, or the counters would later decrease.
      const isQemuProcessSample =
        instance && INSTANCE_KINDS[instance.kind].isVm && driver.kind !== instance.kind;
      const filtered = isQemuProcessSample && !all.has(uuid) ? withoutTraffic(sample) : sample;
      all.set(uuid, { ...filtered, ...known, ...when, ...busyOf(sample, when.atMs, before.get(uuid)) });
    }
  }
  return [...all.values()];
}

function withoutTraffic(sample: InstanceUsage): InstanceUsage {
  const { read: _read, written: _written, received: _received, sent: _sent, ...rest } = sample;
  return rest;
}

function busyOf({ processor }: InstanceUsage, atMs: number, previous?: NamedUsage): Pick<NamedUsage, "busy"> {
  if (processor === undefined || previous?.processor === undefined) return {};
  const [seconds, elapsed] = [processor - previous.processor, (atMs - previous.atMs) / 1000];
  return seconds >= 0 && elapsed > 0 ? { busy: seconds / elapsed } : {};
}
