import { afterEach, beforeEach, expect, test } from "vitest";

import { groupCommands } from "#agent/cli/hosts/host-groups.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { FakeApi } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;
let cli: CliRunner;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  await api.addMember();
  cli = await CliRunner.start(api, groupCommands);
});
afterEach(async () => {
  await cli[Symbol.asyncDispose]();
  await api[Symbol.asyncDispose]();
});

const groups = (...argv: readonly string[]): Promise<string> => cli.run("groups", ...argv);

test("muster groups creates, populates, changes and deletes a group", async () => {
  expect(await groups()).toContain("no host groups");
  expect(await groups("create", "hall", "--tag", "ssd,new", "--tag", "old")).toBe("created host group hall");
  await groups("add", "hall", "host-2", "host-1.example");
  await groups("change", "hall", "--name", "cellar", "--alloc-policy", "unallocable");
  expect((await groups("list")).split("\n").map((row) => row.split(/ {2,}/))).toEqual([
    ["GROUP", "HOSTS", "TAGS", "PLACEMENT"],
    ["cellar", "host-1.example, host-2", "new, old, ssd", "unallocable"],
  ]);
  await expect(groups("delete", "cellar")).rejects.toThrow("cellar still contains host-");
  await groups("remove", "host-2", "host-1.example");
  expect(await groups("delete", "cellar")).toBe("deleted host group cellar");
});
