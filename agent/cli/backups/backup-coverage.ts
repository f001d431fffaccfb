import type { Command } from "commander";

import { callApi } from "#agent/cli/client/api-client.ts";
import { clientCommand, fetchAndPrint } from "#agent/cli/command/connection-options.ts";
import { unreachableHostWarnings } from "#agent/cli/output/format-backups.ts";
import { table } from "#agent/cli/output/format-table.ts";
import type { BackupCoverage, CoveredData } from "#shared/contract/backup-coverage.ts";
import { placeText, rowsOf, type CoverageRow } from "#shared/contract/coverage-rows.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatDuration } from "#shared/lib/human-readable-format.ts";
import { formatTimeSpan } from "#shared/lib/time.ts";

export function coverageCommand(backup: Command): void {
  clientCommand(backup, "list", "list every database, volume and disk with its newest backup").action(
    fetchAndPrint((target) => callApi(target, "GET /backup-coverage"), formatCoverage),
  );
}

function formatCoverage(coverage: BackupCoverage): string {
  const { data } = coverage;
  if (data.length === 0) return "no databases, volumes or disks";
  const isRestorable = data.some(({ state, newest }) => state === "lost" && newest !== null);
  return [
    coverageTable(data, coverage),
    ...data.flatMap(({ name, spans = [] }) =>
      spans.map((one) =>
        escapeControls(`${name} can be restored to any moment ${formatTimeSpan(one.from_ms, one.until_ms)}`),
      ),
    ),
    ...[...unreachableHostWarnings(coverage), ...data.flatMap(({ warnings }) => warnings)].map(
      escapeControls,
    ),
    ...(isRestorable ? ["run `muster backup restore-lost` to restore the lost data"] : []),
  ].join("\n");
}

export function coverageTable(
  data: readonly CoveredData[],
  { not_reached: unreached }: Pick<BackupCoverage, "not_reached">,
): string {
  const ageOf = ({ owner, newest }: CoverageRow): string => {
    if (newest !== null) return formatDuration(newest.age_ms);
    if (!owner.needs_backup) return "needs none";
    return unreached.length === 0 ? "none" : "none found";
  };
  return table(
    ["KIND", "NAME", "STATE", "EVERY", "AGE", "PLACE", "BACKUP"],
    rowsOf(data).map((row) => {
      const { kind, name, owner, newest } = row;
      return [
        kind,
        name,
        owner.restore_job === null ? owner.state : "restoring",
        owner.interval_h === null ? "-" : `${owner.interval_h} h`,
        ageOf(row),
        newest === null ? "-" : placeText(newest),
        newest?.id ?? "-",
      ];
    }),
  );
}
