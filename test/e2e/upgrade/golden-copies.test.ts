import { spawnSync } from "node:child_process";
import { existsSync, globSync } from "node:fs";
import { cp, mkdir, readFile, rename } from "node:fs/promises";
import { join } from "node:path";

import { describe, expect, onTestFinished, test } from "vitest";

import { isOlder } from "#shared/lib/compare-versions.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { untilSettled } from "#test/e2e/cluster/cluster-helpers.ts";
import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { contentsOf, GOLDEN_COPIES, unpack, type GoldenCopy } from "./golden/golden-copies.ts";
import { except, RAISE_CHANGES, RESTART_CHANGES } from "./objects/expected-changes.ts";
import { changesBetween, factsOfSnapshot, snapshotIn } from "./objects/facts.ts";
import { ALL_OBJECTS, runForAll } from "./objects/object-tables.ts";
import { readSnapshot } from "./objects/observe.ts";
import { LONG, OldCluster } from "./objects/old-cluster.ts";
import { CHECKOUT } from "./objects/releases.ts";
import { expectAgreement, expectNoDivergence, untilLevel } from "./upgrade-helpers.ts";
import { GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";

// Runs this version's agents on the data that each release stored, and restores that release's backups.

/** Records that expire, or that follow the state of processes. */
const TRANSIENT =
  /^\w+ record (?:audit|jobs|jobStages|tokens|loginTokens|runs|departures|masters|elasticNodes) /;
/** A group may replace an instance that has no disks, and its Senlin actions end. */
const GROUP_STATUS = /^\w+ record elasticClusters .* (?:status|reason|revision|updatedAt|action|nextIndex):/;

/** 0.1.0 stored database logins in clear text. */
const ENCRYPTED_LOGINS = /^changed record nodes .* user: .* to .*"sealed"/;

/** The one-off instance of the unfinished `before_release` goes when its job ends. */
const ONE_OFF_INSTANCE = /^removed record instances interrupted-release-/;

async function unpackCluster(copy: GoldenCopy): Promise<OldCluster> {
  const cluster = await OldCluster.prepare(CHECKOUT, { fleet: copy.fleet, origin: copy.history[0] });
  onTestFinished(() => cluster[Symbol.asyncDispose]());
  unpack(copy, cluster.root);
  return cluster;
}

/** Returns what a host's registry has lost or changed since the copy's backup. */
async function changesOn(host: AgentProcess, { root }: OldCluster): Promise<string[]> {
  const snapshot = snapshotIn(await readFile(join(root, "registry.backup"), "utf8"));
  const changes = changesBetween(factsOfSnapshot(snapshot), factsOfSnapshot(await readSnapshot(host)));
  const { [GROUP_NODES_TOPIC]: nodes = [], instances = [] } = JSON.parse(snapshot) as {
    [GROUP_NODES_TOPIC]?: { instance: string }[];
    instances?: { uuid: string; disks: unknown[] }[];
  };
  const replaceable = instances
    .filter(({ uuid, disks }) => disks.length === 0 && nodes.some(({ instance }) => instance === uuid))
    .map(({ uuid }) => new RegExp(`^\\w+ record instances \\S*#${uuid} `));
  return except(
    changes,
    /^added /,
    TRANSIENT,
    GROUP_STATUS,
    ONE_OFF_INSTANCE,
    ENCRYPTED_LOGINS,
    ...RAISE_CHANGES,
    ...RESTART_CHANGES,
    ...replaceable,
  );
}

// The copies have the owners and the ports that only root can give.
describe.runIf(process.getuid?.() === 0).each(GOLDEN_COPIES)("the golden copy $name", (copy) => {
  const contents = contentsOf(copy);
  const objects = contents.objects
    .map((name) => ALL_OBJECTS.find((one) => one.name === name) ?? expect.fail(`no table has ${name}`))
    .filter(({ skipReason }) => !skipReason);

  /** Starts all hosts together, and waits until they have reached this version's rules level. */
  async function startHosts(cluster: OldCluster): Promise<void> {
    for (const env of contents.hosts) await cluster.add(env);
    await Promise.all(cluster.hosts.map((host) => host.start()));
    await untilSettled(cluster.hosts);
  }

  test("opens whole when its hosts start together, and its data is restored from its backups", async () => {
    const cluster = await unpackCluster(copy);
    await startHosts(cluster);
    const { hosts } = cluster;

    for (const id of contents.unfinishedJobs) {
      const statusOf = async () => (await cluster.request("GET", `/muster/v1/jobs/${id}`)).status;
      await expect.poll(statusOf, { ...LONG, message: `job ${id}` }).toMatch(/success|error/);
    }
    const starts = join(cluster.root, "before-release-started");
    if (existsSync(starts))
      expect(await readFile(starts, "utf8"), "starts of before_release").toBe("started\n");
    expect.soft(await changesOn(hosts[0], cluster)).toEqual([]);
    await runForAll(cluster, objects, "checkData");
    await runForAll(cluster, objects, "restore");
    await expectAgreement(hosts);
    expectNoDivergence(hosts);
  });

  test.runIf(copy.name === "0.1.0")(
    "loses the database password that its stores hold in clear text",
    async () => {
      const cluster = await unpackCluster(copy);
      const filesWithPassword = () =>
        spawnSync("grep", [
          "-rl",
          "a-long-secret",
          ...globSync(`${cluster.root}/host-*/store*`),
        ]).stdout.toString();
      expect(filesWithPassword()).not.toBe("");
      await startHosts(cluster);
      await expect.poll(filesWithPassword, LONG).toBe("");
      expect(JSON.stringify(await cluster.request("GET", "/api/v1/registry/node"))).toContain(
        "a-long-secret",
      );
    },
  );

  /** Recovers the cluster on an empty host that stands in for the first. */
  async function recover(flagsFor: (cluster: OldCluster, host: AgentProcess) => Promise<string>) {
    const cluster = await unpackCluster(copy);
    const host = await cluster.add(contents.hosts[0] ?? {});
    await rename(host.dir, `${host.dir}.lost`);
    await mkdir(host.dir);
    const flags = await flagsFor(cluster, host);
    await host.start();
    await cluster.muster(`recover --uid 1 ${flags}`);
    await untilLevel([host], SUPPORTED_LEVEL);
    return cluster;
  }

  /** Asserts that the login keys decrypt a database's password. */
  async function expectLogins(cluster: OldCluster): Promise<void> {
    if (isOlder(copy.history[0], "0.3.0")) return;
    expect((await cluster.request("GET", "/muster/v1/databases/sets/cache")).password).toMatch(/^\S{16,}$/);
  }

  test("is recovered from its registry backup", async () => {
    const cluster = await recover(async ({ root }, { dir }) => {
      if (existsSync(`${dir}.lost/login-keys`))
        await cp(`${dir}.lost/login-keys`, `${dir}/login-keys`, { recursive: true });
      return `--file ${root}/registry.backup`;
    });
    // A recovery changes the fields that name hosts, and replaces the first member, its node and the login key.
    const changes = except(
      await changesOn(cluster.hosts[0], cluster),
      /^\w+ record (?:members |nodes host-1#|loginKeys )/,
    );
    expect(changes.filter((line) => /^removed record \w+ \S*#\S+ (?:id|uuid|name):/.test(line))).toEqual([]);
    await expectLogins(cluster);
  });

  // Earlier releases keep only the backups of data in the store.
  test.runIf(copy.hasStore === true && !isOlder(copy.history[0], "0.5.0"))(
    "is recovered from its encrypted backup store",
    async () => {
      const cluster = await recover(
        async ({ root }) => `--backup-path ${root}/store --backup-key-file ${root}/backup.key`,
      );
      await expectLogins(cluster);
    },
  );
});
