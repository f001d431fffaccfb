import { open } from "node:fs/promises";

import type { Command } from "commander";

import { CliError, type Target } from "#agent/cli/client/api-client.ts";
import { IMAGES_OPT_IN_FILE } from "#shared/contract/images-and-secrets.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

export const ALLOW_IMAGES_HINT = `to allow them, run \`touch ${IMAGES_OPT_IN_FILE}\` there as root`;

export interface AllowImages {
  readonly allowImages?: true;
}

export function withAllowImagesOption(command: Command): Command {
  return command.option(
    "--allow-images",
    "let the cluster's administrators run their own programs on this host, isolated",
  );
}

/** Creates root's opt-in file. The agent cannot, or any administrator could opt a host in. */
export async function allowImages({ url }: Target): Promise<void> {
  if (!url.startsWith("unix:") || process.getuid?.() !== 0)
    throw new CliError("--allow-images must be run as root, on the host itself");
  try {
    await using file = await open(IMAGES_OPT_IN_FILE, "a", 0o644);
    await file.chown(0, 0);
    await file.sync();
  } catch (error) {
    throw new CliError(
      `${IMAGES_OPT_IN_FILE} cannot be created (${errorCode(error)}); --allow-images needs the muster package`,
    );
  }
}
