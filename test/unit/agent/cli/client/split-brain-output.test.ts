import { expect, test } from "vitest";

import { yieldResultTable } from "#agent/cli/client/cluster-admin-client.ts";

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
    "4 log entries existed only on these hosts. Records affected: zones/hall 3, users/eve and 2 more",
    "cluster my.cluster continues as incarnation 2 on the other side of the split; to rejoin, run `muster join` on each host above, with that host's previous uid as --uid",
    "Unreachable hosts: three; run this command on each of them when it is back",
  ]);
});
