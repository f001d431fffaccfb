import { IMAGES_OPT_IN_FILE } from "#shared/model/images.ts";
import { hasUnprefixedVariables } from "#shared/model/instance-environment.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Provide } from "./drivers/driver-interface.ts";
import type { EnvironmentResolver } from "./environment-resolver.ts";
import type { HostDrivers } from "./host-drivers.ts";
import type { RegistryImages } from "./images/registry-images.ts";

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly images?: Pick<RegistryImages, "directoryFor">;
  readonly environment?: EnvironmentResolver;
}

export interface Provisioning {
  readonly provide: Provide;
  readonly redact: EnvironmentResolver["redact"];
  readonly exposureOf: HostDrivers["exposureOf"];
}

/** Collects what an instance gets from the registry at its start. Root's opt-in is enforced here, on the host. */
export function provisioningOf(
  { registry, images, environment }: Deps,
  host: Pick<HostDrivers, "systems" | "registryImages" | "exposureOf">,
): Provisioning {
  return {
    async provide({ uuid, system, kind, env, command = [] }, signal) {
      const isOwn = host.systems.some((one) => one.name === system && one.kind === kind);
      const isStored = !isOwn && registry.state.images.has(system);
      if (command.length > 0 && !isStored)
        throw new Error(
          `the image ${system} is not from the registry on this host, so its command cannot be replaced`,
        );
      const needsIsolation = kind !== "fake" && (isStored || hasUnprefixedVariables(env));
      if (needsIsolation && host.registryImages === undefined) {
        const what = isStored ? "images from the registry" : "variables without the prefix OSP_";
        throw new Error(`this host does not allow ${what}; as root, create ${IMAGES_OPT_IN_FILE}`);
      }
      const imageDirectory = isStored ? await images?.directoryFor(uuid, system, signal) : undefined;
      const resolved = environment?.resolve(env) ?? { environment: {}, secretFiles: {} };
      return { ...resolved, needsIsolation, ...(imageDirectory !== undefined && { imageDirectory }) };
    },
    exposureOf: host.exposureOf,
    redact: (env, output) => environment?.redact(env, output) ?? output,
  };
}
