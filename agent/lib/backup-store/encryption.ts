import { readFile, rm } from "node:fs/promises";
import { dirname, join } from "node:path";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { runTool, toolErrorMessage } from "#agent/lib/run-tool.ts";
import { parseBackupKeys } from "#shared/lib/backup-encryption-keys.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { ENCRYPTED_VERSION, type StoredBackup } from "#shared/model/stored-backups.ts";
import type { NewBackup } from "./store-interface.ts";

// Each data file is encrypted by age (https://age-encryption.org), so that an operator can decrypt it without muster. backup.json stays readable,
// and is signed instead (authentication.ts).

const SETTING = "database.backup_encryption_key_file";
const SUFFIX = ".age";
const FILE_MS_MAX = 7_200_000;

/** Reads the encryption keys. Called for each backup and restore, so a new key needs no restart. */
export async function readKeys(keyFile: string | undefined): Promise<readonly string[]> {
  if (keyFile === undefined) throw new Error(`the backup is encrypted; set ${SETTING} on this host`);
  const keys = await readFile(keyFile).then(
    parseBackupKeys,
    (error: unknown) => `cannot be read (${errorCode(error)})`,
  );
  if (typeof keys === "string") throw new Error(`${SETTING}: ${keyFile} ${keys}`);
  return keys;
}

/** Encrypts a backup's files with the last key of the key file, into a private directory of the agent's. That key signs the manifest. */
export async function encrypt<M extends StoredBackup>(
  { directory, files, manifest }: NewBackup<M>,
  { keys, into }: { readonly keys: readonly string[]; readonly into: string },
  signal: AbortSignal,
): Promise<NewBackup<M>> {
  for (const name of files) {
    const to = join(into, name + SUFFIX);
    await makeDirectory(dirname(to), 0o700);
    await runAge(["--encrypt", "-o", to, join(directory, name)], keys.slice(-1), signal);
  }
  return {
    directory: into,
    files: files.map((name) => name + SUFFIX),
    manifest: { ...manifest, version: ENCRYPTED_VERSION },
    key: keys.at(-1),
  };
}

/** Replaces the fetched files of an encrypted backup by their contents, and returns the new names. */
export async function decrypt(
  { files }: StoredBackup,
  { keys, directory }: { readonly keys: readonly string[]; readonly directory: string },
  signal: AbortSignal,
): Promise<string[]> {
  const names = files.map(({ name }) => name.slice(0, -SUFFIX.length));
  for (const path of names.map((name) => join(directory, name))) {
    await runAge(["--decrypt", "-o", path, path + SUFFIX], keys, signal);
    await rm(path + SUFFIX);
  }
  return names;
}

async function runAge(args: readonly string[], keys: readonly string[], signal: AbortSignal): Promise<void> {
  const running = runTool(["age", "--identity", "-", ...args], { signal, timeout: FILE_MS_MAX });
  running.child.stdin?.on("error", () => {}).end(`${keys.join("\n")}\n`);
  await running.catch((error: unknown) => {
    if (errorCode(error) === "ENOENT")
      throw new Error("encrypted backups need the `age` tool; run `apt install age`");
    const [reason = ""] = toolErrorMessage(error).split("\n");
    throw new Error(
      reason.includes("no identity matched") ? `the backup's key is not in ${SETTING}` : reason,
    );
  });
}
