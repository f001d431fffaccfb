import { join } from "node:path";

import type { Command } from "commander";
import { describe, expect, test } from "vitest";

import { musterCommand } from "#agent/cli/root-command.ts";
import { addAllCommands, CliRunner } from "#test/support/clients/cli-runner.ts";
import { RunningDatabases, SETS } from "#test/support/running-databases.ts";

// A command whose help says that it takes a database's name does the same with the name as with the UUID.

/** Each command's arguments, where `@` is the database. */
const COMMANDS: Readonly<Record<string, string>> = {
  logs: "@",
  "replicasets add": "@ shop-2",
  "replicasets durability": "@ safe",
  "replicasets name": "@ other",
  "replicasets delete": "@",
  "replicasets cfg": "@ timeout=9",
  "databases backup": "@",
  "databases export": "@ FILE",
  "databases psql": "@",
  "databases restore": "@",
  "databases cutover": "@",
  "databases show": "@",
  "databases scale": "@ 2",
  "databases switchover": "@",
  "databases upgrade": "@",
  "databases change": "@ timeout=9",
  "databases delete": "@ --force",
  "databases logins list": "@",
  "databases logins add": "@ reader --role read-only",
  "databases logins rotate": "@",
  "databases logins remove": "@ reader",
  "sharding drain": "@",
  "topology rollback": "1 --database @",
  "topology clean": "--database @",
};

const { id } = SETS.shop;
const NODES = ["shop-1", "shop-2", "shop-3"].map((uuid, i) => ({ uuid, master: i === 0 }));
const NOT_FOUND =
  /process\.exit|several database nodes|neither a replica set|names both|(?:database|node|named) (?:shop|store) does not exist/;

/** What happens to `shop` first, and the name that it then runs under. */
const SITUATIONS: Readonly<Record<string, (running: RunningDatabases) => Promise<string>>> = {
  "whose replicas all have its name": async () => "shop",
  "that was renamed, while another's replicas have the new name": async (running) => {
    await running.stageSet("former", { ...SETS.cache, id: "former", fields: { copies: 1 } }, "store");
    await running.submit(
      { type: "replicaset.update", uuid: id, nodes: NODES, name: "store" },
      { type: "config.apply" },
    );
    return "store";
  },
  "whose renaming is staged": async (running) => {
    await running.submit({ type: "replicaset.update", uuid: id, nodes: NODES, name: "store" });
    return "shop";
  },
};

/** Runs a command, and returns what it printed or threw, and what it changed. The fake hosts fail every database task. */
async function outcomeOf(situation: string, command: string, by: "name" | "uuid") {
  await using running = await RunningDatabases.start();
  const name = (await SITUATIONS[situation]?.(running)) ?? "";
  await using muster = await CliRunner.start(running.cluster.api, addAllCommands);
  const line = `${command} ${COMMANDS[command]}`.replace("@", by === "name" ? name : id);
  const argv = line.replace("FILE", join(muster.directory, "dump.rdb")).split(" ");
  const printed = await muster.run(...argv).catch((error: Error) => error.message);
  const { jobs, replicaSets, nodes } = running.state;
  const submitted = [...jobs.values()].map(({ ops, locks }) => [ops[0]?.name, locks]);
  return {
    printed: printed.replaceAll(id, name),
    submitted,
    replicaSets: [...replicaSets],
    nodes: [...nodes],
  };
}

test("the table has every command whose help offers a database's name", () => {
  const offers =
    /^(?:database name(?: or|, or)|replica set name|name of a database|also change this database)/;
  const walk = (command: Command, path: readonly string[]): string[] => [
    ...([...command.registeredArguments, ...command.options].some(({ description }) =>
      offers.test(description),
    )
      ? [path.join(" ")]
      : []),
    ...command.commands.flatMap((child) => walk(child, [...path, child.name()])),
  ];
  expect(Object.keys(COMMANDS).toSorted()).toEqual(walk(musterCommand(), []).toSorted());
});

describe.each(Object.keys(SITUATIONS))("a database %s", (situation) => {
  test.each(Object.keys(COMMANDS))("is found by `muster %s`", async (command) => {
    const byName = await outcomeOf(situation, command, "name");
    expect(byName.printed).not.toMatch(NOT_FOUND);
    expect(byName).toEqual(await outcomeOf(situation, command, "uuid"));
  });
});
