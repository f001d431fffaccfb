import { expect, test } from "vitest";

import { whyDisksDiffer } from "#shared/instances/backup-plans.ts";

const disksOf = (...names: readonly (string | null)[]) => ({
  disks: names.map((name) => ({ uuid: "", name, size: 1 })),
});
const backup = { id: "b", disks: [1, 1, 1], spec: { disks: ["1M", { name: "logs" }, { name: "data" }] } };

test("a backup is not restored onto named disks in another order", () => {
  expect(whyDisksDiffer(backup, disksOf(null, "data", "logs"))).toContain("has the disk data at index 2");
  expect(whyDisksDiffer(backup, disksOf("root", null, "data"))).toBeNull();
});
