import { Value } from "typebox/value";

import type { DefinitionSetting, SystemSetting } from "#agent/ports/instances.ts";
import type { Log } from "#agent/ports/log.ts";
import { readDefinition } from "#agent/privileged/definitions.ts";
import { demandRunnable } from "#agent/programs/definitions.ts";
import { systemsOfDefinition } from "#shared/instances/os-definitions.ts";
import { SYSTEMS_PER_HOST_MAX } from "#shared/model/instances.ts";
import { INSTANCE_FIELDS } from "#shared/registry/records/instance.ts";

/** One variant of a definition. */
export interface Variant extends DefinitionSetting {
  readonly variant: string;
  /** False: machines that have it start, and no others come here. */
  readonly isRunnable: boolean;
}

export interface Systems {
  /** With one for each variant in place of a definition. */
  readonly systems: readonly SystemSetting[];
  /** By the names of these. */
  readonly variants: ReadonlyMap<string, Variant>;
}

/** Reads the definitions that the settings name. */
export async function withVariants(
  settings: readonly SystemSetting[],
  { isService, log }: { readonly isService: boolean; readonly log: Log },
): Promise<Systems> {
  const systems = settings.filter(({ definition }) => definition === undefined);
  const variants = new Map<string, Variant>();
  for (const setting of settings) {
    const { definition } = setting;
    if (definition === undefined) continue;
    const warn = (reason: string): void =>
      log.warn({ system: setting.name, reason }, "an OS definition is not offered");
    const isRunnable = await demandRunnable(definition.folder, isService, setting.name).then(
      () => true,
      (error: unknown) => {
        warn((error as Error).message);
        return false;
      },
    );
    for (const { name, variant } of systemsOfDefinition(setting.name, variantsIn(definition.folder))) {
      // That variant has an entry of its own.
      if (variants.has(name) || settings.some((one) => one !== setting && one.name === name)) continue;
      if (!isName(name)) warn(`no system can be called ${name}`);
      else if (systems.length >= SYSTEMS_PER_HOST_MAX) warn(`with ${name} there would be too many systems`);
      else {
        systems.push({ ...setting, name });
        variants.set(name, { ...definition, variant, isRunnable });
      }
    }
  }
  return { systems, variants };
}

const isName = (name: string): boolean => Value.Check(INSTANCE_FIELDS.system, name);

function variantsIn(folder: string): readonly string[] {
  try {
    return readDefinition(folder).variants;
  } catch {
    return []; // It is not runnable either, and the log says why.
  }
}
