import { expect, test } from "vitest";

import { yieldResultTable } from "#agent/cli/cluster-admin-client.ts";

test("prints the backups and lost changes of the side that yielded after a split", () => {
  const only_here = { entries: 4, records: ["zones/hall 3", "users/eve"], more: 2 };
  const hosts = [
    { host: "one", backup: "/persist/backups/a", only_here: { ...only_here, entries: 3 } },
    { host: "two", backup: "/persist/backups/b", only_here },
  ];
  const output = yieldResultTable({ cluster: "my.cluster", incarnation: 2, hosts, not_reached: ["three"] });
  expect(output.split("\n")).toEqual([
    expect.stringMatching(/^HOST +BACKUP$/),
    expect.stringMatching(/^one +\/persist\/backups\/a$/),
    expect.stringMatching(/^two +\/persist\/backups\/b$/),
    "Only they had 4 log entries, which changed: zones/hall 3, users/eve and 2 more",
    "my.cluster lives on as incarnation 2; let these hosts join it again, each with its uid",
    "Not reached: three; run this command there when they are back",
  ]);
});
