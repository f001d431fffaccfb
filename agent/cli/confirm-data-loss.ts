import { validOrNull } from "#shared/contract/schema-validation.ts";
import { DRY_RUN_PATH, Losses } from "#shared/contract/dry-run.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { call, CliError, type ApiResponse, type Method, type Target } from "./api-client.ts";
import type { ConnectionOptions } from "./connection-options.ts";
import { promptYesNo, isInteractive } from "./prompt.ts";
import { printError } from "./terminal-output.ts";

/** The commands that can destroy data or interrupt a workload. They get --dry-run and --yes, and call `reviewLosses` before their first write. */
export const RISKY_COMMANDS: readonly (readonly string[])[] = [
  ["apply"],
  ["drain"],
  ["remove"],
  ["leave"],
  ["cluster", "yield"],
  ["databases", "logins", "rotate"],
  ["databases", "logins", "remove"],
  ...Object.entries({
    databases: ["scale", "switchover", "upgrade", "change", "cutover", "restore", "resync", "delete"],
    instances: [
      "stop",
      "restart",
      "move",
      "migrate",
      "rebuild",
      "replica",
      "export",
      "modify",
      "reinstall",
      "restore",
      "delete-backup",
      "delete",
    ],
    "scaling-groups": ["update", "rollback", "resize", "recover", "delete"],
    config: ["set", "unset", "rollback"],
    topology: ["apply", "rollback"],
  }).flatMap(([group, names]) => names.map((name) => [group, name])),
];

interface Review {
  readonly method: Method;
  readonly path: string;
  readonly body?: unknown;
  readonly headers?: Readonly<Record<string, string>>;
  /** The command's --force flag, where it means "accept the data loss". */
  readonly force?: true | undefined;
  /** Additional warnings to print before the confirmation prompt. */
  readonly notes?: readonly string[];
  /** Print the losses as warnings even without a prompt, because the command's name does not suggest data loss. */
  readonly warns?: true;
}

/** Thrown to end a `--dry-run` command successfully. */
export class DryRunExit extends Error {
  /** The dry run's predicted losses, printed with `--json`. */
  readonly value: Losses;

  constructor(value: Losses) {
    const force = value.losses.some((loss) => loss.needs_force) ? " The command needs --force." : "";
    super(`${linesOf(value) || "No data would be lost."}\nDry run: nothing was changed.${force}`);
    this.value = value;
  }
}

/**
 * Shows what a request would lose, for `--dry-run` or as a confirmation prompt in interactive use. Returns whether the
 * user accepted the loss, by `--force` or at the prompt. Rejects with `DryRunExit`, or with `CliError` if the user
 * declines.
 */
export async function reviewLosses(
  target: Target,
  options: ConnectionOptions,
  review: Review,
): Promise<boolean> {
  const { method, path, body, headers = {}, force = false, notes = [], warns = false } = review;
  const shouldPrompt = !force && !options.yes && !options.json && isInteractive();
  if (!options.dryRun && !shouldPrompt && !warns) return force;
  const response = await call(target, method, `${DRY_RUN_PATH}${path}`, body, { headers });
  const found = response.status === 200 ? validOrNull(Losses, response.json) : null;
  // If the dry run fails, send the real request: it gives a better error, and works on agents without dry-run support.
  if (found === null && !options.dryRun && (response.status < 500 || !shouldPrompt)) return force;
  if (found === null) throw new CliError(errorMessageOf(response, target));
  for (const note of notes) printError(`warning: ${note}`);
  if (options.dryRun) throw new DryRunExit(found);
  if (!shouldPrompt) for (const { text } of found.losses) printError(`warning: ${text}`);
  if (!shouldPrompt || found.losses.every(({ of }) => of === "uptime")) return force;
  if (await promptYesNo(`${linesOf(found)}\nContinue?`)) return true;
  throw new CliError("canceled; nothing was changed");
}

export function forcedIf(isAccepted: boolean, path: string): string {
  return isAccepted ? `${path}${path.includes("?") ? "&" : "?"}force=true` : path;
}

function linesOf({ losses }: Losses): string {
  return losses.map(({ text }) => escapeControls(text)).join("\n");
}

/** Extracts the message from an error response of any API dialect. */
function errorMessageOf({ status, json, text }: ApiResponse, { url }: Target): string {
  if (status === 404 && text.includes(DRY_RUN_PATH)) return `--dry-run needs muster 0.4.0 or newer at ${url}`;
  const { error, message } = (json ?? {}) as {
    error?: { details?: string; message?: string };
    message?: string;
  };
  return error?.details ?? error?.message ?? message ?? `${url} returned HTTP ${status}`;
}
