import { checked } from "#shared/contract/check.ts";
import { DRY_RUN_PATH, Losses } from "#shared/contract/losses.ts";
import { visible } from "#shared/lib/visible.ts";

import { call, NoAnswer, type Answer, type Method, type Target } from "./client.ts";
import type { Connection } from "./connection.ts";
import { askYesNo, isTypedByHand } from "./prompt.ts";
import { complain } from "./terminal.ts";

/** The commands that can destroy data or interrupt a workload. They get --dry-run and --yes, and call `reviewLosses` before their first write. */
export const RISKY_COMMANDS: readonly (readonly string[])[] = [
  ["drain"],
  ["remove"],
  ["leave"],
  ["cluster", "yield"],
  ...Object.entries({
    databases: ["scale", "switch", "upgrade", "change", "restore", "renew", "delete"],
    instances: ["stop", "restart", "move", "migrate", "remake", "replica", "export", "delete"],
    elastic: ["resize", "recover", "delete"],
    version: ["apply", "rollback"],
  }).flatMap(([group, names]) => names.map((name) => [group, name])),
];

interface Review {
  readonly method: Method;
  readonly path: string;
  readonly body?: unknown;
  readonly headers?: Readonly<Record<string, string>>;
  /** The command's --force, where that means "accept the loss". */
  readonly force?: true | undefined;
  /** What the user should also know before answering. */
  readonly notes?: readonly string[];
  /** Scripts get the losses as warnings, because the command's name suggests none. */
  readonly warns?: true;
}

/** Ends a command with --dry-run, successfully. */
export class DryRun extends Error {
  /** What is printed as JSON. */
  readonly value: Losses;

  constructor(value: Losses) {
    const force = value.losses.some((loss) => loss.needs_force) ? " The command needs --force." : "";
    super(`${linesOf(value) || "No data would be lost."}\nDry run: nothing was changed.${force}`);
    this.value = value;
  }
}

/**
 * Shows what a request would lose: with --dry-run, or as a question when the command is typed by hand. Resolves with whether the user has accepted
 * the loss, by --force or at the prompt. Rejects with DryRun, or with NoAnswer when the user declines.
 */
export async function reviewLosses(target: Target, options: Connection, review: Review): Promise<boolean> {
  const { method, path, body, headers = {}, force = false, notes = [], warns = false } = review;
  const asks = !force && !options.yes && !options.json && isTypedByHand();
  if (!options.dryRun && !asks && !warns) return force;
  const answer = await call(target, method, `${DRY_RUN_PATH}${path}`, body, { headers });
  const found = answer.status === 200 ? checked(Losses, answer.json) : null;
  // The request itself reports a refusal better, and works with an agent that knows no dry runs.
  if (found === null && !options.dryRun && (answer.status < 500 || !asks)) return force;
  if (found === null) throw new NoAnswer(refusalIn(answer, target));
  for (const note of notes) complain(`warning: ${note}`);
  if (options.dryRun) throw new DryRun(found);
  if (!asks) for (const { text } of found.losses) complain(`warning: ${text}`);
  if (!asks || found.losses.every(({ of }) => of === "uptime")) return force;
  if (await askYesNo(`${linesOf(found)}\nContinue?`)) return true;
  throw new NoAnswer("canceled; nothing was changed");
}

/** The path with `force=true` in its query, if the loss is accepted. */
export function forcedIf(isAccepted: boolean, path: string): string {
  return isAccepted ? `${path}${path.includes("?") ? "&" : "?"}force=true` : path;
}

function linesOf({ losses }: Losses): string {
  return losses.map(({ text }) => visible(text)).join("\n");
}

/** The message of a refusal in any dialect. */
function refusalIn({ status, json, text }: Answer, { url }: Target): string {
  if (status === 404 && text.includes(DRY_RUN_PATH)) return `--dry-run needs muster 0.4.0 or newer at ${url}`;
  const { error, message } = (json ?? {}) as {
    error?: { details?: string; message?: string };
    message?: string;
  };
  return error?.details ?? error?.message ?? message ?? `${url} answered ${status}`;
}
