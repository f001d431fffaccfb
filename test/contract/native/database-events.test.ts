import { expect, test } from "vitest";

import { eventAndLogCommands } from "#agent/cli/status/events-and-logs.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { RunningDatabases, SETS } from "#test/support/running-databases.ts";

const change = (name: keyof typeof SETS): Command => ({
  type: "database.change",
  uuid: SETS[name].id,
  options: { timeout: 9 },
});

test.each<[string, Command, RegExp]>([
  ["a change of a managed database", change("shop"), /^changed +databases +shop$/],
  [
    "its deletion",
    { type: "database.change", uuid: SETS.cache.id, replicas: [] },
    /^deleted +databases +cache$/,
  ],
  ["a change of a replica set assembled by hand", change("legacy"), /nodes +legacy[^]*topology/],
  ["a staged change", { type: "replicaset.delete", uuid: SETS.shop.id }, /^deleted +replica sets/],
])("`muster events` lists %s", async (_what, command, lines) => {
  await using running = await RunningDatabases.start();
  await using cli = await CliRunner.start(running.cluster.api, eventAndLogCommands);
  await running.submit({ type: "zone.create", name: "before" }, command);
  const output = await cli.run("events");
  expect(
    output
      .split(/zones +before\n/)[1]
      ?.replaceAll(/^\S+ +/gm, "")
      .replaceAll(/\n.* audit .*/g, ""),
  ).toMatch(lines);
});
