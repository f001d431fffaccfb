import { expect, test } from "vitest";

import {
  disksOfBackup,
  savedIndexesOf,
  unmatchedVolumeNotes,
  whyDisksDiffer,
} from "#shared/instances/saved-disks.ts";

const vmWith = (...names: readonly (string | null)[]) =>
  ({ kind: "vm", disks: names.map((name) => ({ uuid: "", name, size: 1 })) }) as const;
const containerWith = (volumes: Readonly<Record<string, number>>, rootSize?: number) => ({
  kind: "container" as const,
  disks: [
    ...(rootSize === undefined ? [] : [{ uuid: "", name: null, size: rootSize }]),
    ...Object.entries(volumes).map(([mount, size]) => ({ uuid: "", name: null, size, mount })),
  ],
});
const ofVm = disksOfBackup({
  id: "b",
  disks: [1, 1, 1],
  spec: { disks: ["1M", { name: "logs" }, { name: "data" }] },
});
const ofContainer = disksOfBackup({
  id: "c",
  kind: "container",
  disks: [10, 20],
  spec: { volumes: { "/var/log": "20M", "/data": "10M" } },
});

test("a backup is not restored onto named disks in another order", () => {
  expect(whyDisksDiffer(ofVm, vmWith(null, "data", "logs"))).toContain("has the disk data at index 2");
  expect(whyDisksDiffer(ofVm, vmWith("root", null, "data"))).toBeNull();
});

test("volumes are matched by their paths, also after one was added and one removed", () => {
  const changed = containerWith({ "/cache": 5, "/data": 30 });
  expect(whyDisksDiffer(ofContainer, changed)).toBeNull();
  expect(savedIndexesOf(ofContainer, changed)).toEqual([-1, 0]);
  expect(unmatchedVolumeNotes(ofContainer, changed)).toEqual([
    "backup c lacks the volume /cache, which starts empty",
    "backup c also has a volume /var/log, which is not restored",
  ]);
});

test.each([
  [vmWith(null, null), "backup c is of a container, not of a VM"],
  [containerWith({ "/data": 10, "/var/log": 19 }), "backup c needs at least 20 MiB for the volume /var/log"],
  [
    containerWith({ "/srv": 100 }),
    "backup c has the volumes /data, /var/log, and the instance has none of them",
  ],
  [containerWith({ "/data": 10 }, 100), "backup c has only volumes, but the instance has other disks too"],
])("a backup that does not fit is refused (%#)", (instance, reason) => {
  expect(whyDisksDiffer(ofContainer, instance)).toBe(reason);
});
