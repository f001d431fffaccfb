import { afterEach, beforeEach, expect, test } from "vitest";

import type { HostReport } from "#agent/ports/membership.ts";
import { DRY_RUN_PATH } from "#shared/contract/dry-run.ts";
import type { VolumeReport } from "#shared/model/volume-reports.ts";
import { volumeNamed } from "#shared/registry/queries/volumes.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { addAllCommands, CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, VIEWER } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

const ID = "00000000-0000-4000-8000-000000000001";
const [OWNER, OTHER] = ["12D3KooWnode2", "12D3KooWnode3"];
let cluster: ManifestCluster;
let cli: CliRunner;
let opened: string[];

const volumes = (...argv: string[]) => cli.run("volumes", ...argv);
const rows = (text: string) => text.split("\n").map((row) => row.split(/ {2,}/));
const stateOf = async () => rows(await volumes("show", "uploads"))[1]?.[1];
const uploads = () => volumeNamed(cluster.state, "uploads");
const seen = () => ({ id: ID, host: OWNER, epoch: uploads()?.replica?.epoch ?? 0 });

async function submit(command: Command): Promise<void> {
  expect((await cluster.api.registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
}

function report(fields: Omit<VolumeReport, "id">): void {
  const { membership } = cluster.api;
  const before = membership.view(OWNER).report as Required<HostReport>;
  const containerVolumes = { reports: [{ id: ID, ...fields }] };
  membership.receive({ ...before, instances: { ...before.instances, containerVolumes } });
}

beforeEach(async () => {
  opened = [];
  const consoles = { open: async (...args: string[]) => (opened.push(args.join(" ")), "session") } as never;
  cluster = await ManifestCluster.start(
    { consoles },
    { systems: [{ name: "box", kind: "container" }], forwardsPorts: true, containerVolumes: { reports: [] } },
  );
  cli = await CliRunner.start(cluster.api, addAllCommands);
  await submit({
    type: "volume.create",
    id: ID,
    name: "uploads",
    size: 1024,
    grows: false,
    replicas: 2,
    host: OWNER,
  });
  await submit({ type: "volume.made", id: ID, host: OWNER });
});
afterEach(async () => {
  await cli[Symbol.asyncDispose]();
  await cluster[Symbol.asyncDispose]();
});

test("a volume's state follows its copies and their hosts", async () => {
  await submit({ type: "volume.mirror", ...seen(), to: OTHER });
  report({ mode: "plain" });
  expect(await stateOf()).toBe("one copy: it gets its replica when its users next start");
  report({ mode: "alone", resynced: 40, usedMib: 100 });
  expect(rows(await volumes())).toEqual([
    ["VOLUME", "SIZE", "USED", "HOST", "REPLICA", "STATE", "USERS"],
    ["uploads", "1.0 GiB", "100.0 MiB", "node2.gnt.test", "node3.gnt.test", "resyncing 40 %", "-"],
  ]);
  await submit({ type: "volume.caught_up", ...seen(), state: "mirrored" });
  expect(await stateOf()).toBe("two copies");
  cluster.api.membership.setLiveness(OTHER, "dead");
  expect(await stateOf()).toBe("one copy: its replica's host node3.gnt.test is not responding");
  cluster.api.membership.setLiveness(OWNER, "dead");
  expect(await stateOf()).toBe("host down: its replica on node3.gnt.test is in sync");
});

test("an instance's volumes are listed and shown, and survive its changes", async () => {
  const mounts = {
    "/data": { volume: "uploads", read_only: true },
    "/own": { size: "1G", replicas: 1 },
    "/tmp": "scratch",
  };
  const created = await cluster.send("POST", "instances", { name: "web", image: "box", volumes: mounts });
  await cluster.untilSucceeded(created.json().job);
  await cluster.apply({ instances: { old: { image: "box", disks: ["1G"], volumes: { "/a": "1G" } } } });
  await volumes("grow", "web:/own", "2G");
  await volumes("grow", "old:/a", "3G");
  await cli.run("instances", "grow", "web", "4G");
  await cli.run("instances", "modify", "web", "--memory", "256M");
  expect((await cluster.export())["instances"]?.["web"]).toMatchObject({
    volumes: { ...mounts, "/own": { size: "4G", replicas: 1 } },
  });
  expect(JSON.parse(await volumes("--json"))).toMatchObject([
    { name: "uploads", users: ["web"] },
    { name: "old:/a", size_mb: 3072, state: "one_copy", reason: expect.stringContaining("also has `disks`") },
    { name: "web:/own", size_mb: 4096, replicas: 1, host: "node2.gnt.test" },
  ]);
  expect(await volumes("show", "UPLOADS")).toContain("web at /data (read-only)");
  expect(await cli.run("instances", "show", "web")).toContain(
    "uploads at /data (read-only), web:/own at /own",
  );
  await expect(volumes("delete", "uploads", "--force")).rejects.toThrow("it is mounted by web");
  await expect(volumes("delete", "web:/own", "--force")).rejects.toThrow("it is an instance's own");
  await expect(volumes("show", "web:/data")).rejects.toThrow("the volume web:/data");
});

test("a scaling group mounts a named volume, and keeps it through a change", async () => {
  const group = { name: "shop", image: "box", size: 2, volumes: { "/data": "uploads" } };
  const created = await cluster.send("POST", "elastic-clusters", group);
  await cluster.untilSucceeded(created.json().job);
  await cli.run("scaling-groups", "update", "shop", "--memory", "256M");
  expect((await cluster.export())["scaling_groups"]?.["shop"]).toMatchObject({
    memory: "256M",
    volumes: group.volumes,
  });
  expect(await cli.run("scaling-groups", "show", "shop")).toContain("shop");
  const shown = JSON.parse(await volumes("show", "uploads", "--json"));
  expect([shown.users, shown.mounts.length]).toEqual([["shop"], 2]);
});

test("a volume only grows, and its deletion needs force", async () => {
  await volumes("grow", "uploads", "2G");
  await expect(volumes("grow", "uploads", "1G")).rejects.toThrow("volumes only grow");
  await expect(volumes("delete", "uploads", "--dry-run")).rejects.toThrow("is deleted with all its files");
  await expect(volumes("delete", "uploads")).rejects.toThrow("--force");
  expect(uploads()?.size).toBe(2048);
  await volumes("delete", "uploads", "--force");
  expect(await volumes()).toContain("no volumes");
});

test("a manifest sets a volume's backup interval, and the default returns without it", async () => {
  const intervals = async () => (await cluster.send("GET", "backup-coverage")).json().data;
  await cluster.apply({
    volumes: { uploads: { size: "1G", backup_interval_h: 0 }, logs: { size: "1G", backup_interval_h: 6 } },
  });
  expect(await intervals()).toMatchObject([
    { kind: "volume", name: "logs", interval_h: 6, needs_backup: true, newest: null },
    { kind: "volume", name: "uploads", interval_h: null, needs_backup: false },
  ]);
  await cluster.apply({ volumes: { uploads: { size: "1G" } } });
  expect((await cluster.export())["volumes"]).toEqual({
    logs: { size: "1G", backup_interval_h: 6 },
    uploads: { size: "1G" },
  });
  expect(await volumes("show", "uploads")).toContain("every 24 h");
});

test("a restore needs a backup or --empty, and a confirmation", async () => {
  await expect(volumes("restore", "uploads", "--force")).rejects.toThrow("uploads has no backup");
  await expect(volumes("restore", "uploads", "--empty")).rejects.toThrow("--force");
  await expect(volumes("restore", "uploads", "--empty", "--dry-run")).rejects.toThrow("loses all its files");
  expect(await volumes("restore", "uploads", "--empty", "--force")).toContain("emptied uploads");
});

test.each([
  [{ name: "1st" }, "beginning with a letter"],
  [{ name: "Uploads" }, "it exists already"],
  [{ name: "tiny", size: "1M" }, "must be from 16M"],
  [{ name: "huge", size: "10T" }, "not have enough disk space"],
])("the creation of %j is refused", async (body, message) => {
  expect((await cluster.send("POST", "volumes", body)).json().error.message).toContain(message);
});

test("a lost host's volume moves to a replica that is behind only with force", async () => {
  await submit({ type: "volume.mirror", ...seen(), to: OTHER });
  await submit({ type: "volume.caught_up", ...seen(), state: "mirrored" });
  await submit({ type: "volume.behind", ...seen() });
  cluster.api.membership.setLiveness(OWNER, "dead");
  await expect(volumes("move", "uploads")).rejects.toThrow("has only an outdated replica");
  await expect(volumes("move", "uploads", "--force", "--dry-run")).rejects.toThrow("loses the writes");
  expect(uploads()?.host).toBe(OWNER);
  await volumes("move", "uploads", "--force");
  expect(uploads()?.host).toBe(OTHER);
});

test("only an administrator's real request opens a transfer, on the volume's host", async () => {
  await cluster.api.addViewer();
  for (const verb of ["import", "export"]) {
    expect((await cluster.send("POST", `volumes/uploads/${verb}`, undefined, VIEWER)).statusCode).toBe(403);
    const url = `${DRY_RUN_PATH}/muster/v1/volumes/uploads/${verb}`;
    expect((await cluster.api.app.inject({ method: "POST", url, headers: ADMIN })).statusCode).toBe(200);
  }
  expect(opened).toEqual([]);
  for (const path of ["import", "import?force=true", "export"])
    await cluster.send("POST", `volumes/uploads/${path}`);
  expect(opened).toEqual(["import", "replace", "export"].map((kind) => `${OWNER} ${ID} ${kind}`));
});
