import { chmod, mkdtempDisposable, readdir, stat, utimes, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { LoginKeyFiles } from "#agent/credentials/database-login-key-files.ts";
import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

test("concurrent adds of one key all succeed and store it once", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-keys-"));
  const files = new LoginKeyFiles(directory.path, { log: new RecordingLog() });
  const added: string[] = [];
  using _ = files.onAdded(() => added.push("key"));
  const key = LoginKey.generate();
  await Promise.all(Array.from({ length: 8 }, () => files.add(key, { needed: () => new Set() })));
  expect(await readdir(directory.path)).toEqual([`${key.id}.key`]);
  expect(added).toHaveLength(1);
});

test("restricts a manually copied key file to mode 0600", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-keys-"));
  const { id, secret } = LoginKey.generate();
  const path = join(directory.path, "from host-2.key");
  await writeFile(path, `\uFEFF${secret.toString("base64url")}\r\n`);
  await chmod(path, 0o644);
  const files = new LoginKeyFiles(directory.path, { log: new RecordingLog() });
  await files.read();
  expect([...files.keys.keys()]).toEqual([id]);
  expect((await stat(path)).mode & 0o777).toBe(0o600);
});

test("evicts the oldest unneeded key at the limit", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-keys-"));
  const known = Array.from({ length: 256 }, () => LoginKey.generate());
  for (const [age, { id, secret }] of known.entries()) {
    const path = join(directory.path, `${id}.key`);
    await writeFile(path, secret.toString("base64url"), { mode: 0o600 });
    await utimes(path, 1e9 - age, 1e9 - age);
  }
  const files = new LoginKeyFiles(directory.path, { log: new RecordingLog() });
  await files.read();
  const [oldest, second] = known.toReversed().map(({ id }) => id);
  const key = LoginKey.generate();
  await files.add(key, { needed: () => new Set([oldest ?? ""]) });
  const fileNames = await readdir(directory.path);
  expect(fileNames).toHaveLength(256);
  expect(fileNames).toEqual(expect.arrayContaining([`${oldest}.key`, `${key.id}.key`]));
  expect(fileNames).not.toContain(`${second}.key`);
  expect([...files.keys.keys()].toSorted()).toEqual(fileNames.map((name) => name.slice(0, -4)).toSorted());
  const all = new Set(files.keys.keys());
  await expect(files.add(LoginKey.generate(), { needed: () => all })).rejects.toThrow("all are in use");
});
