import { afterEach, beforeEach, expect, test } from "vitest";

import { eventAndLogCommands } from "#agent/cli/status/events-and-logs.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

let cluster: ManifestCluster;
let cli: CliRunner;
beforeEach(async () => {
  cluster = await ManifestCluster.start();
  cli = await CliRunner.start(cluster.api, eventAndLogCommands);
});
afterEach(async () => {
  await cli[Symbol.asyncDispose]();
  await cluster[Symbol.asyncDispose]();
});

const events = async () =>
  (await cli.run("events", "-n", "1000"))
    .replaceAll(/^\S+ {2}/gm, "")
    .split("\n")
    .filter(Boolean);
const submit = (command: Command) => cluster.api.registry.submit(command, { by: "ann" });
const web = (release: string) => ({ scaling_groups: { web: { image: "dummy+one", params: { release } } } });

async function eventsOf(action: () => Promise<unknown>): Promise<string[]> {
  const { length } = await events();
  await action();
  return (await events()).slice(length).map((line) => line.replaceAll(/node\d\.gnt\.test/g, "HOST"));
}

test("a release is a few sentences, and none is about storage", async () => {
  await cluster.apply(web("one"));
  expect(await eventsOf(() => cluster.apply(web("two")))).toEqual([
    "job 2 was started by admin: Change scaling group web",
    "web: release 2 is rolling out, started by admin",
    "web: instance web-1 is replaced by web-2",
    "web: instance web-2 is ready on HOST",
    "web: release 2 is live",
    "job 2 succeeded: Change scaling group web",
  ]);
});

test("JSON keeps one object for each record, and adds the sentence", async () => {
  await cluster.apply(web("one"));
  const all = (await cli.run("events", "-n", "1000", "--json")).split("\n").map((line) => JSON.parse(line));
  const fields = { index: expect.any(Number), at_ms: expect.any(Number), op: "set", id: expect.any(String) };
  expect(all).toContainEqual({ ...fields, topic: "profiles", name: "web", text: null });
  expect(all).toContainEqual({ ...fields, topic: "releases", name: null, text: "web: release 1 is live" });
});

test("--lines counts sentences", async () => {
  await cluster.apply(web("one"));
  expect(await cli.run("events", "-n", "2")).toMatch(
    /^\S+ {2}web: release 1 is live\n\S+ {2}job 1 succeeded: .*$/,
  );
});

test("a standalone instance is named after its deletion, and no value of a variable is shown", async () => {
  const lines = await eventsOf(async () => {
    await cluster.apply({ instances: { db: { image: "dummy+one" } } });
    await cluster.apply({
      instances: { db: { image: "dummy+one", params: { word: "sesame" }, state: "down" } },
    });
    await cluster.apply({ instances: {} }, { prune: true, force: true });
  });
  expect(lines.filter((line) => !line.startsWith("job "))).toEqual([
    "instance db was created on HOST",
    "instance db was stopped",
    "instance db: changed params",
    "instance db was deleted",
  ]);
});

test("hosts, users, secrets, images and settings have their sentences", async () => {
  const [, peer = ""] = cluster.state.members.keys();
  const lines = await eventsOf(async () => {
    await submit({ type: "member.set_failed", peer, failed: true });
    await cluster.send("POST", "users", { name: "bob", password: "sesame-1", role: "viewer" });
    await cluster.send("PATCH", "users/bob", { role: "operator" });
    await submit({ type: "secret.set", name: "key", ciphertext: "sesame" });
    await submit({
      type: "image.add",
      name: "app",
      version: 1,
      definition: { kind: "process", command: ["/a"] },
    });
    await submit({ type: "image.remove", ids: ["app+1"] });
    await submit({
      type: "settings.change",
      changes: [{ scope: "cluster", key: "log_level", value: "debug" }],
    });
  });
  expect(lines).toEqual([
    "host HOST has failed",
    "user bob was created with the role viewer",
    "user bob now has the role operator",
    "secret key was set by ann",
    "image app+1 was added by ann",
    "image app+1 was removed",
    "setting log_level was set by ann",
  ]);
});
