import { spawnSync } from "node:child_process";
import { readdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, test } from "vitest";

import type { StoredIncarnationList } from "#shared/contract/backup-incarnations.ts";
import type { BackupList, DatabaseAccess } from "#shared/contract/databases.ts";
import { RedisClient } from "#test/integration/engines/database-clients.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

const LONG = { timeout: 90_000, interval: 200 };
const HAS_AGE = spawnSync("age", ["--version"]).status === 0;

test.runIf(HAS_AGE)(
  "production restores neither a drill's backup nor a changed one, and deletes the drill's",
  async () => {
    await using fleet = await TestFleet.create();
    const { root } = fleet;
    const [store, key] = [join(root, "store"), join(root, "backup.key")];
    spawnSync("age-keygen", ["-o", key]);
    const env = { MUSTER_DATABASE_BACKUP_PATH: store, MUSTER_DATABASE_BACKUP_ENCRYPTION_KEY_FILE: key };
    const [production, drill] = [await fleet.add(env), await fleet.add(env)];
    const on = (host: AgentProcess, script: string) => runShellOn(host, `exec 2>&1\n${script}`, root);
    const json = async <T>(host: AgentProcess, command: string) =>
      JSON.parse(await runShellOn(host, `${command} --json`, root)) as T;
    const who = async (host: AgentProcess, value?: string, name = "shop") => {
      const { user, password, port } = await json<DatabaseAccess>(host, `muster databases show ${name}`);
      await using client = new RedisClient({ name: user ?? "", password: password ?? "" });
      if (value !== undefined) await client.write(`${host.address}:${port}`, "who", value);
      return await client.read(`${host.address}:${port}`, "who");
    };
    const backUp = async (host: AgentProcess, value: string) => {
      await who(host, value);
      return (await on(host, "muster databases backup shop")).trim().split(" ").at(-1) ?? "";
    };
    const incarnations = async (host: AgentProcess) =>
      (await json<StoredIncarnationList>(host, mentioned("muster backup incarnations"))).incarnations;

    await production.start();
    await formCluster([production]);
    await on(production, "muster config set database.backup_interval_h=0; muster databases create shop");
    await backUp(production, "production");
    const before = (await readdir(join(store, "registry")).catch(() => [])).length;
    await on(production, "echo x | muster secrets set marker");
    await expect
      .poll(async () => (await readdir(join(store, "registry"))).length, LONG)
      .toBeGreaterThan(before);
    await expect
      .poll(async () => (await readdir(join(store, "registry"))).join(), LONG)
      .not.toContain("unfinished");

    await production.stop();
    await drill.start();
    const recover = `muster recover --backup-path ${store} --backup-key-file ${key} --uid 1`;
    expect(await on(drill, recover)).not.toContain("warning: backup");
    await expect
      .poll(() => on(drill, "muster databases restore shop --force"), LONG)
      .toContain("was restored");
    expect(await who(drill)).toBe("production");
    await backUp(drill, "drill");
    await expect.poll(async () => (await incarnations(drill))[0], LONG).toMatchObject({ incarnation: 2 });
    await drill.stop();

    await production.start();
    await expect.poll(() => who(production), LONG).toBe("production");
    expect(await on(production, "muster databases backups")).toContain("another incarnation's");
    expect(await on(production, "muster databases restore shop --force")).toMatch(
      /warning: .* such as a drill/,
    );
    expect(await who(production)).toBe("production");

    const changed = await backUp(production, "changed");
    const path = join(store, changed, "backup.json");
    await writeFile(path, (await readFile(path, "utf8")).replace('"memoryBytes": ', '"memoryBytes": 1'));
    expect(await on(production, "muster databases create copy --from shop")).toMatch(
      /warning: .* not authenticated/,
    );
    expect(await who(production, undefined, "copy")).toBe("production");
    expect(await on(production, `muster databases restore shop ${changed} --force`)).toContain(
      "not authenticated",
    );
    expect(await who(production)).toBe("changed");

    const third = await fleet.add(env);
    await third.start();
    await expect(on(third, `${recover} --dry-run`)).rejects.toMatchObject({
      stdout: expect.stringContaining("choose one with --backup ID"),
    });

    const { tag = "" } = (await incarnations(production)).find(({ relation }) => relation === "other") ?? {};
    const deletion = mentioned("muster backup delete-incarnation TAG").replace("TAG", tag);
    await expect(on(production, deletion)).rejects.toMatchObject({
      stdout: expect.stringContaining("use --force"),
    });
    expect(await on(production, `${deletion} --force`)).toMatch(/deleted \d+ backups/);
    expect((await incarnations(production)).map(({ relation }) => relation)).toEqual(["current"]);
    const { backups } = await json<BackupList>(production, "muster databases backups");
    expect(backups.map(({ owner }) => owner)).toEqual(["own", "own"]);

    await production.stop();
    for (const id of await readdir(join(store, "registry"))) {
      const manifest = join(store, "registry", id, "backup.json");
      await writeFile(manifest, (await readFile(manifest, "utf8").catch(() => "")).replace('"mac"', '"was"'));
    }
    expect(await on(third, recover)).toMatch(/warning: backup \S+ is not authenticated/);
  },
  400_000,
);

test("apply uploads an image's file again when no host has it", async () => {
  await using fleet = await TestFleet.create();
  const host = await fleet.add();
  await host.start();
  await formCluster([host]);
  await writeFile(join(fleet.root, "app"), "#!/bin/sh\n");
  const apply = (flags = "") =>
    runShellOn(host, `echo 'images: { app: { file: app } }' | muster apply -f - ${flags}`, fleet.root);
  await apply();
  await rm(join(host.dir, "image-files"), { recursive: true });
  expect(await apply("--dry-run")).toContain("would upload 1 image file");
  expect(await apply()).toContain("uploaded 1 image file that no host had");
  expect(await apply()).toContain("nothing to change");
}, 120_000);
