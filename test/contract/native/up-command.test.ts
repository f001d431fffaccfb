import { expect, test } from "vitest";

import { upCommand } from "#agent/cli/setup/cluster-up.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { FakeApi } from "#test/support/fakes/fake-api.ts";

test("muster up on a member prints the join command and rejects another cluster name", async () => {
  await using api = new FakeApi();
  await api.createCluster();
  const name = api.registry.state.cluster?.name ?? "";
  await using line = await CliRunner.start(api, upCommand);
  for (const named of [[], [name], [name.toUpperCase()]]) {
    expect(await line.run("up", ...named, "--hosts", "2")).toContain("\nsudo muster join muster1.");
  }
  await expect(line.run("up", "another.cluster")).rejects.toThrow(`is already in cluster ${name}`);
  expect(api.registry.state.tokens.size).toBe(3);
});
