import { execFileSync } from "node:child_process";
import { mkdir, readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { InstanceBackupList, InstanceDetail } from "#shared/contract/workloads.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import {
  CONTAINER_COMMAND,
  CONTAINER_SKIP_REASON,
  makeRootArchive,
} from "#test/support/instances/container-image.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";

// Backs up programs and containers that never stop writing, and restores them in each way.

const LONG = { timeout: 90_000, interval: 200 };
const HAS_CONTAINERS = CONTAINER_SKIP_REASON === null;

/**
 * Prints the counter in each of these files as it finds them, and then counts on in one after the other. At any instant,
 * the first is therefore at most one ahead of the last.
 */
const counter = (...files: readonly string[]): string => `
  valueOf() { head -c 9 "$1" 2>&- | tr -d '\\0' | sed 's/^0*//' | grep . || echo 0; }
  echo found: ${files.map((file) => `$(valueOf ${file})`).join(" ")} .
  n=$(valueOf ${files[0]})
  while n=$((n + 1)); do for file in ${files.join(" ")}; do printf %09d $n 1<>$file; done; usleep 2000 2>&- || sleep 0.002; done`;

const stack = new AsyncDisposableStack();
let agents: AgentProcess[];
let own: AgentProcess;
let root: string;

const typed = (script: string) => runShellOn(own, script, root);
const shown = async (name: string) =>
  (await own.get(`/muster/v1/instances/${name}`)).json as unknown as InstanceDetail;
const backupsOf = async (name: string) =>
  (JSON.parse(await typed(`muster instances backups ${name} --json`)) as InstanceBackupList).backups;

const newestOf = async (name: string) => (await backupsOf(name))[0] ?? expect.fail(`${name} has no backup`);

async function apply(manifest: object): Promise<string> {
  await writeFile(join(root, "cluster.json"), JSON.stringify(manifest));
  return typed("muster apply -f cluster.json");
}

/** Expects that an instance has last started with counters from one instant, and returns the first. */
function restoredCountOf(name: string): Promise<number> {
  return vi.waitFor(async () => {
    const lines = (await typed(`muster logs ${name}`)).match(/(?<=found: )[\d ]+(?= \.)/g);
    const [first = 0, ...others] = (lines?.at(-1) ?? "").split(" ").map(Number);
    expect(first).toBeGreaterThan(0);
    expect(others.filter((other) => other !== first && other !== first - 1)).toEqual([]);
    return first;
  }, LONG);
}

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  ({ root } = fleet);
  const images: object[] = [
    { name: "counter", command: ["sh", "-c", counter("$DISK_0_PATH", "$DISK_1_PATH", "note")] },
  ];
  if (HAS_CONTAINERS)
    images.push({ name: "box", kind: "container", image: makeRootArchive(root), command: CONTAINER_COMMAND });
  await mkdir(join(root, "store"));
  execFileSync("age-keygen", ["-o", join(root, "backup.key")], { stdio: "ignore" });
  const settings = {
    MUSTER_IMAGES: JSON.stringify(images),
    MUSTER_DATABASE_BACKUP_PATH: join(root, "store"),
    MUSTER_DATABASE_BACKUP_ENCRYPTION_KEY_FILE: join(root, "backup.key"),
  };
  agents = await Promise.all([1, 2, 3].map(() => fleet.add(settings)));
  [own] = agents as [AgentProcess];
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
});
afterAll(() => stack.disposeAsync());

test("a program's disks and directory are backed up unasked, at one instant, and come back in place and as a copy", async () => {
  const program = { image: "counter", memory: "128M", disks: ["1G", "1G"] };
  await apply({ instances: { app: program, cache: { ...program, backup_interval_h: 0 } } });
  await expect.poll(() => backupsOf("app"), LONG).toMatchObject([{ kind: "scheduled", encrypted: true }]);
  expect(await typed("muster instances snapshot app")).toMatch(/writes paused for \d+\.\d+ s/);
  await typed(
    "muster instances create app2 --from app --backup-every 0; muster instances restore app --force",
  );
  expect(await restoredCountOf("app")).toBe(await restoredCountOf("app2"));
  expect([(await shown("app")).backup_interval_h, await backupsOf("cache")]).toEqual([24, []]);

  const { uuid, host } = await shown("app");
  const directory = join(agents.find(({ name }) => name === host)?.dir ?? "", "persist/instances", uuid);
  await typed(`muster instances stop app; rm -r ${directory}; muster instances start app || true`);
  await typed("muster instances restore app --force; muster instances start app");
  expect(await restoredCountOf("app")).toBe(await restoredCountOf("app2"));
  await typed("for name in app app2 cache; do muster instances delete $name --force --yes --no-backup; done");
});

test.runIf(HAS_CONTAINERS)(
  "a container's volumes are backed up at one instant, without their free space",
  async () => {
    const filling = `[ -e /a/kept ] || { head -c 8000000 /dev/urandom >/a/kept; head -c 60000000 /dev/urandom >/b/gone; sync; rm /b/gone; sync; }`;
    const params = { do: `${filling}; ${counter("/a/n", "/b/n", "/c/n")}` };
    const volumes = { "/a": "1G", "/b": "1G", "/c": "20G" };
    await apply({
      instances: { shop: { image: "box", memory: "256M", volumes, params, backup_interval_h: 0 } },
    });
    await expect.poll(() => typed("muster logs shop"), LONG).toContain("found: 0 0 0");
    await typed("muster instances snapshot shop");
    const { id, bytes, guest } = await newestOf("shop");
    expect([guest, Math.round(bytes / 1e6)]).toEqual(["frozen", 8]);
    await typed("muster instances create shop2 --from shop");
    const count = await restoredCountOf("shop2");

    const byHand = `cd store/instances/${id}; age -d -i ${root}/backup.key disks.tar.zst.age | tar --zstd -xf - -C ${root}
    /sbin/e2fsck -fn ${root}/disk-0 >/dev/null 2>&1 && /sbin/debugfs -R 'cat /data/n' ${root}/disk-0 2>/dev/null`;
    expect(Number(await typed(byHand))).toBe(count);

    await typed("muster instances stop shop2; muster instances snapshot shop2");
    const stopped = await newestOf("shop2");
    expect(stopped.guest).toBe("stopped");
    await typed(`muster instances restore shop ${stopped.id} --force`);
    expect(await restoredCountOf("shop")).toBeGreaterThan(count);
    await typed("for name in shop shop2; do muster instances delete $name --force --yes --no-backup; done");
  },
);

test.runIf(IS_EXTENDED)(
  "a scaling group's instances come back from an export, and on another host from a backup",
  async () => {
    await apply({
      scaling_groups: { web: { image: "counter", memory: "64M", disks: ["1G", "1G"], size: 3 } },
    });
    const members = await Promise.all(["web-1", "web-2", "web-3"].map(shown));
    const [near, far] = [own, agents[2]].map(
      (agent) => members.find(({ host }) => host === agent?.name)?.name ?? "",
    ) as [string, string];
    await typed(
      `muster instances export ${near} --to ${own.name} --yes; muster instances restore ${near} --export --force`,
    );
    await typed(`muster instances import copy --from ${near} --on ${own.name}`);
    expect(await restoredCountOf("copy")).toBeGreaterThan(0);

    await typed(
      `muster instances snapshot ${far}; muster instances create twin --from ${far} --on ${own.name}`,
    );
    await agents[2]?.stop("SIGKILL");
    await expect.poll(async () => (await shown(far)).status, LONG).toBe("ERROR_nodedown");
    const { id } = await newestOf(far);
    const directory = join(root, "store/instances", id);
    expect((await readdir(directory)).toSorted()).toEqual([
      "backup.json",
      "disks.tar.zst.age",
      "home.tar.zst.age",
      "settings.json.age",
    ]);
    await typed(`cd ${directory}; cp disks.tar.zst.age ${root}; printf damage 1<>disks.tar.zst.age`);
    await expect(typed(`muster instances restore ${far} --force`)).rejects.toThrow("is damaged");
    expect(await typed("muster status")).toContain(`${far} has lost its disks`);
    await typed(`cp disks.tar.zst.age ${directory}; muster instances restore ${far} --force`);
    expect(await restoredCountOf(far)).toBe(await restoredCountOf("twin"));
    const restored = await shown(far);
    expect(restored).toMatchObject({
      uuid: members.find(({ name }) => name === far)?.uuid,
      scaling_group: "web",
    });
    await expect.poll(() => typed("muster scaling-groups"), LONG).toMatch(/web +running/);

    // The former host has newer data than the backup.
    await agents[2]?.start();
    await expect.poll(() => typed(`muster instances retained ${far}`), LONG).toContain(agents[2]?.name);
  },
);
