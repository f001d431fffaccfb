import { setTimeout as sleep } from "node:timers/promises";

import { describe, expect, onTestFinished, test, vi } from "vitest";

import { isOlder } from "#shared/lib/compare-versions.ts";
import { SUPPORTED_LEVEL, versionOfLevel } from "#shared/registry/rules-level.ts";
import { recordsOf, collectionsAt, type TableName } from "#shared/registry/tables.ts";
import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";
import { leaderOf, MAIN, MUSTER } from "#test/support/fleet/agent-processes.ts";

import { CLUSTER_OBJECTS } from "./objects/cluster-objects.ts";
import { DATABASE_OBJECTS } from "./objects/database-objects.ts";
import { EXPECTED_CHANGES } from "./objects/expected-changes.ts";
import { GROUP_OBJECTS } from "./objects/group-objects.ts";
import { INSTANCE_OBJECTS } from "./objects/instance-objects.ts";
import { changesBetween, observeHosts, observeReports, readRegistry, type Facts } from "./objects/observe.ts";
import { LONG, OldCluster } from "./objects/old-cluster.ts";
import type { StepName, TestObject } from "./objects/test-object.ts";
import { expectAgreement, expectNoDivergence, untilLevel } from "./upgrade-helpers.ts";

// Tests that an upgrade changes nothing by itself. Each release builds a cluster with every kind of object that it
// offers, also in odd states. A new kind of object, field or state gets an entry in one of the tables in objects/.

const TABLES = [INSTANCE_OBJECTS, GROUP_OBJECTS, DATABASE_OBJECTS, CLUSTER_OBJECTS];

/** The registry's tables that may be empty. */
const EMPTY_TABLES: readonly { table: TableName; until?: string }[] = [
  // A manifest's job has stages only while it runs, and it blocks other manifests meanwhile.
  { table: "jobStages" },
  // These need a CA. test/e2e/instances/site-certificates.test.ts fills them.
  { table: "acmeAccounts" },
  { table: "siteCertificates" },
  // An older group's history is stored with its next release.
  { table: "releases", until: "0.5.0" },
  // Only the Keystone API, which is off by default, issues login tokens in this release.
  { table: "loginTokens", until: "0.2.0" },
];

/** One version for each rules level. The last is the checkout, which tests the entries that no release has yet. */
const VERSIONS = Array.from({ length: SUPPORTED_LEVEL }, (_, at) => versionOfLevel(at + 1));

/**
 * How long nothing may happen after the level has risen. No event shows that a controller will not act, so this wait
 * outlasts their timers. Three failed health checks and the healing delay take 11 s, and spreading starts within 20 s.
 * An instance that has never passed a check first gets the start timeout of 60 s.
 */
const QUIET_MS = 75_000;
/** The old cluster has settled once it has not changed for this long. It takes 3 s to report a crash loop. */
const SETTLED_MS = 4000;

const isWithin = (
  version: string,
  { since = version, until = version }: { since?: string; until?: string },
) => !isOlder(version, since) && !isOlder(until, version);

/** Runs one step of the objects, and names each whose step fails. The tables run concurrently, each in its order. */
async function runForAll(cluster: OldCluster, objects: readonly TestObject[], step: StepName): Promise<void> {
  const failures: string[] = [];
  const runs = TABLES.map(async (table) => {
    for (const { name, [step]: run } of table.filter((one) => objects.includes(one)))
      await run?.(cluster).catch((error: unknown) => failures.push(`${name}: ${String(error)}`));
  });
  await Promise.all(runs);
  expect(failures, step).toEqual([]);
}

function manifestOf(objects: readonly TestObject[]): object {
  const manifest: Record<string, object> = {};
  for (const [section, entries] of objects.flatMap((object) => Object.entries(object.manifest ?? {})))
    manifest[section] = { ...manifest[section], ...entries };
  return manifest;
}

const observe = async (cluster: OldCluster): Promise<Facts> =>
  new Map([...(await observeHosts(cluster)), ...(await observeReports(cluster))]);

function observeSettled(cluster: OldCluster): Promise<Facts> {
  return vi.waitFor(async () => {
    const facts = await observe(cluster);
    await sleep(SETTLED_MS);
    expect(changesBetween(facts, await observe(cluster))).toEqual([]);
    return facts;
  }, LONG);
}

async function emptyTablesOf(cluster: OldCluster): Promise<string[]> {
  const registry = await readRegistry(cluster);
  const names = collectionsAt(cluster.level).map(({ name }) => name);
  const excused = EMPTY_TABLES.filter((one) => isWithin(cluster.version, one)).map(({ table }) => table);
  return names.filter((name) => !excused.includes(name) && recordsOf(registry, name).size === 0);
}

/** Replaces the agents as the manual says: one at a time, and the leader last. */
async function upgrade({ hosts }: OldCluster): Promise<void> {
  const leader = await leaderOf(hosts);
  for (const host of [...hosts.filter((one) => one !== leader), leader]) {
    await host.stop();
    const logged = host.output.length;
    host.main = MAIN;
    await host.start();
    // The package's installation waits for this too.
    await host.until("is ready", async () => host.output.slice(logged).includes("agent is ready"));
    await untilClusterHealthy(host, hosts.length);
  }
  await untilLevel(hosts, SUPPORTED_LEVEL);
}

/** Returns the changes that applying a file would make, by default as the release's CLI shows them. */
async function planOf(cluster: OldCluster, fileAndFlags: string, cli?: string): Promise<unknown> {
  return JSON.parse(await cluster.muster(`apply --dry-run --json -f ${fileAndFlags}`, cli)).changes;
}

/** Returns the plan that each old file must have after the upgrade, by the arguments of `apply -f`. */
async function expectedPlans(cluster: OldCluster, applied: string): Promise<[string, unknown][]> {
  const exported = await cluster.writeFile("exported.yaml", await cluster.muster("export"));
  return [
    [applied, []],
    [exported, []],
    [`${exported} --prune`, []],
    // The applied file lacks the objects that commands have created.
    [`${applied} --prune`, await planOf(cluster, `${applied} --prune`)],
  ];
}

describe.each(VERSIONS)("a cluster of %s with every kind of object", (version) => {
  const offered = TABLES.flat().filter((object) => isWithin(version, object));
  const objects = offered.filter(({ skipReason }) => !skipReason);
  const hasManifest = objects.some(({ manifest }) => manifest !== undefined);
  const isExpected = (line: string): boolean =>
    EXPECTED_CHANGES.some((change) => isWithin(version, change) && change.pattern.test(line));

  for (const { name, skipReason } of offered) if (skipReason) test.skip(`includes ${name}: ${skipReason}`);

  test("is not changed by an upgrade", async () => {
    const cluster = await OldCluster.prepare(version);
    onTestFinished(() => cluster[Symbol.asyncDispose]());
    await cluster.start(objects);
    await runForAll(cluster, objects, "prepare");
    const applied = await cluster.writeFile("applied.json", JSON.stringify(manifestOf(objects)));
    if (hasManifest) await cluster.muster(`apply -f ${applied}`);
    await runForAll(cluster, objects, "create");
    await runForAll(cluster, objects, "finish");
    const before = await observeSettled(cluster);
    expect.soft(await emptyTablesOf(cluster), "registry tables without an object").toEqual([]);
    const plans = hasManifest ? await expectedPlans(cluster, applied) : [];

    await upgrade(cluster);
    const quiet = sleep(QUIET_MS);
    for (const [line, plan] of plans)
      for (const cli of [undefined, MUSTER])
        expect.soft(await planOf(cluster, line, cli), line).toEqual(plan);
    await quiet;
    const changes = changesBetween(before, await observe(cluster));
    expect.soft(changes.filter((line) => !isExpected(line))).toEqual([]);

    await runForAll(cluster, objects, "check");
    await expectAgreement(cluster.hosts);
    expectNoDivergence(cluster.hosts);
    await Promise.all(cluster.hosts.map((host) => host.stop("SIGKILL")));
    await runForAll(cluster, objects, "checkWithoutAgents");
  });
});
