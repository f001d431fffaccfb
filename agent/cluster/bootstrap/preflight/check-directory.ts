import { randomUUID } from "node:crypto";
import { access, constants, lstat, open, rm, stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { pathError } from "#agent/lib/path-error.ts";
import type { CheckDirectory } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** Minimum free disk space; the registry log alone needs this much. */
const FREE_BYTES_MIN = 16 * 1024 * 1024;
const DIRECTORY_MODE = 0o750;

/** Creates the directory if allowed, writes, syncs and deletes a test file in it, and checks the free space. */
export const probeDirectory: CheckDirectory = (path, { mayCreate }) =>
  withPathError(path, async () => {
    if (mayCreate) await makeDirectory(path, DIRECTORY_MODE);
    else await requireDirectory(path);
    const probe = join(path, `.muster-${randomUUID()}`);
    try {
      await using file = await open(probe, "wx", 0o600);
      await file.writeFile("muster was here to see whether it can write\n");
      await file.sync();
    } finally {
      await rm(probe, { force: true });
    }
    return checkSpace(path);
  });

/** Checks permissions and free space where the directory is or would be, without writing. Used for dry runs. */
export const inspectDirectory: CheckDirectory = (path, { mayCreate }) =>
  withPathError(path, async () => {
    if (!mayCreate) await requireDirectory(path);
    const directory = await nearestDirectory(resolve(path));
    await access(directory, constants.W_OK | constants.X_OK);
    return checkSpace(directory);
  });

/** Requires an existing directory: creating it while its disk is unmounted would fill the parent file system. */
async function requireDirectory(path: string): Promise<void> {
  if (!(await stat(path)).isDirectory()) throw new PathProblem("ENOTDIR", `${path} is not a directory`);
}

async function nearestDirectory(path: string): Promise<string> {
  try {
    const found = await stat(path);
    if (found.isDirectory()) return path;
    throw new PathProblem("ENOTDIR", `${path} is not a directory`);
  } catch (error) {
    if (errorCode(error) !== "ENOENT" || dirname(path) === path) throw error;
    const dangling = await lstat(path).catch(() => null);
    if (dangling !== null) throw new PathProblem("ENOENT", `${path} is a broken symbolic link`);
    return nearestDirectory(dirname(path));
  }
}

async function checkSpace(directory: string): Promise<{ totalBytes: number }> {
  const { totalBytes, freeBytes, hasFreeFiles } = await readDiskSpace(directory);
  if (totalBytes === 0) throw new PathProblem("ENOENT", "the file system reports a total size of 0 bytes");
  if (freeBytes < FREE_BYTES_MIN) {
    const text = `the file system has ${freeBytes} bytes free, but at least ${FREE_BYTES_MIN} are needed`;
    throw new PathProblem("ENOSPC", text);
  }
  if (!hasFreeFiles) throw new PathProblem("ENOSPC", "the file system has no free inodes");
  return { totalBytes };
}

/** A directory problem found before a system call fails for it, with the error code that the call would give. */
class PathProblem extends Error {
  readonly code: string;

  constructor(code: string, text: string) {
    super(`${code}: ${text}`);
    this.code = code;
  }
}

async function withPathError<T>(path: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    throw pathError(path, error, ADVICE_BY_ERRNO[errorCode(error) ?? ""] ?? "choose another path");
  }
}

const PERMISSION_ADVICE = "make the directory writable by the agent's user, or choose another path";
const NO_SPACE_ADVICE = "free up disk space, or choose another path";
const FILE_EXISTS_ADVICE = "remove the conflicting file, or choose another path";

const ADVICE_BY_ERRNO: Readonly<Record<string, string>> = {
  ENOENT: "mount the disk, create the directory, or choose another path",
  EACCES: PERMISSION_ADVICE,
  EPERM: PERMISSION_ADVICE,
  EROFS: "mount the file system read-write, or choose another path",
  ENOSPC: NO_SPACE_ADVICE,
  EDQUOT: NO_SPACE_ADVICE,
  EEXIST: FILE_EXISTS_ADVICE,
  ENOTDIR: FILE_EXISTS_ADVICE,
};
