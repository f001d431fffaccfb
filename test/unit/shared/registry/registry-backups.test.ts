import { expect, test } from "vitest";

import { chooseStoredBackup } from "#shared/cluster/bootstrap/choose-stored-backup.ts";
import type { RegistryBackup } from "#shared/model/registry-backups.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { expiredRegistryBackups } from "#shared/registry/queries/registry-backups.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";

const HOUR = 3_600_000;
const { state } = withHosts(1);

function backupAt(hour: number, more: Partial<RegistryBackup> = {}): RegistryBackup {
  const id = newBackupId(state, { at: hour * HOUR, host: "h", node: "registry" }, new Set());
  const owner = { clusterId: state.cluster?.id, clusterName: "my.cluster" };
  return { id, at: hour * HOUR, index: hour, incarnation: 1, ...owner, ...more } as RegistryBackup;
}

const expiredHours = (all: readonly RegistryBackup[], beforeHour: number, incarnation = 1): number[] =>
  expiredRegistryBackups(state, all, { incarnation, nowMs: beforeHour * HOUR, keepMs: 0 }).map(
    ({ at }) => at / HOUR,
  );

test("the store keeps the last five backups, and each day's last until it expires", () => {
  const all = [1, 2, 25, 26, 49, 50, 51, 52, 53, 54].map((hour) => backupAt(hour));
  expect(expiredHours(all, 24)).toEqual([49, 25, 2, 1]);
});

test("each incarnation keeps its newest backup; a later one and another cluster keep all", () => {
  const all = [1, 2, 3].flatMap((incarnation) =>
    [1, 2].map((n) => backupAt(10 * incarnation + n, { incarnation })),
  );
  const sameTag = [5, 6].map((hour) => backupAt(hour, { clusterId: "another" }));
  expect(expiredHours([...all, ...sameTag], 1000, 2)).toEqual([21, 11]);
});

test("a recovery takes the latest incarnation, unless an earlier one has outlived it", () => {
  const [original, recovered, later] = [backupAt(1), backupAt(2, { incarnation: 2 }), backupAt(3)];
  expect(chooseStoredBackup([original, recovered], {})).toBe(recovered);
  expect(chooseStoredBackup([original, recovered, later], {})).toContain(`--backup ID: ${later.id}`);
  expect(chooseStoredBackup([original, recovered, later], { id: later.id })).toBe(later);
});
