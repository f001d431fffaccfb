import { randomBytes } from "node:crypto";

import type { Command } from "commander";

import { readSecret } from "./connection-options.ts";

export interface NewPassword {
  readonly newPasswordFile?: string;
}

export function withNewPasswordOption(command: Command): Command {
  return command.option(
    "--new-password-file <file>",
    "file with the new password; - reads from stdin (default: generate and print a password)",
  );
}

/** Reads or generates a password. `shown` contains it only if it was generated and so must be printed. */
export async function readOrGeneratePassword({ newPasswordFile }: NewPassword): Promise<{
  readonly password: string;
  readonly shown: { readonly password?: string };
}> {
  if (newPasswordFile !== undefined) return { password: await readSecret(newPasswordFile), shown: {} };
  const password = randomBytes(15).toString("base64url");
  return { password, shown: { password } };
}

export function generatedPasswordNote({ password }: { readonly password?: string }): string {
  return password === undefined ? "" : `: ${password} (shown only once)`;
}
