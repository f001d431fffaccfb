import { call, CliError, type ApiResponse, type Target } from "#agent/cli/client/api-client.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { DRY_RUN_PATH, Losses, needsConfirmation, NO_LOSSES } from "#shared/contract/dry-run.ts";
import type { ApiRequest } from "#shared/contract/native-request.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import type { ConnectionOptions } from "./connection-options.ts";
import { invocation } from "./invocation.ts";
import { promptYesNo } from "./prompt.ts";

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
    backup: ["restore-lost", "delete-incarnation", "delete-leftovers"],
    ca: ["renew", "set", "switch"],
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
    "scaling-groups": ["update", "rollback", "restart", "resize", "recover", "delete"],
    config: ["set", "unset", "rollback"],
    groups: ["add", "remove"],
    users: ["role", "delete"],
    images: ["remove"],
    secrets: ["remove"],
    tasks: ["delete"],
    volumes: ["move", "delete", "import", "restore", "delete-backup"],
    sharding: ["drain"],
    topology: ["apply", "rollback"],
  }).flatMap(([group, names]) => names.map((name) => [group, name])),
];

export type ForceOptions = ConnectionOptions & { readonly force?: true };

interface Review extends ApiRequest {
  readonly headers?: Readonly<Record<string, string>>;
  /** The command's --force flag, where it means "accept the data loss". */
  readonly force?: true | undefined;
  /** Additional warnings to print before the confirmation prompt. */
  readonly notes?: readonly string[];
  /** Print the losses as warnings even without a prompt, because the command's name does not suggest data loss. */
  readonly warns?: true;
  /** Set if no release ran this call without a prompt, so that it prompts even if it may not have been typed. */
  readonly promptsInDoubt?: boolean;
}

/** Thrown to end a `--dry-run` command successfully. */
export class DryRunExit extends Error {
  /** The dry run's predicted losses, printed with `--json`. */
  readonly value: Losses;

  constructor(value: Losses) {
    const force = value.losses.some((loss) => loss.needs_force) ? " The command needs --force." : "";
    const where = value.cluster === undefined ? "" : ` in cluster ${escapeControls(value.cluster)}`;
    super(`${linesOf(value) || "No data would be lost."}\nDry run: nothing was changed${where}.${force}`);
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
  const shouldPrompt = mayPrompt(options, review);
  if (!options.dryRun && !shouldPrompt && !warns) return force;
  const response = await call(target, method, `${DRY_RUN_PATH}${path}`, body, { headers });
  const found = response.status === 200 ? validOrNull(Losses, response.json) : null;
  if (shouldPrompt) target.acceptedLosses = found?.digest ?? NO_LOSSES;
  // If the dry run fails, send the real request: it gives a better error.
  if (found === null && !options.dryRun && (response.status < 500 || !shouldPrompt)) return force;
  if (found === null) throw new CliError(errorMessageOf(response, target));
  for (const note of notes) printError(`warning: ${note}`);
  if (options.dryRun) throw new DryRunExit(found);
  if (!shouldPrompt) for (const { text } of found.losses) printError(`warning: ${text}`);
  if (!shouldPrompt || !found.losses.some(needsConfirmation)) return force;
  await confirm(`${clusterHeading(found)}${linesOf(found)}\n`);
  return true;
}

/** Scripts must not block on a prompt, even at a terminal. */
export function mayPrompt(
  { yes, json }: ConnectionOptions,
  { force, promptsInDoubt }: Pick<Review, "force" | "promptsInDoubt">,
): boolean {
  if (force || yes || json) return false;
  return promptsInDoubt ? invocation() !== "script" : invocation() === "typed";
}

/** Rejects with `CliError` unless the user agrees. */
export async function confirm(text: string): Promise<void> {
  if (!(await promptYesNo(`${text}Continue?`))) throw new CliError("canceled; nothing was changed");
}

export function clusterHeading({ cluster }: Losses): string {
  return cluster === undefined ? "" : `This changes the cluster ${escapeControls(cluster)}.\n`;
}

function linesOf({ losses }: Losses): string {
  return losses.map(({ text }) => escapeControls(text)).join("\n");
}

/** Extracts the message from an error response of any API dialect. */
function errorMessageOf({ status, json }: ApiResponse, { url }: Target): string {
  const { error, message } = (json ?? {}) as {
    error?: { details?: string; message?: string };
    message?: string;
  };
  return error?.details ?? error?.message ?? message ?? `${url} returned HTTP ${status}`;
}
