import { expect, test } from "vitest";

import { clusterWith, plan, withListener } from "#test/support/instances/planned-clusters.ts";

const group = (name: string, spec: object) => ({ scaling_groups: { [name]: { image: "box", ...spec } } });
const instance = (name: string, spec: object) => ({ instances: { [name]: { image: "box", ...spec } } });

test.each<[string, object, unknown[], string]>([
  ["a group's", group("git", { publish: ["2222:22"], size: 0 }), [2222], "port 2222/tcp is published by git"],
  [
    "an instance's",
    instance("dns", { publish: ["53/udp"] }),
    ["53:5353/UDP"],
    "port 53/udp is published by dns",
  ],
  ["a load balancer's", group("web", { port: 8080 }), ["8080:80"], "port 8080 is already the port of web"],
  ["a fixed one", instance("old", { params: { port: "81" } }), [81], "port 81 is already the port of old"],
  ["one that muster chooses", {}, [15_000], "muster chooses the ports from 15000 to 19999 itself"],
  ["the mesh's", {}, [9444], "port 9444 is muster's own"],
  ["the tunnel's", {}, ["9445/udp"], "port 9445/udp is muster's own"],
  ["one named twice", {}, ["80:81", "127.0.0.1:80:82"], "names the port 80/tcp twice"],
  ["one out of range", {}, ["70000:80"], "ports must be from 1 to 65535"],
  ["at another address", {}, ["10.0.0.1:80:80"], "127.0.0.1:8080:80"],
])("a published port cannot be %s", (_what, existing, publish, message) => {
  const view = withListener(clusterWith(existing), { port: 9444, setting: "mesh_listen" });
  for (const manifest of [group("new", { publish }), instance("new", { publish })])
    expect(() => plan(view, manifest)).toThrow(message);
});

test("a published port cannot become another workload's or a database's, also in the same manifest", () => {
  const git = instance("git", { publish: ["2222:22"] });
  const others = [
    group("web", { publish: [2222] }),
    group("web", { port: 2222 }),
    group("web", { params: { port: "2222" } }),
    { databases: { cache: { engine: "redis", port: 2222 } } },
  ];
  for (const other of others) expect(() => plan(clusterWith(git), other)).toThrow(/port 2222/);
  for (const other of others.slice(0, 3))
    expect(() => clusterWith({ ...git, ...other })).toThrow(/port 2222/);
});

test("TCP and UDP have separate ports, and a workload keeps its own through a change", () => {
  const view = clusterWith(group("dns", { publish: ["53/udp"] }));
  expect(plan(view, instance("other", { publish: [53] })).changes).toHaveLength(1);
  expect(plan(view, group("dns", { publish: ["53:5353/udp", 53] })).changes).toHaveLength(1);
});

test("only a container with its own network publishes ports", () => {
  const refused = (spec: object) => () => plan(clusterWith(), instance("one", { publish: [80], ...spec }));
  expect(refused({ image: "app" })).toThrow("only a container");
  expect(refused({ host_network: true })).toThrow("opens its ports there");
});

test("a plan names no network field that the manifest leaves out, or sets to its default", () => {
  for (const manifest of [instance, group]) {
    const fields = plan(clusterWith(), manifest("one", {})).changes.flatMap((change) => change.fields);
    expect(JSON.stringify(fields)).not.toMatch(/host_network|publish|aliases/);
    expect(plan(clusterWith(manifest("one", {})), manifest("one", { host_network: false })).changes).toEqual(
      [],
    );
  }
});
