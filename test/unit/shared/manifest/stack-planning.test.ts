import { describe, expect, test } from "vitest";

import { addressRoutesOf } from "#shared/scaling-groups/address-balancers.ts";
import { balancerHostsOf } from "#shared/scaling-groups/balancer-backends.ts";
import { healthCheckOf } from "#shared/scaling-groups/health-check.ts";
import { updatePlan } from "#shared/scaling-groups/plans/cluster-actions.ts";
import { groupSpecOf } from "#shared/scaling-groups/reconciler/group-spec.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { deleteInstance, renameInstance } from "#shared/instances/operation-plans.ts";
import { Prng } from "#shared/lib/prng.ts";
import { exportManifest } from "#shared/manifest/manifest.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import { settingLosses } from "#shared/planner/setting-losses.ts";
import { ruleOf } from "#shared/registry/command-catalog.ts";
import { cloneState } from "#shared/registry/state-transaction.ts";
import { addressTargetOf } from "#shared/registry/queries/addresses.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { usersOfSecrets } from "#shared/registry/queries/workload-references.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { listeningOf } from "#shared/instances/listen-addresses.ts";
import { clusterWith, HOST, NO_HAPROXY, openLogins, plan } from "#test/support/instances/planned-clusters.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";

// How `{ address: NAME }`, `uses`, `before_release` and `https` are planned. test/e2e/instances/stack.test.ts runs them.

const APP = { image: "app" };
const using = (...names: string[]) => ({
  ...APP,
  env: Object.fromEntries(names.map((address) => [address.toUpperCase(), { address }])),
});
const migrating = (spec: object) => ({ ...spec, before_release: ["/app", "migrate"] });
const secured = (host: string) => ({ ...APP, https: { host, certificate: { secret: "cert" } } });

const stagesOf = (view: ClusterView, manifest: object) =>
  plan(view, manifest).stages.map(({ text }) => text.replace(/ (?:scaling group|instance)/, ""));
const groupOf = ({ registry }: ClusterView, name: string) => {
  const target = addressTargetOf(registry, name);
  return target !== null && "group" in target ? target.group : expect.unreachable();
};

const STACK = {
  scaling_groups: {
    proxy: { ...using("api"), ...secured("Shop.example.com") },
    worker: using("db"),
    api: migrating(using("db")),
  },
  instances: { db: APP },
};

test("an export of a stack changes nothing", () => {
  const view = clusterWith(STACK);
  const { manifest } = exportManifest(view, { showsSecrets: false, cipher: NO_CIPHER, openLogins });
  expect(manifest["scaling_groups"]).toMatchObject({
    ...STACK.scaling_groups,
    proxy: {
      ...using("api"),
      https: { host: "shop.example.com" },
      image: "app",
    },
  });
  expect([plan(view, manifest, true).stages, plan(view, STACK).stages]).toEqual([[], []]);
});

describe("an address", () => {
  test("has its target started first, whatever the order of the file", () => {
    expect(stagesOf(clusterWith(), STACK)).toEqual([
      "create db",
      "run before_release of api",
      "create api",
      "wait for api",
      "create proxy",
      "wait for db",
      "create worker",
      "wait for the load balancers",
      "wait for api, proxy, worker",
    ]);
  });

  test("may be mutual, and then neither side waits", () => {
    const mutual = { instances: { a: using("b") }, scaling_groups: { b: using("a", "b") } };
    expect(stagesOf(clusterWith(), mutual)).toEqual(["create b", "create a", "wait for b"]);
    expect(plan(clusterWith(mutual), { instances: {}, scaling_groups: {} }, true).state.instances.size).toBe(
      0,
    );
  });

  test("keeps its port while it is used, and makes a single instance surge, drain and be checked", () => {
    const traitsOf = (view: ClusterView) => {
      const group = groupOf(view, "api");
      return [
        groupSpecOf(view.registry, group, { template: null, nodes: [] }).surges,
        balancerHostsOf(view, group).length,
        healthCheckOf(view.registry, { cluster: group.id, profile: group.profile }) !== null,
      ];
    };
    const used = clusterWith({
      scaling_groups: { api: APP },
      instances: { a: using("api"), b: using("api") },
    });
    const address = used.registry.addresses.get("api");
    const { view: once } = plan(used, { instances: { a: APP } });
    expect([once.registry.addresses.get("api"), traitsOf(once)]).toEqual([address, [true, 2, true]]);
    const { view: unused } = plan(once, { instances: { b: APP } });
    expect([unused.registry.addresses.size, traitsOf(unused)]).toEqual([0, [false, 0, false]]);
  });

  test("shares no port with a group", () => {
    const manifest = { instances: { db: APP, app: using("db") } };
    const { port } = clusterWith(manifest).registry.addresses.get("db") ?? expect.unreachable();
    const taking = { scaling_groups: { web: { ...APP, port } } };
    expect(() => plan(clusterWith(manifest), taking)).toThrow("is the address of db");
    expect(plan(clusterWith(taking), manifest).state.addresses.get("db")?.port).not.toBe(port);
  });

  test("of an instance keeps its backend while the host says nothing", () => {
    const view = clusterWith({ instances: { db: APP } });
    const instance = instanceNamed(view.registry, "db") ?? expect.unreachable();
    const { addr } = view.registry.members.get(instance.host ?? "") ?? expect.unreachable();
    const given = (state: "up" | "stopping") => {
      const instances = [{ uuid: instance.uuid, state, port: 15_000, memory: 0, vcpus: 1, why: "" }];
      return addressRoutesOf(
        { ...view, membership: { view: () => makeHostView({ instances }) } },
        { instance },
      ).first;
    };
    const { backends } = given("up");
    expect([backends, given("stopping").backends]).toEqual([[{ address: addr, port: 15_000 }], []]);
    expect(addressRoutesOf(view, { instance }).first).toMatchObject({ backends: [], unheard: addr });
  });

  test.each([
    [
      { instances: { app: using("db") } },
      "instances/app/env/DB: there is no scaling group or standalone instance db",
    ],
    [{ instances: { db: APP, app: using("db") }, scaling_groups: { db: APP } }, "db is both"],
    [{ instances: { app: using("db"), db: { image: "os", disks: ["1G"] } } }, "a VM has no port"],
  ])("is refused in %j", (manifest, message) => {
    expect(() => clusterWith(manifest)).toThrow(message);
  });

  test("makes turning the load balancers off a loss", () => {
    const { registry: before } = clusterWith({ instances: { db: APP, app: using("db") } });
    const after = cloneState(before);
    const changes = [{ scope: "cluster", key: "balancer_listen", value: "off" }];
    ruleOf("settings.change")?.reduce(after, { changes }, { index: 1000, at: before.at, by: "admin" });
    expect(settingLosses(before, after, () => false)).toHaveLength(1);
  });

  test("needs a host with HAProxy", () => {
    expect(() => clusterWith({ instances: { db: APP, app: using("db") } }, { host: NO_HAPROXY })).toThrow(
      /do not run load balancers.*install haproxy/,
    );
  });

  test("keeps its target from being deleted, renamed or displaced", () => {
    const view = clusterWith(STACK);
    const db = instanceNamed(view.registry, "db") ?? expect.unreachable();
    const context = { clusterView: view, action: "a", random: new Prng(0) };
    const renaming = updatePlan(context, groupOf(view, "api"), {
      changes: { name: "x" },
      profileOnly: false,
    });
    for (const steps of [deleteInstance(view, db).steps, renameInstance(view, db, "x").steps, renaming])
      expect(JSON.stringify(steps)).toMatch(/^\[\{"do":"fail".*its address is used by/);
    expect(() => plan(view, { instances: {} }, true)).toThrow(
      "cannot delete db: its address is used by api, worker",
    );
    expect(() => plan(view, { scaling_groups: { db: APP } })).toThrow(
      "the instance db is in use as an address",
    );
  });
});

describe("a name in uses", () => {
  const BOX = { image: "box" };
  const naming = (...uses: string[]) => ({ ...BOX, uses });
  const cluster = (manifest: object = {}, host: Partial<HostInstances> = HOST) =>
    clusterWith(manifest, { host });
  const SITE = {
    scaling_groups: { web: naming("db") },
    instances: { db: { ...BOX, container_port: [3306, 33_060] } },
  };

  test("has its target started first, gets an address, and survives an export", () => {
    expect(stagesOf(cluster(), SITE)).toEqual(["create db", "wait for db", "create web", "wait for web"]);
    const view = cluster(SITE);
    expect([...view.registry.addresses.keys()]).toEqual(["db"]);
    const { manifest } = exportManifest(view, { showsSecrets: false, cipher: NO_CIPHER, openLogins });
    expect(manifest).toMatchObject(SITE);
    expect(plan(view, manifest, true).stages).toEqual([]);
    expect(() => plan(view, { instances: {} }, true)).toThrow("cannot delete db: its address is used by web");
    expect(plan(view, { scaling_groups: { web: BOX } }).state.addresses.size).toBe(0);
  });

  test.each([
    [
      { instances: { app: naming("db") } },
      "instances/app/uses/0: there is no database, scaling group or standalone instance db",
    ],
    [
      { instances: { db: APP, app: { ...APP, uses: ["db"] } } },
      "use variables such as { database: NAME, field: host }",
    ],
    [{ instances: { db: APP, app: { ...naming("db"), nics: [{ link: "br0" }] } } }, "with its own network"],
    [{ instances: { app: naming("a b") } }, "a valid host name"],
    [{ instances: { app: { ...BOX, container_port: [80, 80] } } }, "different ones"],
    [{ instances: { db: APP, app: { ...APP, env: { A: { address: "db", field: "password" } } } } }, "field"],
  ])("is refused in %j", (manifest, message) => {
    expect(() => cluster(manifest)).toThrow(message);
  });

  test("needs a host with HAProxy", () => {
    expect(() => cluster(SITE, NO_HAPROXY)).toThrow("install haproxy");
  });

  test("leads each port of its target to the host's port for it", () => {
    const view = cluster(SITE);
    const instance = instanceNamed(view.registry, "db") ?? expect.unreachable();
    const { addr: address } = view.registry.members.get(instance.host ?? "") ?? expect.unreachable();
    const ports = { port: 15_000, furtherPorts: { 33_060: 15_007 } };
    const instances = [{ uuid: instance.uuid, state: "up" as const, ...ports, memory: 0, vcpus: 1, why: "" }];
    const reporting = { ...view, membership: { view: () => makeHostView({ instances }) } };
    expect(addressRoutesOf(reporting, { instance })).toMatchObject({
      firstPorts: [3306],
      first: { backends: [{ address, port: 15_000 }] },
      further: new Map([[33_060, { backends: [{ address, port: 15_007 }] }]]),
    });
  });
});

describe("the port that muster chooses", () => {
  const BOX = { image: "box", container_port: 80 };
  const addressesIn = ({ registry }: ClusterView) =>
    Object.fromEntries(
      registry.instances.values().map((one) => [one.name, listeningOf(one, "private").listenAddress]),
    );

  test("is at the cluster address, and a fixed one is published", () => {
    const view = clusterWith({
      instances: {
        a: BOX,
        b: APP,
        vm: { image: "os", disks: ["1G"] },
        fixed: { ...BOX, params: { port: "8080" } },
      },
    });
    expect(addressesIn(view)).toEqual({ a: "private", b: "private", vm: "private", fixed: "0.0.0.0" });
  });
});

describe("before_release", () => {
  const RUN = "run before_release of app";

  describe.each(["instances", "scaling_groups"])("of %s", (section) => {
    const manifest = (more: object) => ({ [section]: { app: { ...migrating(APP), ...more } } });

    test.each([
      [{ env: { MODE: "new" } }, true],
      [{ command: ["/app", "new"] }, true],
      [{ before_release: ["/app", "other"] }, true],
      [{ memory: "1G" }, false],
      [section === "instances" ? { state: "down" } : { size: 2 }, false],
    ])("after the change %j runs: %s", (change, runs) => {
      expect(stagesOf(clusterWith(manifest({})), manifest(change)).includes(RUN)).toBe(runs);
    });

    test.each([
      [{ image: "os", disks: ["1G"] }, "a VM has no command"],
      [{ image: "web" }, "only an image in the registry"],
    ])("is refused with %j", (more, message) => {
      expect(() => clusterWith(manifest(more))).toThrow(new RegExp(`before_release: ${message}`));
    });
  });

  test("precedes every workload with the new image, even one whose address it uses", () => {
    const groups = { other: APP, worker: APP, app: migrating(using("worker")) };
    const release = { images: { app: { command: ["/new"] } }, scaling_groups: groups };
    expect(stagesOf(clusterWith({ scaling_groups: groups }), release).slice(1, 3)).toEqual([
      RUN,
      "change app",
    ]);
  });

  test("gets the release's files, but not its volumes or its fixed port", () => {
    const files = { "/etc/app.conf": { text: "x" } };
    const app = migrating({
      image: "box",
      files,
      volumes: { "/data": "1G" },
      params: { port: "80", a: "b" },
    });
    const [stage] = plan(clusterWith(), { instances: { app } }).stages;
    const request = { system: "box+1", command: ["/app", "migrate"], files, disks: [], auto_balance: false };
    expect(stage?.steps).toMatchObject([{ order: { wish: request } }]);
    expect(stage?.steps[0]).toHaveProperty("order.wish.params", { a: "b" });
  });
});

describe("https", () => {
  test.each([
    [{ a: secured("shop.test"), b: secured("SHOP.test") }, "scaling group a already serves shop.test"],
    [{ a: secured("shop.test"), b: { ...APP, port: 443 } }, "used for the https of scaling group a"],
    [{ a: { ...APP, port: 443 }, b: secured("shop.test") }, "already the port of scaling group a"],
    [{ a: secured("shop.test }\n") }, "must be a host name"],
    [{ a: { ...APP, https: { host: "a.test", certificate: { secret: "other" } } } }, "the secret other"],
  ])("is refused in %j", (groups, message) => {
    expect(() => clusterWith({ scaling_groups: groups })).toThrow(message);
  });

  test.each([
    [
      { a: { ...APP, https: "a.test" }, b: { ...APP, port: 80 } },
      "needed to obtain the certificate of a.test",
    ],
    [{ a: { ...APP, port: 80 }, b: { ...APP, https: "b.test" } }, "that is the port of scaling group a"],
    [{ a: { ...APP, port: 80, https: "a.test" } }, "that is the port of scaling group a"],
  ])("without a certificate cannot share port 80 in %j", (groups, message) => {
    expect(() => clusterWith({ scaling_groups: groups })).toThrow(message);
  });

  test("may replace a group's port 80, and the plan says how to get the certificate", () => {
    const view = clusterWith({ scaling_groups: { a: { ...secured("a.test"), port: 80 } } });
    expect(plan(view, { scaling_groups: { a: { ...APP, https: "a.test" } } }).notes).toContain(
      "HTTPS for a.test has no certificate yet. To accept the terms of service of Let's Encrypt and get one, run `muster config set acme.accept_terms=on`.",
    );
  });

  test("needs a load balancer", () => {
    expect(() => clusterWith({ scaling_groups: { a: secured("a.test") } }, { host: NO_HAPROXY })).toThrow(
      "no host has a load balancer",
    );
  });

  test("holds its secret and an address until it is removed", () => {
    const held = ({ registry }: ClusterView) => [
      usersOfSecrets(registry).get("cert"),
      registry.addresses.size,
    ];
    const view = clusterWith({ scaling_groups: { a: secured("a.test") } });
    expect(held(view)).toEqual([["a"], 1]);
    for (const groups of [{ a: APP }, {}])
      expect(held(plan(view, { scaling_groups: groups }, true).view)).toEqual([undefined, 0]);
  });
});
