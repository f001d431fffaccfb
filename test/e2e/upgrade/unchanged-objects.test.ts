import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";

import { describe, expect, onTestFinished, test, vi } from "vitest";

import { COLLECTIONS, type TableName } from "#shared/registry/tables.ts";
import { MUSTER, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { PREVIOUS_VERSION } from "#test/support/fleet/released-agent.ts";

import { except, EXPLICIT_FIELDS, RAISE_CHANGES, RESTART_CHANGES } from "./objects/expected-changes.ts";
import { changesBetween, snapshotIn, type Facts } from "./objects/facts.ts";
import { objectsOf, populate, runForAll, writeManifest, type History } from "./objects/object-tables.ts";
import { observeHosts, observeReports, readSnapshot } from "./objects/observe.ts";
import { LONG, OldCluster } from "./objects/old-cluster.ts";
import { CHECKOUT } from "./objects/releases.ts";
import { Writers } from "./objects/writers.ts";
import { expectAgreement, expectNoDivergence, makeLeader } from "./upgrade-helpers.ts";

// Tests that a rolling upgrade loses no write, restarts no workload, and changes nothing by itself. The cluster has every
// kind of object, also in odd states. A new kind of object, field or state gets an entry in one of the tables in objects/.

const CLUSTERS: readonly { name: string; history: History }[] = [
  { name: `${PREVIOUS_VERSION} that came from 0.4.0`, history: ["0.4.0", PREVIOUS_VERSION] },
  // This one tests the entries that no release has yet.
  { name: "this version", history: [CHECKOUT] },
];

/** The registry's tables that may be empty. */
const EMPTY_TABLES: readonly TableName[] = [
  // A manifest's job has stages only while it runs, and it blocks other manifests meanwhile.
  "jobStages",
  // These need a CA. test/e2e/instances/site-certificates.test.ts fills them.
  "acmeAccounts",
  "siteCertificates",
];

/**
 * How long nothing may happen after the level has risen. No event shows that a controller will not act, so this wait
 * outlasts their timers. Three failed health checks and the healing delay take 11 s, and spreading starts within 20 s.
 * An instance that has never passed a check first gets the start timeout of 60 s.
 */
const QUIET_MS = 75_000;
/** The old cluster has settled once it has not changed for this long. It takes 3 s to report a crash loop. */
const SETTLED_MS = 4000;
const TEST_MS = 1_800_000;

/** What the clients leave behind: their zones, and the remains of what they have deleted. */
const CLIENTS_CHANGES = [
  /^added (?:record (?:zones|jobs|configVersions|profiles during#\S+) |list \/api\/v1\/zone )/,
  /^added directory host-\d\/databases\/during\.former/,
];

/** Matches the runs of the clients' `before_release`, which stay in the history. */
const clientsRuns = (changes: readonly string[]): RegExp[] =>
  changes.flatMap((line) => {
    const run = /^(added record runs #\d+) owner: .*"name":"during"/.exec(line)?.[1];
    return run === undefined ? [] : [new RegExp(`^${run} `)];
  });

/** A trial host kills its load balancer and its proxy when its agent stops. */
const TRIAL_HOST_CHANGES = /^\w+ (?:process|port|directory) .*\bhost-5\b/;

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

async function emptyTablesOf({ hosts }: OldCluster): Promise<string[]> {
  const stored = JSON.parse(await readSnapshot(hosts[0])) as Record<string, unknown[] | undefined>;
  const names = COLLECTIONS.map(({ name }) => name);
  return names.filter((name) => !EMPTY_TABLES.includes(name) && stored[name]?.length === 0);
}

/** The databases whose ports 0.4.0 chose. */
const WITH_CHOSEN_PORTS = new Set(["cache", "ledger", "orders", "shop"]);

/** The databases for which 0.4.0 chose `fast`. */
const FAST_BY_DEFAULT = new Set(["cache", "shop"]);

interface Change {
  readonly name: string;
  readonly action: string;
  readonly fields?: readonly { field: string; from: unknown; to: unknown }[];
}

/**
 * Returns the changes that applying a file would make, except those that only undo the raise: they reset what it made
 * explicit, publish a port that it made private, or choose the `fast` that an old export names.
 */
async function planOf(cluster: OldCluster, fileAndFlags: string, cli: string): Promise<Change[]> {
  const { changes } = JSON.parse(await cluster.muster(`apply --dry-run --json -f ${fileAndFlags}`, { cli }));
  const isReset = ({ name, action, fields = [] }: Change) =>
    action === "change" &&
    fields.length > 0 &&
    fields.every(({ field, from, to }) =>
      field === "port"
        ? from === null && WITH_CHOSEN_PORTS.has(name)
        : field === "durability"
          ? to === "fast" && FAST_BY_DEFAULT.has(name)
          : to === null && EXPLICIT_FIELDS.includes(field),
    );
  return (changes as Change[]).filter((change) => !isReset(change));
}

/** Returns the plan that each old file must have after the upgrade, by the arguments of `apply -f`. */
async function expectedPlans(cluster: OldCluster, applied: string): Promise<[string, unknown][]> {
  const exported = await cluster.writeFile("exported.yaml", await cluster.muster("export"));
  return [
    [applied, []],
    [exported, []],
    [`${exported} --prune`, []],
    // The applied file lacks the objects that commands have created.
    [`${applied} --prune`, await planOf(cluster, `${applied} --prune`, cluster.cli)],
  ];
}

/** Creates a database and releases a group, checks both, and deletes them again. */
async function useCli(cluster: OldCluster, cli: string, host: AgentProcess): Promise<void> {
  const muster = (line: string) => cluster.muster(line, { cli, host });
  await muster("databases create during --durability safe --replicas 2 --memory 64M");
  const { promise, nodes } = JSON.parse(await muster("databases show during --json"));
  expect([promise, nodes.length]).toEqual(["safe", 2]);
  await muster("databases delete during --force");

  const migrations = await cluster.writeFile("migrations", "");
  const before_release = ["/bin/sh", "-c", `echo migrated >>${migrations}`];
  const during = { image: "idle", size: 1, memory: "128M", before_release, update: { min_healthy_s: 0 } };
  await muster(
    `apply -f ${await cluster.writeFile("during.json", JSON.stringify({ scaling_groups: { during } }))}`,
  );
  expect(await readFile(migrations, "utf8")).toBe("migrated\n");
  await muster("scaling-groups delete during --force");
}

describe.each(CLUSTERS)("a cluster of $name with every kind of object", ({ history }) => {
  const offered = objectsOf(history);
  const objects = offered.filter(({ skipReason }) => !skipReason);

  for (const { name, skipReason } of offered) if (skipReason) test.skip(`includes ${name}: ${skipReason}`);

  test("is upgraded under writes, and is not changed by that", { timeout: TEST_MS }, async () => {
    const cluster = await OldCluster.prepare(history[0]);
    onTestFinished(() => cluster[Symbol.asyncDispose]());
    await populate(cluster, history, objects);
    const { hosts, cli: oldCli } = cluster;
    const before = await observeSettled(cluster);
    expect.soft(await emptyTablesOf(cluster), "registry tables without an object").toEqual([]);
    const plans = await expectedPlans(cluster, await writeManifest(cluster, objects));

    await using writers = await Writers.start(cluster);
    await writers.untilMore();
    await cluster.upgrade(CHECKOUT, async (upgraded) => {
      await writers.untilMore();
      const newest = upgraded.at(-1) as AgentProcess;
      const [old, ...otherOld] = hosts.filter((host) => !upgraded.includes(host));
      // First an upgraded agent serves the CLI under the old leader, and then the last old agent under a new leader.
      if (upgraded.length === 2) await useCli(cluster, oldCli, newest);
      if (old !== undefined && otherOld.length === 0) {
        await makeLeader(newest);
        await useCli(cluster, oldCli, old);
      }
    });
    const quiet = sleep(QUIET_MS);
    await useCli(cluster, oldCli, hosts[0]);
    const durabilityOf = async (name: string) =>
      (await cluster.request("GET", `/muster/v1/databases/sets/${name}`)).promise;
    await expect.poll(() => durabilityOf("cache"), LONG).toBe("safe");
    expect(await durabilityOf("shop"), "a cache that evicts any key").toBe("fast");
    await writers.untilMore();
    await writers.expectNoLostWrites();
    for (const [line, plan] of plans)
      for (const cli of [oldCli, MUSTER]) expect.soft(await planOf(cluster, line, cli), line).toEqual(plan);
    await quiet;
    const changes = changesBetween(before, await observe(cluster));
    const byClients = [...CLIENTS_CHANGES, ...clientsRuns(changes)];
    expect
      .soft(except(changes, ...RAISE_CHANGES, ...RESTART_CHANGES, ...byClients, TRIAL_HOST_CHANGES))
      .toEqual([]);

    const stored = snapshotIn((await hosts[0].get("/muster/v1/backup")).text);
    expect(stored).toContain(String.raw`"OSP_MODE":"\u0000`);
    expect(stored).not.toContain('"OSP_MODE":"live"');

    await runForAll(cluster, objects, "check");
    await expectAgreement(hosts);
    expectNoDivergence(hosts);
    await Promise.all(hosts.map((host) => host.stop("SIGKILL")));
    await runForAll(cluster, objects, "checkWithoutAgents");
  });
});
