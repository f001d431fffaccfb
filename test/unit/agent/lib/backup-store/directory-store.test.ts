import { spawnSync } from "node:child_process";
import { chmod, chown, mkdir, mkdtemp, readdir, rm, symlink, utimes, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { checkBackupPath } from "#agent/cli/diagnosis/backup-path-check.ts";
import { DirectoryStore } from "#agent/lib/backup-store/directory-store.ts";
import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import { DATABASE_BACKUPS } from "#agent/databases/backups/peer-transfer.ts";

let [root, dataDir, share, path] = ["", "", "", ""];

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-backups-"));
  [dataDir, share] = [join(root, "data"), join(root, "the share")];
  path = join(share, "backups");
  for (const directory of [dataDir, share]) await mkdir(directory);
});
afterEach(() => rm(root, { recursive: true }));

test("a share in fstab has to be mounted, also behind a link", async () => {
  const fstab = join(root, "fstab");
  const line = `nas:/backups\t${root}/the\\040share/ nfs nofail 0 0\n`;
  await symlink(share, join(root, "link"));
  const directory = new BackupDirectory({ path: join(root, "link", "backups"), dataDir, fstab });
  await writeFile(fstab, `/dev/a / ext4 defaults\n#${line}nas:/other ${root}/the nfs defaults\n`);
  expect(await directory.checkWritable()).toBeNull();
  await writeFile(fstab, line);
  expect(await directory.checkWritable()).toContain(`${share} is not mounted`);
  expect(await readdir(share)).toEqual([]);
});

test("a share that was mounted before has to be mounted, until its record is deleted", async ({ skip }) => {
  if (spawnSync("mount", ["-t", "tmpfs", "tmpfs", share]).status !== 0) skip();
  const use = () => new DirectoryStore(DATABASE_BACKUPS, { directory: path, dataDir }).missingBytesFor(1);
  await use()
    .then(use)
    .finally(() => spawnSync("umount", [share]));
  await expect(use()).rejects.toThrow(`${share} is not mounted`);
  expect(await readdir(share)).toEqual([]);
  const [advice = ""] = await checkBackupPath(path, dataDir);
  await rm(/delete (\S+)/.exec(advice)?.[1] ?? "");
  await use();
});

test("a file in place of the directory is reported", async () => {
  await writeFile(path, "");
  expect(await new BackupDirectory({ path, dataDir }).checkWritable()).toContain("ENOTDIR");
  expect(await checkBackupPath(path, dataDir)).toEqual([expect.stringContaining("ENOTDIR")]);
});

test.runIf(process.getuid?.() === 0)(
  "root checks the directory with the permissions of the agent's user",
  async () => {
    const unprivilegedId = 65_534;
    for (const directory of [root, share]) await chmod(directory, 0o755);
    await chown(dataDir, unprivilegedId, unprivilegedId);
    expect(await checkBackupPath(path, dataDir)).toEqual([expect.stringContaining("EACCES")]);
    await chown(share, unprivilegedId, unprivilegedId);
    expect(await checkBackupPath(path, dataDir)).toEqual([]);
    expect(await readdir(share)).toEqual([]);
  },
);

test("a sweep deletes only its own unfinished backups", async () => {
  for (const name of ["ours", "ours.unfinished", "theirs.unfinished"]) {
    await mkdir(join(share, name));
    await utimes(join(share, name), 1, 1);
  }
  await new DirectoryStore(DATABASE_BACKUPS, { directory: share, dataDir }).sweep((id) => id === "ours");
  expect(await readdir(share)).toEqual(["ours", "theirs.unfinished"]);
});
