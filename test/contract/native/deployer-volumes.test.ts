import { afterEach, expect, test } from "vitest";

import { reduceAsDeployer } from "#shared/registry/deployers/command-limits.ts";
import { deployerOf } from "#shared/registry/deployers/own-objects.ts";
import { volumeUsesOf } from "#shared/registry/queries/instance-volumes.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { volumeNamed } from "#shared/registry/queries/volumes.ts";
import { done } from "#shared/registry/reducers/result-types.ts";
import { cloneState } from "#shared/registry/state-transaction.ts";
import { container, postAsCi, startTeam, TEAM, teamWith } from "#test/support/instances/deployer-cluster.ts";
import type { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

let cluster: ManifestCluster;
afterEach(() => cluster[Symbol.asyncDispose]());

const OWN = [
  ["scaling_groups", "web"],
  ["instances", "worker"],
  ["tasks", "mail"],
] as const;
const mounting = (volume: unknown) => ({ volumes: { "/data": volume } });
const withOwn = (fields: object, base: object, among: readonly (typeof OWN)[number][] = OWN) =>
  among.reduce((manifest, [section, name]) => teamWith(section, name, fields, manifest), base);
const apply = async (manifest: object) =>
  (await postAsCi(cluster, "manifest/apply?force=true", { manifest })).replace(
    "you do not have permission to ",
    "",
  );

const VOLUMES = { uploads: { size: "64M" }, accounts: { size: "64M" } };
const SHARING = withOwn(mounting({ volume: "uploads", read_only: true }), { ...TEAM, volumes: VOLUMES });
const WORKLOADS = OWN.slice(0, 2);

test("a deployer's before_release mounts its workload's volumes, on their host", async () => {
  cluster = await startTeam(SHARING);
  expect(await apply(SHARING)).toBe("nothing");
  const runs = new Map<string, object>();
  using _watch = cluster.api.registry.onChange(() => {
    for (const { name, host, mounts } of cluster.state.instances.values())
      if (/-(?:run|release)-/.test(name)) runs.set(name.replace(/-\w+$/, ""), { host, mounts });
  });
  expect(await apply(withOwn({ before_release: ["migrate"] }, SHARING, WORKLOADS))).toBe("done");
  const { host } = volumeNamed(cluster.state, "uploads") ?? {};
  const run = { host, mounts: { "/data": { volume: "uploads", read_only: true } } };
  expect(Object.fromEntries(runs)).toEqual({ "web-release": run, "worker-release": run });
});

test("a deployer gains no volume, no write access, and no larger volume", async () => {
  cluster = await startTeam(withOwn({ before_release: ["migrate"] }, SHARING, WORKLOADS));
  const { index } = cluster.state;
  for (const own of OWN)
    for (const use of ["uploads", "accounts", "scratch"])
      expect
        .soft(await apply(withOwn(mounting(use), SHARING, [own])))
        .toMatch(/^change the (?:volumes|host) of/);
  for (const volumes of [
    { uploads: { size: "1G" } },
    { uploads: { size: "64M", replicas: 1 } },
    { more: {} },
  ])
    expect
      .soft(await apply({ volumes }))
      .toMatch(/^(?:change the \w+ of volume uploads|create volume more): /);
  expect(cluster.state.index).toBe(index);
});

test("the registry refuses a deployer's before_release that mounts more than its workload", async () => {
  cluster = await startTeam(SHARING);
  const worker = instanceNamed(cluster.state, "worker") ?? expect.unreachable();
  const owner = { kind: "release", workload: "instance", id: worker.uuid, name: "worker" } as const;
  const deployer = deployerOf(cluster.state.users.get("ci") ?? expect.unreachable()) ?? expect.unreachable();
  const refusalOf = (mounts = worker.mounts ?? {}) => {
    const state = cloneState(cluster.state);
    const command = { type: "run.release", uuid: "run" };
    return reduceAsDeployer(state, deployer, command, () => {
      state.instances.set("run", {
        ...worker,
        uuid: "run",
        name: "run",
        owner: { kind: "run", of: owner },
        mounts,
      });
      return done([]);
    });
  };
  expect(refusalOf()).toEqual(done([]));
  for (const volume of ["uploads", "accounts"])
    expect(refusalOf({ "/data": { volume } })).toMatchObject({
      refusal: { facts: { needs: expect.stringMatching(/^change the volumes of worker/) } },
    });
});

test("an image's new VOLUME needs an administrator, unless the deployer calls it scratch", async () => {
  cluster = await startTeam();
  const release = teamWith("images", "shop", { ...container("c"), volumes: ["/data"] });
  for (const own of WORKLOADS)
    expect(await apply(withOwn(mounting("scratch"), release, [own]))).toMatch(
      /^give (?:instance worker|scaling group web) a volume at \/data, .*`volumes: { \/data: scratch }`$/,
    );
  expect(await apply(withOwn(mounting("scratch"), release, WORKLOADS))).toBe("done");

  await cluster.apply(release, { force: true });
  const { uuid } = instanceNamed(cluster.state, "worker") ?? expect.unreachable();
  await cluster.api.registry.submit({ type: "instance.change", uuid, unfilled: [] }, { by: "agent" });
  const next = teamWith("images", "shop", container("d"), release);
  expect(await postAsCi(cluster, "manifest/apply", { manifest: next })).toBe("done");
});

test("the native API gives an image's VOLUME a volume too, and a change keeps it", async () => {
  cluster = await startTeam({
    ...TEAM,
    images: { ...TEAM.images, db: { ...container("c"), volumes: ["/data"] } },
  });
  for (const [path, name] of [
    ["instances", "one"],
    ["elastic-clusters", "many"],
  ] as const) {
    await cluster.untilSucceeded((await cluster.send("POST", path, { name, image: "db" })).json().job);
    await cluster.untilSucceeded((await cluster.send("PATCH", `${path}/${name}`, { memory: 96 })).json().job);
  }
  const created = [...cluster.state.instances.values()].filter(({ system }) => system === "db+1");
  const uses = { "/data": { size: 10_240, grows: true } };
  expect(created.map(volumeUsesOf)).toEqual([uses, uses]);
});
