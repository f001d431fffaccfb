import { expect, test } from "vitest";

import { isAbandonedBackup, isOwnBackup, newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";

const { state } = withHosts(1);
const other = { ...state, cluster: state.cluster && { ...state.cluster, id: "0f3c9a11-52d7" } };
const origin = { at: (state.cluster?.createdAt ?? 0) + 1000, host: "tnt1.public.i", node: "shop.production" };
const id = newBackupId(state, origin, new Set());
const foreign = newBackupId(other, origin, new Set());
const untagged = id.replace(/\.\w+$/, "");

test.each([
  ["its own", { id }, true],
  ["its second within one second", { id: newBackupId(state, origin, new Set([id])) }, true],
  ["another cluster's with the same names", { id: foreign }, false],
  ["created by a member with 0.3", { id: untagged }, true],
  ["created by another host with 0.3", { id: untagged, host: "other" }, false],
  ["older than the cluster", { id: "old", at: origin.at - 2000 }, false],
])("a cluster recognizes a backup: %s", (_, backup, isOwn) => {
  expect(isOwnBackup(state, { ...origin, ...backup })).toBe(isOwn);
});

test("only the cluster's own unfinished backups are abandoned, after a day", () => {
  const after = (hours: number) =>
    [id, foreign, untagged, "postgres", ""].filter((one) =>
      isAbandonedBackup(state, one, origin.at + hours * 3_600_000),
    );
  expect([after(23), after(25)]).toEqual([[], [id]]);
});
