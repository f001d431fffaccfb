import { expect, test } from "vitest";

import { eventAndLogCommands } from "#agent/cli/status/events-and-logs.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { RunningDatabases, SETS } from "#test/support/running-databases.ts";

const change = (name: keyof typeof SETS): Command => ({
  type: "database.change",
  uuid: SETS[name].id,
  options: { timeout: 9 },
});

async function eventsOf(commandsOf: (running: RunningDatabases) => Command[]): Promise<string | undefined> {
  await using running = await RunningDatabases.start();
  await using cli = await CliRunner.start(running.cluster.api, eventAndLogCommands);
  await running.submit({ type: "secret.set", name: "before", ciphertext: "x" }, ...commandsOf(running));
  return (await cli.run("events")).split(/secret before .*\n/)[1]?.replaceAll(/^\S+ +/gm, "");
}

test.each<[string, Command, RegExp]>([
  ["a change of a managed database", change("shop"), /^database shop: changed settings$/],
  [
    "its deletion",
    { type: "database.change", uuid: SETS.cache.id, replicas: [] },
    /^database cache was deleted$/,
  ],
  [
    "a change of a replica set assembled by hand",
    change("legacy"),
    /^version \d+ of the topology was applied\ndatabase legacy: /,
  ],
  [
    "a staged change",
    { type: "replicaset.delete", uuid: SETS.shop.id },
    /^a change of the topology was staged$/,
  ],
])("`muster events` lists %s", async (_what, command, lines) => {
  expect(await eventsOf(() => [command])).toMatch(lines);
});

test("a failover names both hosts and the reasons", async () => {
  await using running = await RunningDatabases.start();
  await using cli = await CliRunner.start(running.cluster.api, eventAndLogCommands);
  const replicaset = SETS.shop.id;
  const [first, second] = databaseOf(running.state, replicaset)?.replicas ?? [];
  const term = () => running.state.masters.get(replicaset)?.term ?? 0;
  const grant = (node = "", reason: string) =>
    running.submit({
      type: "master.grant",
      replicaset,
      term: term(),
      node,
      position: null,
      version: 1,
      reason,
    });
  if (!running.state.masters.get(replicaset)?.node) await grant(first?.uuid, "it is the first");
  await running.submit({
    type: "master.release",
    replicaset,
    term: term(),
    next: null,
    version: 1,
    reason: "its host is down",
  });
  await grant(second?.uuid, "it has the newest data");
  expect((await cli.run("events", "-n", "2")).replaceAll(/^\S+ +/gm, "").split("\n")).toEqual([
    `database shop: ${first?.hostname} is no longer the primary: its host is down`,
    `database shop: ${second?.hostname} is now the primary: it has the newest data`,
  ]);
});
