import { afterEach, beforeEach, expect, test } from "vitest";

import { issuesOf } from "#shared/issues/evaluate-rules.ts";
import type { OutdatedSecrets } from "#shared/model/instance-reports.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

// Tests how the issues and a manifest's notes name the instances that hosts report as outdated.

const app = { image: "dummy+one" };
const web = { image: "dummy+one", size: 3, update: { min_healthy_s: 0 } };
const KEY: OutdatedSecrets = { secrets: ["key"], databases: [] };
const NOTES = {
  app: "Instance app runs with an outdated value of secret key; run `muster instances restart app`.",
  web: "Instances web-1, web-3 of scaling group web run with outdated values of secrets key, token and an outdated password of database shop; run `muster scaling-groups restart web`.",
};

let cluster: ManifestCluster;

function report(name: string, outdated: OutdatedSecrets): void {
  const { uuid, host } = instanceNamed(cluster.state, name) ?? expect.unreachable();
  const { membership } = cluster.api;
  const last = membership.view(host ?? "").report;
  if (last?.instances === undefined) throw new Error("the host has reported nothing");
  const instances = last.instances.instances.map((one) => (one.uuid === uuid ? { ...one, outdated } : one));
  membership.receive({ ...last, instances: { ...last.instances, instances } });
}

function issues() {
  const { registry, membership, clock } = cluster.api;
  const view = { registry: registry.state, membership, consensus: registry.status() };
  return issuesOf({ ...view, self: "", now: clock.now(), uptimeMs: 0, split: null }).filter(
    ({ kind }) => kind === "instance_secret_outdated",
  );
}

beforeEach(async () => {
  cluster = await ManifestCluster.start();
  await cluster.apply({ instances: { app }, scaling_groups: { web } });
  for (const name of ["app", "web-1"]) report(name, KEY);
  report("web-3", { secrets: ["token", "key"], databases: ["shop"] });
});
afterEach(() => cluster[Symbol.asyncDispose]());

test("a reconciled group has one warning, and any other instance has its own", () => {
  expect(issues()).toMatchObject([
    { severity: "warning", subject: "app", action: { label: "Restart" } },
    { severity: "warning", subject: "web", action: { label: "Restart in batches" } },
  ]);
  for (const [id, { desiredState: _, ...scripted }] of cluster.state.scalingGroups)
    cluster.state.scalingGroups.set(id, scripted);
  expect(issues().map(({ command }) => command)).toEqual(
    ["app", "web-1", "web-3"].map((name) => `muster instances restart ${name}`),
  );
});

test("the report of an instance's former host counts for nothing", () => {
  const instance = instanceNamed(cluster.state, "app") ?? expect.unreachable();
  cluster.state.instances.set(instance.uuid, { ...instance, host: null });
  expect(issues()).toMatchObject([{ subject: "web" }]);
});

test("an unchanged manifest has the notes, and starts no job", async () => {
  const manifest = { instances: { app }, scaling_groups: { web } };
  expect((await cluster.send("POST", "manifest/apply", { manifest })).json()).toMatchObject({
    changes: [],
    job: null,
    notes: [NOTES.app, NOTES.web],
  });
});

test.each<[string, object, readonly (keyof typeof NOTES)[]]>([
  ["tags the instance", { instances: { app: { ...app, tags: ["a"] } } }, ["app", "web"]],
  ["restarts the instance", { instances: { app: { ...app, env: { OSP_A: "b" } } } }, ["web"]],
  ["stops the instance", { instances: { app: { ...app, state: "down" } } }, ["web"]],
  ["deletes the instance", { instances: {} }, ["web"]],
  ["enlarges the group", { scaling_groups: { web: { ...web, size: 4 } } }, ["app", "web"]],
  ["rolls the group", { scaling_groups: { web: { ...web, env: { OSP_A: "b" } } } }, ["app"]],
  ["empties the group", { scaling_groups: { web: { ...web, size: 0 } } }, ["app"]],
  ["deletes the group", { scaling_groups: {} }, ["app"]],
])("a manifest that %s names only what keeps running", async (_, manifest, expected) => {
  const response = await cluster.send("POST", "manifest/diff", { manifest, prune: true });
  expect(response.json().notes, response.body).toEqual(expected.map((name) => NOTES[name]));
});

test("a manifest that updates a group of Senlin's actions does not name its instances", async () => {
  for (const [id, { desiredState: _, ...scripted }] of cluster.state.scalingGroups)
    cluster.state.scalingGroups.set(id, scripted);
  const manifest = { scaling_groups: { web: { image: web.image, env: { OSP_A: "b" } } } };
  const response = await cluster.send("POST", "manifest/diff", { manifest });
  expect(response.json().notes, response.body).toEqual([NOTES.app]);
});
