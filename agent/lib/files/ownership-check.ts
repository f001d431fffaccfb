import { access, constants, readFile, stat } from "node:fs/promises";

/** A user and a check of that user's file permissions; `mode` is as in access(2). */
interface Actor {
  readonly uid: number | undefined;
  readonly canAccess: (path: string, mode: number) => Promise<boolean>;
}

const SELF: Actor = {
  uid: process.getuid?.(),
  canAccess: (path, mode) =>
    access(path, mode).then(
      () => true,
      () => false,
    ),
};

/**
 * Describes the first path that is inaccessible because another user owns it, or returns null. Missing paths are
 * skipped. A common cause is that the agent was once started as root.
 */
export async function findOwnershipProblem(
  paths: readonly string[],
  as: Actor = SELF,
): Promise<string | null> {
  for (const path of paths) {
    const owner = await foreignOwnerOf(path, as);
    if (owner !== null) return `${path} belongs to ${owner}`;
  }
  return null;
}

async function foreignOwnerOf(path: string, { uid, canAccess }: Actor): Promise<string | null> {
  const found = await stat(path).catch(() => null);
  if (found === null || found.uid === uid) return null;
  const needed = found.isDirectory() ? constants.R_OK | constants.W_OK | constants.X_OK : constants.R_OK;
  return (await canAccess(path, needed)) ? null : nameOfUser(found.uid);
}

/** Looks up a user name in passwd(5). Falls back to the uid, as for users from a directory service. */
export async function nameOfUser(uid: number): Promise<string> {
  const lines = (await readFile("/etc/passwd", "utf8").catch(() => "")).split("\n");
  const name = lines.find((line) => line.split(":")[2] === String(uid))?.split(":")[0];
  return name ?? `the user ${uid}`;
}
