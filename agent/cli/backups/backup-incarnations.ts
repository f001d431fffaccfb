import type { Command } from "commander";

import { CliError, sendRequest } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import { clientCommand, fetchAndPrint, print, targetOf } from "#agent/cli/command/connection-options.ts";
import { waitForJobSuccess } from "#agent/cli/command/jobs.ts";
import { bytes, formatTime, table } from "#agent/cli/output/format-table.ts";
import type { StoredIncarnationList } from "#shared/contract/backup-incarnations.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

/** Both requests read every manifest in the store. */
const LISTING = { timeoutMs: 150_000 };

export function incarnationCommands(backup: Command): void {
  clientCommand(
    backup,
    "incarnations",
    "list what this cluster, its ancestors and drills have in the backup store",
  ).action(
    fetchAndPrint(
      (target) => sendRequest(target, nativeRequest("GET /backup-incarnations"), LISTING),
      incarnationsTable,
    ),
  );

  clientCommand(
    backup,
    "delete-incarnation",
    "delete a drill's or an ancestor's backups, except those still needed",
  )
    .argument("<tag>", "tag from `muster backup incarnations`")
    .option("--force", "confirm the operation without a prompt")
    .action(async (tag: string, options: ForceOptions) => {
      const target = await targetOf(options);
      const request = nativeRequest("DELETE /backup-incarnations/:tag", { tag });
      const force = options.force ?? options.yes;
      if (!(await reviewLosses(target, options, { ...request, force, promptsInDoubt: true, warns: true })))
        throw new CliError(`this would delete the backups of ${tag}; use --force to confirm`);
      const job = await waitForJobSuccess(target, (await sendRequest(target, request, LISTING)).job);
      const [{ deleted = 0, kept = 0 } = {}] = (job.operations[0]?.result ?? []) as readonly Record<
        string,
        number
      >[];
      const rest = kept === 0 ? "" : `; kept ${kept} that this cluster needs`;
      print(options, job, () => `deleted ${deleted} ${deleted === 1 ? "backup" : "backups"}${rest}`);
    });
}

function incarnationsTable({ location, incarnations }: StoredIncarnationList): string {
  if (incarnations.length === 0) return escapeControls(`${location} has no backups of this cluster`);
  return table(
    ["TAG", "RELATION", "INCARNATION", "BACKUPS", "SIZE", "NEWEST", "REMOVABLE"],
    incarnations.map((one) => [
      one.tag,
      one.relation,
      String(one.incarnation ?? "-"),
      String(one.backups),
      bytes(one.bytes),
      formatTime(one.newest_at_ms),
      String(one.removable),
    ]),
  );
}
