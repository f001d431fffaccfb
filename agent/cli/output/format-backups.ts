import type { BackupList, OverdueBackupSet } from "#shared/contract/databases.ts";
import { backupNote, type ListedBackup } from "#shared/lib/backup-choice.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";

import { formatTime, table } from "./format-table.ts";

export function formatOverdueBackup(set: OverdueBackupSet): string {
  const { replicaset, name, nodes, newest_ms: newest, error } = set;
  const [node = replicaset] = name === undefined ? nodes : [name];
  const last = newest === null ? "has no backup" : `was last backed up at ${formatTime(newest)}`;
  const reason = error === null ? "" : `: ${error}`;
  return escapeControls(
    `database ${name ?? (nodes.join("/") || replicaset)} ${last}${reason}; run \`muster databases backup ${node}\` to retry`,
  );
}

export function unreachableHostWarnings({ not_reached: hosts }: Pick<BackupList, "not_reached">): string[] {
  return hosts.length === 0
    ? []
    : [
        `no listing from ${formatNameList(hosts)}, so backups may be missing here; \`muster status\` shows why`,
      ];
}

/** Formats a row per backup. The column NOTE appears only if a backup cannot be relied on. */
export function tableWithNotes(
  head: readonly string[],
  rows: readonly (readonly string[])[],
  backups: readonly ListedBackup[],
): string {
  const notes = backups.map(backupNote);
  if (notes.every((note) => note === "")) return table(head, rows);
  return table(
    [...head, "NOTE"],
    rows.map((row, i) => [...row, notes[i] || "-"]),
  );
}
