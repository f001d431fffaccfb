import { execFile } from "node:child_process";
import { stat } from "node:fs/promises";
import { promisify } from "node:util";

import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

const PROBE_MS_MAX = 10_000;

/** Creates and removes a directory as the given user, and prints the error code. Mode bits do not show ACLs or what a file server allows. */
const PROBE = `
const [directory, uid, gid] = process.argv.slice(1), fs = require("node:fs");
if (process.getuid() !== +uid) {
  try { process.initgroups(+uid, +gid); } catch { process.setgroups([]); }
  process.setgid(+gid);
  process.setuid(+uid);
}
try { fs.rmdirSync(fs.mkdtempSync(directory + "/.muster-probe-")); } catch (error) { process.stdout.write(error.code); }`;

/** Returns the reasons why the agent, running as the owner of its data directory, cannot store backups in `path`. */
export async function checkBackupPath(path: string, dataDir: string): Promise<readonly string[]> {
  const caller = { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 };
  const owner = await stat(dataDir).catch(() => null);
  // A missing data directory is not an error: the service manager creates it.
  if (owner === null && isUnder(path, dataDir)) return [];
  const { uid, gid } = owner ?? caller;
  const directory = new BackupDirectory({ path, dataDir });
  const unwritable = (why: string) => [
    `database.backup_path: the agent (uid ${uid}) cannot write to ${path} (${why}): make it a directory that this user can write to`,
  ];
  try {
    const missing = await directory.missingMount();
    if (missing !== null) return [`database.backup_path: ${missing}`];
    if (caller.uid !== 0 && caller.uid !== owner?.uid) return [];
    const args = ["-e", PROBE, await directory.nearestExisting(), String(uid), String(gid)];
    const { stdout } = await promisify(execFile)(process.execPath, args, { timeout: PROBE_MS_MAX });
    return stdout === "" ? [] : unwritable(stdout);
  } catch (error) {
    // The user running this check may have fewer permissions than the agent.
    if (errorCode(error) === "EACCES" && caller.uid !== owner?.uid) return [];
    return unwritable(errorCode(error) ?? "the test write did not finish");
  }
}
