import { Value } from "typebox/value";

import type { DefinitionSetting, ImageSetting } from "#agent/ports/instances.ts";
import type { Log } from "#agent/ports/log.ts";
import { readDefinition } from "#agent/privileged/os-definitions.ts";
import { requireRunnableDefinition } from "#agent/host/programs/os-definition-checks.ts";
import { imagesOfDefinition } from "#shared/instances/os-definitions.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { IMAGES_PER_HOST_MAX } from "#shared/model/instance-reports.ts";
import { INSTANCE_FIELDS } from "#shared/registry/records/instance.ts";

export interface OsVariant extends DefinitionSetting {
  readonly variant: string;
  /** Whether this host accepts new VMs with this OS variant. Those already installed start either way. */
  readonly isRunnable: boolean;
}

export interface ExpandedImages {
  /** The configured images, with each OS definition replaced by one entry per variant. */
  readonly images: readonly ImageSetting[];
  /** The variants of OS definitions, keyed by image name. */
  readonly variants: ReadonlyMap<string, OsVariant>;
}

/** Reads the configured OS definitions and expands each into its variants. */
export async function expandOsVariants(
  settings: readonly ImageSetting[],
  { isService, log }: { readonly isService: boolean; readonly log: Log },
): Promise<ExpandedImages> {
  const images = settings.filter(({ definition }) => definition === undefined);
  const variants = new Map<string, OsVariant>();
  for (const setting of settings) {
    const { definition } = setting;
    if (definition === undefined) continue;
    const warn = (reason: string): void =>
      log.warn({ system: setting.name, reason }, "cannot offer an OS definition");
    const isRunnable = await requireRunnableDefinition(definition.directory, isService, setting.name).then(
      () => true,
      (error: unknown) => {
        warn(errorMessage(error));
        return false;
      },
    );
    for (const { name, variant } of imagesOfDefinition(setting.name, variantsIn(definition.directory))) {
      // Skip an OS variant that already has its own entry among the images.
      if (variants.has(name) || settings.some((one) => one !== setting && one.name === name)) continue;
      if (!isValidImageName(name)) warn(`${name} is not a valid image name`);
      else if (images.length >= IMAGES_PER_HOST_MAX)
        warn(`image ${name} is skipped: a host can offer at most ${IMAGES_PER_HOST_MAX} images`);
      else {
        images.push({ ...setting, name });
        variants.set(name, { ...definition, variant, isRunnable });
      }
    }
  }
  return { images, variants };
}

const isValidImageName = (name: string): boolean => Value.Check(INSTANCE_FIELDS.system, name);

function variantsIn(directory: string): readonly string[] {
  try {
    return readDefinition(directory).variants;
  } catch {
    return []; // An unreadable OS definition is not runnable either, and that reason is already logged.
  }
}
