import { CliError, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "./confirm-data-loss.ts";
import { print, targetOf, type ConnectionOptions } from "./connection-options.ts";
import { runJob } from "./jobs.ts";
import { unreachableHostWarnings } from "#agent/cli/output/format-backups.ts";
import { formatTime } from "#agent/cli/output/format-table.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { backupFromListing, type ListedBackup } from "#shared/lib/backup-choice.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

// What the commands for the backups of instances and of named volumes share.

export async function runSnapshot(
  name: string,
  request: Parameters<typeof runJob>[1],
  options: ConnectionOptions,
): Promise<void> {
  const job = await runJob(await targetOf(options), request);
  const [{ id = "", notes = [] } = {}] = (job.operations[0]?.result ?? []) as readonly {
    readonly id?: string;
    readonly notes?: readonly string[];
  }[];
  print(options, job, () => [`saved ${name} as ${id}`, ...notes].map(escapeControls).join("\n"));
}

/** Finds the backup with an ID, or else the subject's newest, and prints the doubts about it. `from` describes it. */
export function requireBackup<B extends ListedBackup & { readonly at_ms: number }>(
  listed: { readonly backups: readonly B[]; readonly not_reached: string[] },
  { name, id }: { readonly name: string; readonly id: string | undefined },
  isOfSubject: (backup: B) => boolean,
) {
  const { backup, warnings } = backupFromListing(listed.backups, id, isOfSubject);
  const notes = unreachableHostWarnings(listed);
  const lack = id === undefined ? `${name} has no backup` : `backup ${id} was not found`;
  if (backup === undefined) throw new CliError([lack, ...warnings, ...notes].join("; "));
  for (const warning of warnings) printError(`warning: ${warning}`);
  return { backup, notes, from: `backup ${backup.id} (taken ${formatTime(backup.at_ms)})` };
}

/** Rejects unless the user agrees to a restore. `effect` says what it would do. */
export async function confirmRestore(
  target: Target,
  options: ForceOptions,
  request: Parameters<typeof reviewLosses>[2],
  effect: string,
): Promise<void> {
  const force = options.force ?? options.yes;
  if (!(await reviewLosses(target, options, { ...request, force, promptsInDoubt: true })))
    throw new CliError([...(request.notes ?? []), `this would ${effect}; use --force to confirm`].join("; "));
}
