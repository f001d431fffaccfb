import { execFileSync } from "node:child_process";
import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import type { MemberList } from "#shared/contract/native-api.ts";
import type { VolumeBackupList, VolumeDetail } from "#shared/contract/volumes.ts";
import {
  formCluster,
  killProcessesUnder,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import {
  CONTAINER_COMMAND,
  CONTAINER_SKIP_REASON,
  makeRootArchive,
} from "#test/support/instances/container-image.ts";
import { commandsOf, mentioned, printed } from "#test/support/manual/doc-commands.ts";

// Backs up named volumes that containers use, and restores them in place, on another host, and on new hosts.

const LONG = { timeout: 60_000, interval: 250 };
const BOX = { image: "box", memory: "128M", stop_timeout_s: 1 };

describe.skipIf(CONTAINER_SKIP_REASON !== null)("backups of named volumes", () => {
  const stack = new AsyncDisposableStack();
  let fleet: TestFleet;
  let settings: Record<string, string>;
  let agents: AgentProcess[];

  const typed = (script: string) => runShellOn(agents[0] as AgentProcess, script, fleet.root);
  const inside = async (name: string, script: string): Promise<string> => {
    await vi.waitFor(() => typed(`muster instances exec ${name} -- true </dev/null`), LONG);
    return (await typed(`muster instances exec ${name} -- sh -ec '${script}' </dev/null`)).trim();
  };
  const apply = async (manifest: object): Promise<string> => {
    await writeFile(join(fleet.root, "cluster.json"), JSON.stringify(manifest));
    return typed("muster apply -f cluster.json");
  };
  const shown = async (name: string) =>
    JSON.parse(await typed(`muster volumes show ${name} --json`)) as VolumeDetail;
  const backupsOf = async (name: string) =>
    (JSON.parse(await typed(`muster volumes backups ${name} --json`)) as VolumeBackupList).backups;
  const untilRedundant = (name: string) =>
    expect.poll(() => shown(name), LONG).toMatchObject({ state: "two_copies" });
  const lose = async (agent: AgentProcess): Promise<void> => {
    agents = agents.filter((one) => one !== agent);
    await agent.stop("SIGKILL");
    await killProcessesUnder(agent.dir);
  };

  beforeAll(async () => {
    fleet = stack.use(await TestFleet.create());
    const { root } = fleet;
    await mkdir(join(root, "store"));
    execFileSync("age-keygen", ["-o", join(root, "backup.key")], { stdio: "ignore" });
    const images = [
      { name: "box", kind: "container", image: makeRootArchive(root), command: CONTAINER_COMMAND },
    ];
    settings = {
      MUSTER_IMAGES: JSON.stringify(images),
      MUSTER_DATABASE_BACKUP_PATH: join(root, "store"),
      MUSTER_DATABASE_BACKUP_ENCRYPTION_KEY_FILE: join(root, "backup.key"),
    };
    agents = await Promise.all([1, 2, 3].map(() => fleet.add(settings)));
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
  });
  afterAll(() => stack.disposeAsync());

  test("a volume is backed up unasked and at one instant, and its restore reaches the replica", async () => {
    const shop = { ...BOX, volumes: { "/data": "uploads" } };
    await apply({ volumes: { uploads: { size: "64M" } }, instances: { shop, worker: shop } });
    await expect
      .poll(() => backupsOf("uploads"), LONG)
      .toMatchObject([{ kind: "scheduled", encrypted: true }]);
    expect(await typed("muster backup list")).toMatch(/volume +uploads +present +24 h/);

    await inside("shop", "chmod 1777 /data");
    const [snapshot, list, restore] = commandsOf(printed("RESTORE", "muster volumes snapshot"), 3);
    await typed(snapshot);
    expect(await typed(list)).toMatch(/uploads +snapshot/);
    expect(await inside("shop", "stat -c %a /data"), "the mode of an empty volume").toBe("1777");

    // Nothing syncs these files, and at any instant the first is at most one ahead of the second.
    const count = "n=0; while n=$((n + 1)); do for f in a b; do printf %09d $n 1<>/data/$f; done; done";
    await inside("worker", `echo kept >/data/file; (${count}) >/dev/null 2>&1 </dev/null & sleep 1`);
    expect(await typed("muster volumes snapshot uploads")).toMatch(/writes paused for/);
    await typed("muster volumes grow uploads 128M");
    const mibOf = async () => (Number(await inside("shop", "stat -f -c %b /data")) * 4096) / 2 ** 20;
    await expect.poll(() => mibOf().catch(() => 0), LONG).toBeGreaterThan(64);
    await inside("shop", "rm /data/file; echo later >/data/later; sync");

    const directory = `store/instances/${(await backupsOf("uploads"))[0]?.id}`;
    await typed(`cp ${directory}/disks.tar.zst.age .; printf damage 1<>${directory}/disks.tar.zst.age`);
    await expect(typed("muster volumes restore uploads --force")).rejects.toThrow("is damaged");
    await typed(`mv disks.tar.zst.age ${directory}`);
    await expect(typed("muster volumes restore uploads")).rejects.toThrow("--force");
    expect(await inside("shop", "cat /data/later")).toBe("later");

    await typed(restore);
    const read = "ls /data; cat /data/file /data/a; echo; cat /data/b";
    const restored = await inside("worker", read);
    const [first = 0, second = 0] = restored.split("\n").slice(-2).map(Number);
    expect(restored).toMatch(/^a\nb\nfile\nkept\n/);
    expect([second > 0, [0, 1].includes(first - second)]).toEqual([true, true]);
    expect(await mibOf()).toBeGreaterThan(64);

    await untilRedundant("uploads");
    await typed("muster volumes move uploads");
    expect(await inside("shop", read)).toBe(restored);
    await typed("for name in shop worker; do muster instances delete $name --force --yes; done");
  });

  test("a deleted volume comes back from its final backup", async () => {
    await typed(
      "mkdir files; echo final >files/note; muster volumes create notes --size 32M; muster volumes import notes files",
    );
    await typed("muster volumes delete notes --force");
    expect(await typed("muster backup leftovers")).toMatch(/^volume\S+ +notes/m);
    const [{ id } = expect.unreachable()] = await backupsOf("notes");
    await expect(typed(`muster instances create copy --from ${id}`)).rejects.toThrow("a named volume");
    await typed(
      `muster volumes create notes --size 16M; ${mentioned("muster volumes restore NAME ID", { NAME: "notes", ID: id })} --force`,
    );
    expect(await typed("muster volumes export notes notes.tar >/dev/null; tar -xOf notes.tar ./note")).toBe(
      "final\n",
    );
    await typed(`muster volumes delete-backup ${id} --yes; muster volumes delete notes --force --no-backup`);
    expect(await backupsOf("notes")).not.toContainEqual(expect.objectContaining({ id }));
  });

  test("lost volumes come back with their users, after a host's removal and after a recovery on a new host", async () => {
    const single = { size: "32M", replicas: 1 };
    await apply({
      volumes: { orders: single, photos: single, cache: { ...single, backup_interval_h: 0 } },
      instances: { app: { ...BOX, volumes: { "/orders": "orders", "/photos": "photos", "/own": single } } },
      scaling_groups: { web: { ...BOX, volumes: { "/orders": "orders", "/cache": "cache" } } },
    });
    await inside("app", "for name in orders photos own; do echo $name >/$name/file; done");
    await typed(
      "muster volumes snapshot orders; muster volumes snapshot photos; muster instances snapshot app",
    );
    const expectRestore = async (): Promise<void> => {
      await expect
        .poll(() => typed("muster status || true"), LONG)
        .toContain("muster volumes restore orders --force");
      await typed("muster backup restore-lost --force");
      expect(await inside("app", "cat /orders/file /photos/file /own/file")).toBe("orders\nphotos\nown");
      expect(await shown("cache")).toMatchObject({ state: "lost" });
      await typed(`${mentioned("muster volumes restore NAME --empty", { NAME: "cache" })} --force`);
      expect(await inside("web-1", "cat /orders/file; ls /cache")).toBe("orders");
      expect(await typed("muster backup restore-lost")).toContain("no data is lost");
    };

    const { host } = await shown("orders");
    await lose(agents.find(({ name }) => name === host) ?? expect.unreachable());
    await vi.waitFor(() => typed(`muster remove ${host} --force --yes`), LONG);
    await expectRestore();

    await typed("muster backup save registry.backup");
    const { members } = (await (agents[0] as AgentProcess).get("/muster/v1/members"))
      .json as unknown as MemberList;
    for (const agent of agents) await lose(agent);
    agents = [await fleet.add(settings)];
    await agents[0]?.start();
    await typed(`muster recover --file ${fleet.root}/registry.backup --uid ${members[0]?.uid}`);
    await vi.waitFor(() => typed(`muster remove ${members[1]?.name} --force --yes`), LONG);
    await expectRestore();
  });
});
