import { afterEach, beforeEach, expect, test } from "vitest";

import { requireInstanceBackup } from "#agent/api/native/instances.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { Found } from "#agent/ports/backup-store.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { ADMIN } from "#test/support/fakes/fake-api.ts";
import { ManifestCluster } from "#test/support/instances/manifest-cluster.ts";

const image = "dummy+one";
let cluster: ManifestCluster;
beforeEach(async () => {
  cluster = await ManifestCluster.start();
});
afterEach(() => cluster[Symbol.asyncDispose]());

async function createGroup(): Promise<string> {
  await cluster.apply({ scaling_groups: { payroll: { image, size: 0 } } });
  return [...cluster.state.scalingGroups.keys()].join();
}

test("the native API takes the start of a group's ID from eight characters, and Senlin's from one", async () => {
  const id = await createGroup();
  for (const short of [id.slice(0, 2), id.slice(0, 7)]) {
    const response = await cluster.send("DELETE", `elastic-clusters/${short}`);
    expect([response.statusCode, response.json().error?.code]).toEqual([404, "not_found"]);
  }
  const found = await cluster.send("GET", `elastic-clusters/${id.slice(0, 8).toUpperCase()}`);
  expect(found.json().name).toBe("payroll");
  const senlin = await cluster.api.app.inject({ url: `/clustering/v1/clusters/${id[0]}`, headers: ADMIN });
  expect(senlin.json().cluster.name).toBe("payroll");
});

test("a name in a manifest matches neither the start of an ID nor that of a name", async () => {
  const short = (await createGroup()).slice(0, 8);
  await cluster.apply({ instances: { "db.staging": { image } } });
  expect(
    await cluster.apply({ instances: { db: { image } }, scaling_groups: { [short]: { image, size: 0 } } }),
  ).toEqual(["create instance db", `create scaling group ${short}`]);
});

test("a deleted VM's name selects its own backup, not that of a VM whose name starts with it", async () => {
  await cluster.apply({ instances: { "db.staging": { image } } });
  const { state, api } = cluster;
  const queries = { registry: state, membership: api.membership } as Partial<Queries> as Queries;
  const backupOf = (name: string) =>
    ({
      id: newBackupId(state, { at: 0, host: "a", node: name }, new Set()),
      instance: instanceNamed(state, name)?.uuid ?? "deleted",
      name,
    }) as Found<InstanceBackup>;
  const select = async (...names: readonly string[]) => {
    const instanceBackups = { survey: async () => ({ backups: names.map(backupOf), silent: [] }) };
    return (await requireInstanceBackup({ queries, instanceBackups }, "db")).name;
  };
  expect([await select("db.staging", "db"), await select("db.staging")]).toEqual(["db", "db.staging"]);
});
