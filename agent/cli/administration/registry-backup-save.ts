import { createHash } from "node:crypto";
import { open, readFile, rm, type FileHandle } from "node:fs/promises";

import { download, CliError, responseError, type Target } from "#agent/cli/client/api-client.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { BACKUP_BYTES_MAX, openBackup, type BackupHeader } from "#shared/contract/registry-backup-format.ts";

import { codeOf, sha256 } from "./registry-backup-checksum.ts";

/**
 * Saves the target agent's copy of the registry to a new owner-only file, then reads it back to verify it. With
 * `newest`, the backup includes all previously committed writes. Never overwrites a file. On failure, removes the
 * partial file and rejects with `CliError`.
 */
export async function saveBackup(
  target: Target,
  path: string,
  { newest }: { readonly newest: boolean },
): Promise<BackupHeader> {
  const { path: from } = nativeRequest("GET /backup", {
    query: { consistency: newest ? "linearizable" : undefined },
  });
  const file = await create(path);
  let isComplete = false;
  try {
    const response = await download(target, from, async (chunks, headers) => {
      const hash = createHash("sha256");
      let written = 0;
      for await (const chunk of chunks) {
        written += chunk.length;
        if (written > BACKUP_BYTES_MAX)
          throw new CliError(
            `${target.url} sent more than the maximum backup size of ${BACKUP_BYTES_MAX} bytes`,
          );
        hash.update(chunk);
        await wrapWriteError(path, file.writeFile(chunk));
      }
      await wrapWriteError(path, file.sync());
      const digest = `sha-256=:${hash.digest("base64")}:`;
      if (headers["repr-digest"] !== digest)
        throw new CliError("the downloaded backup does not match the agent's checksum; try again");
    });
    if (response.status !== 200) throw responseError(target, "GET", from, response);
    const { head, problem } = openBackup(await readFile(path), sha256);
    if (head === null || problem !== null) throw new CliError(`the downloaded backup ${problem}`);
    isComplete = true;
    return head;
  } finally {
    await file.close();
    if (!isComplete) await rm(path, { force: true });
  }
}

async function create(path: string): Promise<FileHandle> {
  try {
    return await open(path, "wx", 0o600);
  } catch (error) {
    if (codeOf(error) === "EEXIST") throw new CliError(`${path} already exists; choose another file name`);
    throw new CliError(`${path} cannot be written (${codeOf(error)})`);
  }
}

async function wrapWriteError(path: string, work: Promise<void>): Promise<void> {
  try {
    await work;
  } catch (error) {
    throw new CliError(`${path} cannot be written (${codeOf(error)})`);
  }
}
