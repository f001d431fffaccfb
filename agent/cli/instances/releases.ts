import type { Command } from "commander";

import { callApi } from "#agent/cli/client/api-client.ts";
import {
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { formatTime, table } from "#agent/cli/output/format-table.ts";
import { describeReleaseChanges, releaseStatusWords } from "#shared/contract/release-words.ts";
import type { Release } from "#shared/contract/releases.ts";

/** Registers `muster scaling-groups releases`. */
export function releasesCommand(scalingGroups: Command): void {
  clientCommand(scalingGroups, "releases", "list a scaling group's releases, and how each one ended")
    .argument("<group>", "scaling group name or ID")
    .action(async (id: string, options: ConnectionOptions) => {
      const { releases } = await callApi(await targetOf(options), "GET /elastic-clusters/:id/releases", {
        id,
      });
      print(options, releases, () =>
        releases.length === 0
          ? "no history: Senlin's actions manage this group"
          : table(["RELEASE", "STARTED", "BY", "STATUS", "IMAGE", "CHANGES"], releases.flatMap(rowsOf)),
      );
    });
}

/** The first change shares the release's row. Each further change or remark gets its own. */
function rowsOf(release: Release): string[][] {
  const { number, at_ms: atMs, by, image, failure, not_restorable: obstacle } = release;
  const [first = "", ...others] = [
    ...describeReleaseChanges(release),
    ...(failure === null ? [] : [`failed: ${failure}`]),
    ...(obstacle === null ? [] : [`cannot be restored: it ${obstacle}`]),
  ];
  return [
    [String(number), formatTime(atMs), by ?? "-", releaseStatusWords(release), image ?? "-", first],
    ...others.map((text) => ["", "", "", "", "", text]),
  ];
}
