import type { Command } from "commander";

import { callApi, CliError } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import { clientCommand, fetchAndPrint, print, targetOf } from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { bytes, formatTime, table } from "#agent/cli/output/format-table.ts";
import { nativeRequest, type ResponseOf } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

export function leftoverCommands(backup: Command): void {
  clientCommand(
    backup,
    "leftovers",
    "list what never expires: former replicas, exports, and the backups of deleted databases and instances",
  ).action(fetchAndPrint((target) => callApi(target, "GET /leftovers"), leftoversTable));

  clientCommand(backup, "delete-leftovers", "permanently delete leftovers")
    .argument("<id...>", "IDs from `muster backup leftovers`")
    .option("--force", "confirm the operation without a prompt")
    .action(async (ids: string[], options: ForceOptions) => {
      const target = await targetOf(options);
      const request = nativeRequest("POST /leftovers/delete", { body: { ids } });
      const force = options.force ?? options.yes;
      if (!(await reviewLosses(target, options, { ...request, force, warns: true, promptsInDoubt: true }))) {
        const { leftovers } = await callApi(target, "GET /leftovers");
        const unknown = ids.find((id) => !leftovers.some((one) => one.id === id));
        const reason =
          unknown === undefined
            ? "use --force to confirm"
            : `${unknown} is not in \`muster backup leftovers\``;
        throw new CliError(`nothing was deleted; ${reason}`);
      }
      const job = await runJob(target, request);
      print(options, job, () => ids.map((id) => escapeControls(`deleted ${id}`)).join("\n"));
    });
}

function leftoversTable({ leftovers, not_reached: unreached }: ResponseOf<"GET /leftovers">): string {
  const rows = leftovers.map(({ id, of, at_ms: atMs, bytes: size, backups }) => [
    id,
    of,
    formatTime(atMs),
    bytes(size),
    backups === 0 ? "-" : String(backups),
  ]);
  return [
    rows.length === 0 ? "no leftovers" : table(["ID", "OF", "TIME", "SIZE", "BACKUPS"], rows),
    ...unreached.map((host) => escapeControls(`warning: ${host} did not list its leftovers`)),
  ].join("\n");
}
