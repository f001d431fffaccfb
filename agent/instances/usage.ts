import type { InstanceUsage } from "#agent/ports/instances.ts";
import { isPinned } from "#shared/registry/queries/instances.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Drivers } from "./drivers/driver.ts";
import type { Storage } from "./storage.ts";

/** With the name of its instance; the uuid where the registry does not know that. */
export type NamedUsage = InstanceUsage & { readonly name: string };

/** All that drivers and disks tell of each instance that runs here. */
export async function usageOnHost(
  drivers: Drivers,
  storage: Pick<Storage, "onDisksOf">,
  { instances }: Pick<RegistryState, "instances">,
): Promise<readonly NamedUsage[]> {
  const all = new Map<string, NamedUsage>();
  for (const driver of Object.values(drivers))
    for (const told of await driver.usage()) {
      const instance = instances.get(told.uuid);
      const known = all.get(told.uuid) ?? {
        name: instance?.name ?? told.uuid,
        // A shared folder may hang, and each look would take another thread with it.
        ...(instance && isPinned(instance) && { stored: await storage.onDisksOf(instance) }),
      };
      all.set(told.uuid, { ...known, ...told });
    }
  return [...all.values()];
}
