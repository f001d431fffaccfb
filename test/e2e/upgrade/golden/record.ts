import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, globSync } from "node:fs";
import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { constants, zstdCompressSync } from "node:zlib";

import { expect, test } from "vitest";

import { isOlder } from "#shared/lib/compare-versions.ts";
import { objectsOf, populate } from "#test/e2e/upgrade/objects/object-tables.ts";
import { LONG, OldCluster } from "#test/e2e/upgrade/objects/old-cluster.ts";
import { nameIn } from "#test/e2e/upgrade/objects/releases.ts";
import { killProcessesUnder, leaderOf, processesUnder } from "#test/support/fleet/agent-processes.ts";

import { GOLDEN_COPIES, pathOf, WINDOW_LOG, type Contents, type GoldenCopy } from "./golden-copies.ts";

// `npm run golden` records each golden copy that has no archive yet. It needs root, and the programs of .ci/setup.
// Vitest runs it, because the tables of objects use its assertions.

/** Returns the hosts' backup settings. No backup may expire, however much later a test opens the copy. */
function backupSettings({ root, version }: OldCluster, { hasStore }: GoldenCopy): Record<string, string> {
  if (isOlder(version, "0.3.0")) return {};
  const kept = { MUSTER_DATABASE_BACKUP_INTERVAL_H: "0", MUSTER_DATABASE_BACKUP_KEEP_DAYS: "36500" };
  if (hasStore !== true) return kept;
  execFileSync("age-keygen", ["-o", join(root, "backup.key")], { stdio: "ignore" });
  return {
    ...kept,
    MUSTER_DATABASE_BACKUP_PATH: join(root, "store"),
    MUSTER_DATABASE_BACKUP_ENCRYPTION_KEY_FILE: join(root, "backup.key"),
  };
}

/** Applies a manifest, and returns its job once its `before_release` runs. That command never ends. */
async function startRelease(cluster: OldCluster): Promise<number> {
  const started = join(cluster.root, "before-release-started");
  const before_release = ["/bin/sh", "-c", `echo started >>${started}; exec sleep infinity`];
  const manifest = {
    scaling_groups: { interrupted: { image: "idle", size: 1, memory: "128M", before_release } },
  };
  const file = await cluster.writeFile("interrupted.json", JSON.stringify(manifest));
  const { job } = JSON.parse(await cluster.muster(`apply -f ${file} --no-wait --json`));
  await expect.poll(() => existsSync(started), LONG).toBe(true);
  return job;
}

/** Freezes a follower, and returns a running job that waits for it. The follower's log also ends before the others'. */
async function startBlockedJob(cluster: OldCluster): Promise<number> {
  const [, second, third] = cluster.hosts;
  const frozen = (await leaderOf(cluster.hosts)) === second ? third : second;
  await cluster.muster(
    `instances create unfinished --image program --memory 128M --stopped --on ${frozen.name}`,
  );
  frozen.signal("SIGSTOP");
  const job = await cluster.request("PUT", "/2/instances/unfinished/startup");
  await expect
    .poll(() => cluster.request("GET", `/2/jobs/${job}`), LONG)
    .toMatchObject({ status: "running" });
  return Number(job);
}

/** Kills the agents. The workloads may stop in order, because a `fast` database saves its data only then. */
async function cutPower({ hosts, root }: OldCluster): Promise<void> {
  await Promise.all(hosts.map((host) => host.stop("SIGKILL")));
  const isDatabase = async (pid: number) =>
    /^(?:redis-server|tarantool|postgres)/.test(await readFile(`/proc/${pid}/comm`, "utf8").catch(() => ""));
  const databases = async () => {
    const pids = await processesUnder(root);
    const found = await Promise.all(pids.map(isDatabase));
    return pids.filter((_, at) => found[at]);
  };
  for (const pid of await processesUnder(root)) spawnSync("kill", [String(pid)]);
  await expect.poll(databases, LONG).toEqual([]);
  await expect.poll(() => killProcessesUnder(root).then(() => processesUnder(root)), LONG).toEqual([]);
}

/** Files that describe the recording machine or its processes, and that an agent creates again. */
const LEFT_OUT = ["starts", "hardware.json", "checks.json"];

async function archive({ root }: OldCluster): Promise<Buffer> {
  const flags = ["-c", "--sparse", "--sort=name", "--numeric-owner", "--warning=no-file-ignored"];
  const names = [...LEFT_OUT.map((name) => `--exclude=${name}`), ...(await readdir(root))];
  const tar = execFileSync("tar", [...flags, ...names], { cwd: root, maxBuffer: 2 ** 30 });
  const params = {
    [constants.ZSTD_c_compressionLevel]: 17,
    [constants.ZSTD_c_windowLog]: WINDOW_LOG,
    [constants.ZSTD_c_enableLongDistanceMatching]: 1,
  };
  return zstdCompressSync(tar, { params });
}

function countRecords(backup: string): Record<string, number> {
  const tables = Object.entries(JSON.parse(backup.slice(backup.indexOf("\n"))) as object);
  return Object.fromEntries(
    tables.flatMap(([name, rows]) => (Array.isArray(rows) ? [[name, rows.length]] : [])),
  );
}

for (const copy of GOLDEN_COPIES.filter((one) => !existsSync(pathOf(one, "tar.zst"))))
  test(`records ${copy.name}.tar.zst`, async () => {
    const { history, fleet, without = [] } = copy;
    const objects = objectsOf(history).filter(
      ({ name, isLarge }) => isLarge !== true && !without.includes(name),
    );
    expect(objects.flatMap(({ skipReason }) => skipReason ?? [])).toEqual([]);
    await using cluster = await OldCluster.prepare(history[0], { fleet });
    await populate(cluster, history, objects, backupSettings(cluster, copy));
    const { version, root } = cluster;

    if (copy.hasStore === true && !isOlder(version, "0.5.0")) {
      const stored = () => globSync("store/**/registry*", { cwd: root });
      await expect.poll(stored, { ...LONG, timeout: 120_000 }).not.toEqual([]);
    }
    const unfinishedJobs = [
      ...(isOlder(version, "0.5.0") ? [] : [await startRelease(cluster)]),
      ...(isOlder(version, "0.2.0") ? [] : [await startBlockedJob(cluster)]),
    ];
    const { status, text } = await cluster.hosts[0].get("/muster/v1/backup");
    expect(status, text).toBe(200);
    await cutPower(cluster);
    await cluster.writeFile("registry.backup", text);

    const images = nameIn(version, "MUSTER_IMAGES");
    const hosts = cluster.hosts.map(({ env: { [images]: MUSTER_IMAGES, ...env } }) =>
      MUSTER_IMAGES === undefined ? env : { ...env, MUSTER_IMAGES },
    );
    const names = objects.map(({ name }) => name);
    const contents: Contents = { objects: names, unfinishedJobs, records: countRecords(text), hosts };
    await writeFile(pathOf(copy, "json"), `${JSON.stringify(contents, null, 2)}\n`);
    await writeFile(pathOf(copy, "tar.zst"), await archive(cluster));
  });
