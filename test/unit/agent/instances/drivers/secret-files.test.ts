import { existsSync } from "node:fs";
import { mkdir, mkdtempDisposable, symlink } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { removeSecretFiles, writeSecretFiles } from "#agent/instances/drivers/secret-files.ts";

test("removal deletes the secret files, and nothing that an altered link leads to", async () => {
  await using scratch = await mkdtempDisposable(join(tmpdir(), "muster-secret-files-"));
  const link = join(scratch.path, "secrets");
  const altered = join(scratch.path, "altered");
  const foreign = join(scratch.path, "foreign");
  const directory = await writeSecretFiles(link, { KEY: btoa("hunter2") }, null);
  await mkdir(foreign);
  await symlink(`${directory}/../../..${foreign}`, altered);

  await removeSecretFiles(altered);
  await removeSecretFiles(link);
  expect([foreign, directory].map(existsSync)).toEqual([true, false]);
});
