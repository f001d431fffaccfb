import {
  requireAllowedDefinition,
  requireRootOwnedTree,
  readDefinition,
} from "#agent/privileged/os-definitions.ts";
import { hasProgram } from "./find-program.ts";

/** Programs required to run Ganeti OS definitions, keyed by package name. */
const REQUIRED_PROGRAMS = { "util-linux": "setpriv", mount: "/sbin/losetup" };

/**
 * Rejects with setup instructions if this host cannot run the OS definition in the directory.
 *
 * @param image The definition's name in the settings.
 */
export async function requireRunnableDefinition(
  directory: string,
  hasRootHelper: boolean,
  image: string,
): Promise<void> {
  const { variants } = readDefinition(directory);
  const [, named] = image.split(/\+(.*)/);
  if (named !== undefined && variants.length > 0 && !variants.includes(named))
    throw new Error(`${directory} has no variant ${named}; available variants: ${variants.join(", ")}`);
  for (const [name, program] of Object.entries(REQUIRED_PROGRAMS))
    if (!(await hasProgram(program)))
      throw new Error(`OS definitions need an additional package; run \`apt-get install ${name}\``);
  if (!hasRootHelper && process.getuid?.() !== 0)
    throw new Error("OS definitions need an agent that runs as the packaged systemd service or as root");
  try {
    if (hasRootHelper) requireAllowedDefinition(directory);
    requireRootOwnedTree(directory);
  } catch (error) {
    // Ignore EACCES: the root helper checks the OS definition again with full read access.
    if ((error as NodeJS.ErrnoException).code !== "EACCES") throw error;
  }
}
