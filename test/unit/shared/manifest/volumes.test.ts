import { describe, expect, test } from "vitest";

import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { Draft } from "#shared/manifest/draft.ts";
import { exportManifest } from "#shared/manifest/manifest.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { volumeNamed } from "#shared/registry/queries/volumes.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { epochMs } from "#shared/lib/time.ts";
import { tryCommand } from "#shared/registry/command-catalog.ts";
import { runStep } from "#shared/tasks/run-steps.ts";
import { clusterWith, openLogins, plan } from "#test/support/instances/planned-clusters.ts";

// How named volumes are planned.

const using = (volume: unknown, more: object = {}) => ({
  image: "box",
  volumes: { "/data": volume },
  ...more,
});
const SHOP = {
  volumes: { uploads: { size: "2G" } },
  scaling_groups: {
    web: using("uploads", { size: 2 }),
    worker: using("uploads", { command: ["shop", "work"] }),
  },
};

const exported = (view: ClusterView) =>
  exportManifest(view, { showsSecrets: false, cipher: NO_CIPHER, openLogins }).manifest;
const stagesOf = ({ stages }: Draft) => stages.map(({ text }) => text);
const lossesOf = ({ losses }: Draft) => [...losses.values()];
const hostsOf = ({ instances, volumes }: Readonly<RegistryState>) =>
  new Set([...instances.values(), ...volumes.values()].map(({ host }) => host));
const hostName = ({ registry }: ClusterView, at: number) => [...registry.members.values()][at]?.name;

test("the users of a volume run on its host, and the plan says so", () => {
  const draft = plan(clusterWith(), SHOP);
  expect(stagesOf(draft).slice(0, 2)).toEqual(["create volume uploads", "create scaling group web"]);
  expect([draft.state.instances.size, hostsOf(draft.state).size]).toEqual([3, 1]);
  expect(draft.notes).toContainEqual(expect.stringMatching(/^All instances of web, worker run on one host/));
});

test("an export, and the same manifest again, change nothing", () => {
  const manifest = {
    volumes: { ...SHOP.volumes, plain: null, single: { replicas: 1 }, growing: { size: "1G", grow: true } },
    scaling_groups: SHOP.scaling_groups,
    instances: {
      a: using({ volume: "plain", read_only: true, subpath: "a/b" }),
      b: using({ volume: "single", read_only: false }),
      c: { image: "box", volumes: { "/a": {}, "/b": { size: "64M", replicas: 1 }, "/c": "scratch" } },
    },
    tasks: { sweep: using("Uploads", { command: ["sweep"] }) },
  };
  const view = clusterWith(manifest);
  expect(volumeNamed(view.registry, "plain")).toMatchObject({ size: 10_240, grows: true, replicas: 2 });
  expect(exported(view)["volumes"]).toEqual({ ...manifest.volumes, plain: {} });
  expect([plan(view, exported(view), true).stages, plan(view, manifest, true).stages]).toEqual([[], []]);
});

test("names ignore letter case", () => {
  const view = clusterWith(SHOP);
  expect(plan(view, { volumes: { UPLOADS: { size: "2G" } } }, true).stages).toEqual([]);
  expect(() => plan(view, { volumes: { a: {}, A: {} } })).toThrow("differs from a only in letter case");
  expect(hostsOf(plan(view, { instances: { a: using("UPLOADS") } }).state).size).toBe(1);
});

test.each([
  [{ instances: { a: using("missing") } }, "the volume missing does not exist"],
  [{ scaling_groups: { a: using("missing") } }, "the volume missing does not exist"],
  [{ tasks: { a: using("missing") } }, "the volume missing does not exist"],
  [{ tasks: { a: using("1G") } }, "must name a volume"],
  [{ instances: { a: using("uploads", { disks: ["1G"] }) } }, "cannot have `disks`"],
  [{ instances: { a: using("uploads", { image: "app" }) } }, "only a container has volumes"],
  [{ volumes: { uploads: { size: "1G" } } }, "must be at least 2G"],
  [{ volumes: { tiny: { size: "1M" } } }, "must be from 16M"],
])("%j is refused", (manifest, reason) => {
  expect(() => plan(clusterWith(SHOP), manifest)).toThrow(reason);
});

test("a volume that has grown by itself keeps its size", () => {
  const view = clusterWith({ volumes: { a: {} } });
  const volume = volumeNamed(view.registry, "a") ?? expect.unreachable();
  (view.registry as RegistryState).volumes.set(volume.id, { ...volume, size: 15_360 });
  expect([plan(view, { volumes: { a: {} } }).stages, plan(view, exported(view)).stages]).toEqual([[], []]);
});

test("only --prune deletes a volume, by force and after its users", () => {
  const view = clusterWith(SHOP);
  expect(plan(view, { volumes: {} }).stages).toEqual([]);
  expect(() => plan(view, { volumes: {} }, true)).toThrow(/web, worker/);
  const draft = plan(view, { volumes: {}, scaling_groups: {} }, true);
  expect(stagesOf(draft).at(-1)).toBe("delete volume uploads");
  expect(lossesOf(draft).filter(({ needs_force }) => needs_force)).toMatchObject([
    { text: "Volume uploads (2.0 GiB) is deleted with all its files." },
  ]);
});

describe("on two hosts", () => {
  const onTwoHosts = (second: object) => {
    const view = clusterWith();
    const first = { big: using("large", { host: hostName(view, 0) }) };
    const volumes = { large: { size: "2G" }, little: { size: "1G" } };
    return plan(view, { volumes, instances: { ...first, small: { ...second, host: hostName(view, 1) } } })
      .view;
  };
  const BOTH = { image: "box", volumes: { "/a": "little", "/b": "large" } };

  test.each(["instances", "scaling_groups", "tasks"])(
    "%s that join volumes move the smaller set first",
    (key) => {
      const view = onTwoHosts(using("little"));
      const draft = plan(view, { [key]: { both: BOTH } });
      expect(stagesOf(draft)[0]).toBe("change volume little");
      expect([...hostsOf(draft.state)]).toEqual([volumeNamed(view.registry, "large")?.host]);
    },
  );

  test.each([{}, { "/own": "1G" }])("an instance with the volumes %j moves to its first named one", (own) => {
    const view = onTwoHosts({ image: "box", volumes: own });
    expect(hostsOf(view.registry).size).toBe(2);
    const { state } = plan(view, {
      instances: { small: { image: "box", volumes: { ...own, "/data": "large" } } },
    });
    expect(instanceNamed(state, "small")?.host).toBe(volumeNamed(state, "large")?.host);
  });

  test.each([{}, { "/own": "1G" }])("a group with the volumes %j gathers at its first named one", (own) => {
    const view = clusterWith({ scaling_groups: { web: { image: "box", size: 2, volumes: own } } });
    expect(hostsOf(view.registry).size).toBe(2);
    const web = { image: "box", volumes: { ...own, "/data": "a" } };
    const draft = plan(view, { volumes: { a: { size: "1G" } }, scaling_groups: { web } });
    expect([draft.state.instances.size, hostsOf(draft.state).size]).toEqual([2, 1]);
    expect(lossesOf(draft).filter(({ needs_force }) => needs_force)).toEqual([]);
  });

  test.each(["task", "group"] as const)("a run of a %s starts on the host of its volume", (kind) => {
    for (const name of ["little", "large"]) {
      const web = { image: "box", volumes: { "/data": name, ...(kind === "group" && { "/own": "1G" }) } };
      const { view, state } = plan(onTwoHosts(using("little")), {
        [kind === "task" ? "tasks" : "scaling_groups"]: { web },
      });
      const [{ id } = expect.unreachable()] = (kind === "task" ? state.tasks : state.scalingGroups).values();
      expect(tryCommand(state, { type: "run.request", kind, owner: id }, epochMs(0))).toBeNull();
      const [run = expect.unreachable()] = state.runs.values();
      const times = { inStatusMs: 0, inReportMs: 0, isDown: () => false, isLost: () => false };
      expect(
        runStep({ view, ...times, mayPlace: true, newUuid: () => crypto.randomUUID() }, run),
      ).toMatchObject({
        create: { host: volumeNamed(state, name)?.host, mounts: { "/data": { volume: name } }, disks: [] },
      });
    }
  });

  test("before_release mounts the named volumes, and no own ones", () => {
    const view = onTwoHosts(using("little"));
    for (const name of ["little", "large"]) {
      const web = { image: "box", volumes: { "/data": name, "/own": "1G" }, before_release: ["migrate"] };
      const [stage] = plan(view, { scaling_groups: { web } }).stages;
      const [{ order }] = (stage?.steps ?? []) as unknown as [{ order: { wish: object } }];
      expect(order.wish).toMatchObject({ mounts: { "/data": { volume: name } }, disks: [] });
    }
  });
});

test.each([
  [{ size: 1 }, /because two instances would use its volume at once; if they can, set `update.surge`\.$/],
  [{ size: 1, update: { surge: false } }, /because `update.surge` is off\.$/],
  [{ size: 1, update: { surge: true } }, null],
  [{ size: 2 }, null],
])("the release of a volume's group with %j has the downtime %s", (fields, downtime) => {
  const manifest = (release: string) => ({
    volumes: { a: {} },
    scaling_groups: { web: using("a", { port: 8080, container_port: 80, env: { R: release }, ...fields }) },
  });
  const texts = lossesOf(plan(clusterWith(manifest("1")), manifest("2"))).map(({ text }) => text);
  const expected = downtime === null ? [] : [expect.stringMatching(downtime)];
  expect(texts.filter((text) => text.startsWith("Downtime"))).toEqual(expected);
});

test.each([
  ["1G", { port: 8080 }, true],
  ["1G", { port: 8080, size: 1 }, false],
  ["1G", {}, false],
  ["a", { port: 8080 }, false],
])(
  "a group with the volume %s and %j gets a note that its instances share no files: %s",
  (use, fields, hasNote) => {
    const wiki = using(use, { size: 2, container_port: 80, ...fields });
    const { notes } = plan(clusterWith(), { volumes: { a: {} }, scaling_groups: { wiki } });
    expect(notes.some((note) => note.includes("has its own volume at /data"))).toBe(hasNote);
  },
);
