import { expect, test } from "vitest";

import { ImageRetention } from "#agent/instances/images/image-retention.ts";
import { unboundedDataIssues } from "#shared/issues/unbounded-data.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { CROWDED_VERSIONS, expiredImageVersions } from "#shared/registry/queries/image-retention.ts";
import { FakeApi, seedFacts, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";

const add = (name: string, version: number, isApplied = true): Command => ({
  type: "image.add",
  name,
  version,
  definition: { kind: "process", command: ["/bin/true"] },
  ...(isApplied && { expires: true }),
});
const range = (from: number, to: number) => Array.from({ length: to - from + 1 }, (_, i) => from + i);

/** Starts a leader whose image `app` has the versions 1 to 16. The first was added by hand, before any upgrade. */
async function start({ unreached = [] as string[], backedUp = [] as string[] } = {}) {
  const api = new FakeApi();
  const { registry, membership, clock, log } = api;
  await api.createCluster({ host: "a" });
  membership.receive({ peer: SELF_PEER, name: "a", facts: seedFacts(), apiUrls: [], meshAddrs: [] });
  const submit = async (command: Command) =>
    expect((await registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
  await submit(add("app", 1, false));
  for (const version of range(2, 16)) await submit(add("app", version));
  const origin = { at: clock.now(), host: "a", node: "web" };
  const id = newBackupId(registry.state, origin, new Set());
  const backups = backedUp.map((image) => ({ ...origin, id, spec: { image } }) as unknown as InstanceBackup);
  const listBackups = async () => ({ backups, unreached });
  const remover = new ImageRetention({ self: SELF_PEER, registry, membership, clock, log, listBackups });
  remover.start();
  return {
    submit,
    state: registry.state,
    advice: () => unboundedDataIssues({ registry: registry.state, membership } as unknown as IssueContext),
    async remaining() {
      await clock.advance(60_000);
      return [...registry.state.images.values()].map(({ version }) => version);
    },
    async [Symbol.asyncDispose]() {
      remover[Symbol.dispose]();
      await api[Symbol.asyncDispose]();
    },
  };
}

test("a new cluster keeps ten unused versions, and those that are run, backed up or added by hand", async () => {
  await using cluster = await start({ backedUp: ["app+3"] });
  const spec = makeInstanceSpec(1, { system: "app+2", nics: [] });
  await cluster.submit({ type: "instance.create", ...spec, nics: [], host: SELF_PEER });
  await cluster.submit(add("app", 4, false));
  expect(await cluster.remaining()).toEqual([1, 2, 3, 4, ...range(7, 16)]);
  expect(cluster.advice()).toEqual([]);
});

test("a version that only a release history needs stays, and counts among the ten", async () => {
  await using cluster = await start();
  const { scalingGroups, releases } = cluster.state;
  scalingGroups.set("g", { id: "g", name: "web", policies: [] } as never);
  for (const number of [2, 15]) {
    const spec = { properties: { system: `app+${number}` } };
    releases.set(`g/${number}`, { group: "g", number, profile: { spec } } as never);
  }
  expect(await cluster.remaining()).toEqual([1, 2, ...range(7, 16)]);
});

test("a deployer's oldest unused versions make space for its next, those of a release history last", async () => {
  await using cluster = await start();
  const { images } = cluster.state;
  const sizes = new Map<string, number>();
  for (const version of range(1, 5)) {
    const [id, checksum] = [`shop+${version}`, String(version).repeat(64)];
    const definition = { kind: "container", file: { name: "shop", checksum } } as const;
    images.set(id, {
      id,
      name: "shop",
      version,
      definition,
      by: "ci",
      createdAt: cluster.state.at,
      expires: true,
      deployer: 7,
    });
    sizes.set(checksum, 5 * 2 ** 30);
  }
  const references = new Map([["shop+1", [{ kind: "history" } as never]]]);
  const expired = expiredImageVersions(cluster.state, references, new Set(), sizes);
  expect(expired.filter((id) => id.startsWith("shop"))).toEqual(["shop+2", "shop+3"]);
});

test("nothing is removed while a host that may have backups is silent", async () => {
  await using cluster = await start({ unreached: ["b"] });
  expect(await cluster.remaining()).toEqual(range(1, 16));
});

test("close to the limit, fewer unused versions stay, but each image's newest does", async () => {
  await using cluster = await start();
  const { images } = cluster.state;
  const [template = expect.fail()] = [...images.values()].slice(-1);
  for (const image of range(1, 400))
    for (const version of range(1, 10)) {
      const id = `app${image}+${version}`;
      images.set(id, { ...template, id, name: `app${image}`, version });
    }
  const expired = expiredImageVersions(cluster.state, new Map());
  expect(images.size - expired.length).toBe(CROWDED_VERSIONS);
  expect(expired.filter((id) => /\d\+10$|\+16$/.test(id))).toEqual([]);
});
