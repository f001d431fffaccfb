import type { Clock } from "#agent/ports/clock.ts";
import type { InstanceUsage } from "#agent/ports/instances.ts";
import { formOf, INSTANCE_KINDS } from "#shared/model/instances.ts";
import { hasOwnDisks } from "#shared/registry/queries/instances.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Drivers } from "./drivers/driver.ts";
import type { Storage } from "./storage.ts";

export interface NamedUsage extends InstanceUsage {
  /** Of its instance; the uuid where the registry does not know that. */
  readonly name: string;
  /** When it was measured: milliseconds since 1970, and by the monotonic clock. */
  readonly at: number;
  readonly atMs: number;
  /** How many processors it has kept busy since the measurement before. Left out: there was none since its start. */
  readonly busy?: number;
}

interface Deps {
  readonly clock: Pick<Clock, "now" | "monotonicMs">;
  readonly registry: { readonly state: Pick<RegistryState, "instances"> };
  readonly transport: { readonly self: string };
}

/** All that drivers and disks tell of each instance that runs here. What the driver of a guest tells goes before what its runner does. */
export async function usageOnHost(
  drivers: Drivers,
  storage: Pick<Storage, "onDisksOf">,
  { clock, registry, transport }: Deps,
  former: readonly NamedUsage[],
): Promise<readonly NamedUsage[]> {
  const before = new Map(former.map((one) => [one.uuid, one]));
  const all = new Map<string, NamedUsage>();
  for (const driver of Object.values(drivers)) {
    const measured = await driver.usage();
    const when = { at: clock.now(), atMs: clock.monotonicMs() };
    for (const told of measured) {
      const { uuid } = told;
      const instance = registry.state.instances.get(uuid);
      // What takes the writes to its replica is not the instance.
      if (instance?.replica?.host === transport.self) continue;
      const known = all.get(uuid) ?? {
        name: instance?.name ?? uuid,
        // A shared folder may hang, and each look would take another thread with it.
        ...(instance &&
          hasOwnDisks(instance) &&
          formOf(instance) !== "volume" && { stored: await storage.onDisksOf(instance) }),
      };
      // Until a machine has told its own traffic there is only that of QEMU, and counters must not fall.
      const isUntold = instance && INSTANCE_KINDS[instance.kind].isMachine && driver.kind !== instance.kind;
      const taken = isUntold && !all.has(uuid) ? withoutTraffic(told) : told;
      all.set(uuid, { ...taken, ...known, ...when, ...busyOf(told, when.atMs, before.get(uuid)) });
    }
  }
  return [...all.values()];
}

function withoutTraffic(told: InstanceUsage): InstanceUsage {
  const { read: _read, written: _written, received: _received, sent: _sent, ...rest } = told;
  return rest;
}

function busyOf({ processor }: InstanceUsage, atMs: number, former?: NamedUsage): Pick<NamedUsage, "busy"> {
  if (processor === undefined || former?.processor === undefined) return {};
  const [seconds, passed] = [processor - former.processor, (atMs - former.atMs) / 1000];
  return seconds >= 0 && passed > 0 ? { busy: seconds / passed } : {};
}
