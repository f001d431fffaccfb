import { chown, mkdtemp, readlink, rm, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";

import type { SystemUser } from "#agent/host/supervision/run-as-user.ts";

// The secret files of an instance that has no systemd unit. They are kept in memory, in a private directory that a link
// in the instance's state directory names.

const PREFIX = "/dev/shm/muster-secrets-";

/** Writes files, given in base64, and returns their directory. Writes nothing if there are none. */
export async function writeSecretFiles(
  link: string,
  files: Readonly<Record<string, string>>,
  user: SystemUser | null,
): Promise<string> {
  if (Object.keys(files).length === 0) return "";
  const directory = await mkdtemp(PREFIX);
  await symlink(directory, link);
  for (const [name, data] of Object.entries(files))
    await writeFile(join(directory, name), data, { encoding: "base64", mode: 0o400, flag: "wx" });
  if (user !== null)
    for (const name of [...Object.keys(files), "."]) await chown(join(directory, name), user.uid, user.gid);
  return directory;
}

export async function removeSecretFiles(link: string): Promise<void> {
  const directory = await readlink(link).catch(() => "");
  // A link that goes on with `/..` or a subdirectory could lead anywhere.
  const isOwn = directory.startsWith(PREFIX) && !directory.includes("/", PREFIX.length);
  if (isOwn) await rm(directory, { recursive: true, force: true });
  await rm(link, { force: true });
}
