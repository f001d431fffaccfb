import type { ImageSetting } from "#agent/ports/instances.ts";
import { secretsInCommand } from "#shared/instances/command-expansion.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { DesiredInstance } from "./drivers/driver-interface.ts";
import { whyVlanIsOpen } from "./drivers/guest/tap-devices.ts";
import { parameterVariables, programOf, withheld } from "./drivers/program-environment.ts";

/** Describes an unsafe setup that an instance is allowed to run with, and its remedy. Null if there is none. */
export async function exposureOf(
  { kind, env = {} }: Instance,
  desired: DesiredInstance,
  imageSettings: readonly ImageSetting[],
): Promise<string | null> {
  const { resolvedNics: nics, params } = desired;
  if (INSTANCE_KINDS[kind].isGuest)
    return (await Promise.all(nics.map(whyVlanIsOpen))).find((why) => why !== null) ?? null;
  const { command } = programOf(desired, imageSettings);
  const [secret] = command
    ? secretsInCommand(command, { ...parameterVariables(params), ...withheld(env) })
    : [];
  return secret === undefined
    ? null
    : `its image's command shows ${secret} in the process list; let the program read that variable instead`;
}
