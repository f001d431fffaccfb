import { describe, expect, test } from "vitest";

import {
  balancerOf,
  healthCheckOf,
  instanceCheckOf,
  startLimitOf,
  withImageCheck,
} from "#shared/scaling-groups/health-check.ts";
import { addressReadiness } from "#shared/scaling-groups/reference-readiness.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { imageCheckOf } from "#shared/instances/oci-config.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { exportManifest } from "#shared/manifest/manifest.ts";
import { exportOf, settingsForExport } from "#shared/manifest/saved-specs.ts";
import type { InstanceHealth } from "#shared/model/instance-reports.ts";
import { tryCommand } from "#shared/registry/command-catalog.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import { usersOfSecrets } from "#shared/registry/queries/workload-references.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { addressRoutesOf, routesTo } from "#shared/scaling-groups/address-balancers.ts";
import { backendsOf } from "#shared/scaling-groups/balancer-backends.ts";
import type { ReconciledGroup } from "#shared/registry/queries/reconciled-groups.ts";
import { clusterWith, HOST, openLogins, plan } from "#test/support/instances/planned-clusters.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";

const NOW = 0 as EpochMs;
const shop = (fields: object) => ({ instances: { shop: { image: "app", ...fields } } });
const web = (fields: object) => ({ scaling_groups: { web: { image: "app", ...fields } } });
const shopOf = ({ registry }: ClusterView) => instanceNamed(registry, "shop") ?? expect.unreachable();
const groupOf = ({ registry }: ClusterView) =>
  [...registry.scalingGroups.values()][0] ?? expect.unreachable();
const exported = (view: ClusterView) =>
  exportManifest(view, { showsSecrets: false, cipher: NO_CIPHER, openLogins }).manifest;
const SITE = { https: "shop.example.com" };

describe("a standalone instance's https", () => {
  test("is added, exported and removed without a restart", () => {
    const before = clusterWith(shop({}));
    const { view } = plan(before, shop(SITE));
    expect(sitesOf(view.registry)).toEqual([
      {
        id: shopOf(view).uuid,
        name: "shop",
        https: { host: "shop.example.com", redirect: true },
        target: { instance: shopOf(view) },
      },
    ]);
    expect(plan(view, exported(view)).changes).toEqual([]);
    const after = plan(view, shop({})).view;
    expect([sitesOf(after.registry), shopOf(after).restarted]).toEqual([[], 0]);
  });

  test("follows a rename, ends with a deletion, and keeps its secret in use", () => {
    const view = clusterWith(shop({ state: "down" }));
    const { registry } = view;
    const { uuid } = shopOf(view);
    const https = { host: "shop.example.com", certificate: { secret: "pem" } };
    expect(tryCommand(registry, { type: "instance.change", uuid, https }, NOW)).toMatchObject({
      kind: "not_found",
    });
    registry.secrets.set("pem", {} as never);
    tryCommand(registry, { type: "instance.change", uuid, https }, NOW);
    tryCommand(registry, { type: "instance.rename", uuid, name: "store" }, NOW);
    expect(usersOfSecrets(registry).get("pem")).toEqual(["store"]);
    tryCommand(registry, { type: "instance.delete", uuid }, NOW);
    expect([registry.instances.has(uuid), sitesOf(registry)]).toEqual([true, []]);
  });

  test("is taken for groups and other instances, and reaches no copy", () => {
    const draft = plan(clusterWith(), shop({ ...SITE, health: "/up", before_release: ["migrate"] }));
    const { view, stages } = draft;
    expect(JSON.stringify(stages[0])).toMatch(/^(?!.*(?:example\.com|\/up)).*migrate/);
    expect(JSON.stringify([exportOf(shopOf(view)), settingsForExport(shopOf(view))])).not.toContain(
      "example",
    );
    for (const other of [web(SITE), { instances: { other: { image: "app", ...SITE } } }])
      expect(() => plan(view, other)).toThrow("instance shop already serves shop.example.com");
  });

  test("a group keeps its own https and health from its instances", () => {
    const { registry } = clusterWith(web({ ...SITE, health: { tcp: true } }));
    expect([...registry.instances.values()].map(({ https, health }) => https ?? health)).toEqual([undefined]);
  });
});

test.each([
  [shop({ ...SITE, image: "os", disks: ["1G"] }), "a VM has no port"],
  [shop({ ...SITE, image: "box", nics: [{ link: "br0" }] }), "needs a port on the host"],
  [shop({ health: "/up", image: "box", nics: [{ link: "br0" }] }), "needs a port on the host"],
  [shop({ health: { command: "true" }, image: "web" }), "only an image in the registry"],
  [web({ health: { command: "true" }, image: "web" }), "only an image in the registry"],
  [web({ health: { image: true } }), "only a container's image"],
  [web({ health: { path: "/", tcp: true } }), "exactly one of"],
  [shop({ health: { retries: 2 } }), "exactly one of"],
  [shop({ health: { command: " " } }), "empty command"],
  [shop({ health: { command: ["NONE"] } }), "must be omitted"],
  [shop({ health: { tcp: true, interval: "5s" } }), "interval"],
])("%j is refused: %s", (manifest, rule) => {
  expect(() => clusterWith(manifest)).toThrow(rule);
});

test.each([shop, web])("a command's password is masked, and an export keeps it", (workload) => {
  const draft = plan(clusterWith(), workload({ health: { command: "psql pg://app:hunter2@db" } }));
  expect(JSON.stringify([draft.changes, exported(draft.view)])).not.toContain("hunter2");
  expect(plan(draft.view, exported(draft.view)).changes).toEqual([]);
});

test("a job waits for a standalone instance's check, and so do its address and its users", () => {
  const { view, stages } = plan(clusterWith(), shop({ health: "/up" }));
  expect(stages.at(-1)?.text).toBe("wait for shop");
  const instance = shopOf(view);
  const check = instanceCheckOf(view.registry, instance)?.id ?? 0;
  const outcomeOf = (health?: InstanceHealth) => {
    const report = {
      uuid: instance.uuid,
      state: "up",
      port: 15_000,
      memory: 0,
      vcpus: 1,
      why: "",
      ...(health && { health }),
    } as const;
    const membership = { view: () => makeHostView({ ...HOST, instances: [report] }) };
    return [routesTo({ ...view, membership }, instance), addressReadiness({ ...view, membership }, "shop")];
  };
  expect(outcomeOf()).toMatchObject([{ backends: [], unheard: expect.any(String) }, { isFinal: false }]);
  expect(outcomeOf({ state: "passing", check: 1, why: "" })).toMatchObject([
    { backends: [], unheard: expect.any(String) },
    { isFinal: false },
  ]);
  expect(outcomeOf({ state: "failing", check, why: "503" })).toMatchObject([
    { backends: [] },
    { isFinal: true },
  ]);
  expect(outcomeOf({ state: "passing", check, why: "" })).toMatchObject([
    { backends: [{ port: 15_000 }] },
    { backends: [{ port: 15_000 }] },
  ]);
});

test("beside a command, a load balancer only connects, at its own pace", () => {
  const view = clusterWith(web({ port: 8080, health: { command: ["check"], interval_s: 60 } }));
  expect(balancerOf(view.registry, groupOf(view))?.monitor).toMatchObject({ http: null, everyS: 2 });
});

test.each([
  [{ command: ["old"] }, { command: ["old"] }],
  [null, undefined],
])("during a release, a worker that had the check %j is never connected to", (health, spec) => {
  const view = clusterWith(web({ health: { command: ["new"] } }));
  const group = groupOf(view);
  const rollout = { hasMixedChecks: true, keepsProfiles: false, failure: null };
  Object.assign(group.desiredState ?? {}, { rollout, stable: { profile: "old", health, since: 0 } });
  const checkOf = (profile: string) => healthCheckOf(view.registry, { cluster: group.id, profile });
  expect([checkOf(group.profile)?.spec, checkOf("old")?.spec, checkOf("failed")]).toEqual([
    { command: ["new"] },
    spec,
    null,
  ]);
});

test("an image's HEALTHCHECK brings its times, unless the workload has its own", () => {
  const config = (Healthcheck: object) => JSON.stringify({ config: { Healthcheck } });
  const view = clusterWith(shop({ image: "box", health: { image: true, timeout_s: 4 } }));
  const check = withImageCheck(
    instanceCheckOf(view.registry, shopOf(view)) ?? expect.unreachable(),
    imageCheckOf(config({ Test: ["CMD", "check"], Timeout: 9e9, StartPeriod: 300e9 })),
  );
  expect(check).toMatchObject({ everyS: 30, timeoutS: 4, fall: 3, spec: { command: ["CMD", "check"] } });
  expect(startLimitOf(check)).toBe(390);
  expect(imageCheckOf(config({ Test: ["NONE"] }))).not.toHaveProperty("command");
  expect(() => imageCheckOf("")).toThrow("has no HEALTHCHECK");
});

test("a group with a command is balanced by connection, and an instance that fails it gets none", () => {
  const view = clusterWith(web({ health: { command: ["check"] } }));
  const group = groupOf(view) as ReconciledGroup;
  expect(addressRoutesOf(view, { group }).isHttp).toBe(false);
  const [node = expect.unreachable()] = view.registry.groupNodes.values();
  const countWith = (status: "active" | "error", state: InstanceHealth["state"]): number => {
    view.registry.groupNodes.set(node.id, { ...node, work: null, status, port: 15_000 });
    const health = { state, check: 0, why: "" };
    const report = { uuid: node.instance, state: "up", memory: 0, vcpus: 1, why: "", health } as const;
    const membership = { view: () => makeHostView({ ...HOST, instances: [report] }) };
    return backendsOf({ ...view, membership }, group).length;
  };
  expect([
    countWith("active", "passing"),
    countWith("active", "failing"),
    countWith("error", "starting"),
  ]).toEqual([1, 0, 0]);
});
