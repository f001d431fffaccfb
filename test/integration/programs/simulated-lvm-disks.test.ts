import { readFile, realpath, rm } from "node:fs/promises";

import { describe } from "vitest";

import { simulatedGroup, volumesIn } from "#test/support/instances/lvm-volumes.ts";
import { diskSuite, writeAt } from "#test/support/suites/disks.ts";

describe("volumes of a simulated LVM", () => {
  diskSuite({
    diskTemplate: "plain",
    volumes: async (directory) => volumesIn(await simulatedGroup(directory)),
    read: (path) => readFile(path),
    write: writeAt,
    lose: async (path) => rm(await realpath(path)),
  });
});
