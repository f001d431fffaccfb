import { mkdtemp, readFile, rm, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { beforeEach, expect, test } from "vitest";

import { fetchManifest } from "#agent/lib/backup-store/download.ts";
import { MeshBackups } from "#agent/lib/backup-store/mesh-backups.ts";
import { openStore } from "#agent/lib/backup-store/open-store.ts";
import type { BackupKind, BackupStore } from "#agent/lib/backup-store/store-interface.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import { StoredBackup } from "#shared/model/stored-backups.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";

const KIND: BackupKind<StoredBackup> = { directory: "", manifest: StoredBackup };
const [KEY, NEXT_KEY] = ["A", "B"].map((letter) => `AGE-SECRET-KEY-1${letter.repeat(58)}`) as [
  string,
  string,
];
const { signal } = new AbortController();
const clock = new FakeClock();

let root: string;
let keyFile: string;
let store: BackupStore<StoredBackup>;
let saved: StoredBackup;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-authentication-"));
  keyFile = join(root, "key");
  await Promise.all([writeFile(keyFile, KEY), writeFile(join(root, "data"), "content")]);
  const setting = { place: join(root, "store"), dataDir: root, keepMs: 0, encryptionKeyFile: keyFile };
  store = await openStore({ clock }, setting, KIND);
  const manifest = { version: 2, id: "one", host: "h", at: 5, job: null } as const;
  saved = await store.save({ directory: root, files: ["data"], manifest, key: KEY }, signal);
  return () => rm(root, { recursive: true });
});

const listed = async () => (await store.list(signal))[0];
const change = async (fields: object) => {
  const path = join(root, "store/one/backup.json");
  await writeFile(path, JSON.stringify({ ...JSON.parse(await readFile(path, "utf8")), ...fields }));
};

test("a manifest is authenticated while its key is in the key file", async () => {
  const verdicts = [];
  for (const keys of [KEY, `${KEY}\n${NEXT_KEY}`, NEXT_KEY, "not a key"]) {
    await writeFile(keyFile, keys);
    verdicts.push((await listed())?.authenticated);
  }
  expect(verdicts).toEqual([true, true, false, false]);
});

test.each([
  { at: 6 },
  { version: 1 },
  { files: [] },
  { added: 1 },
  { mac: "short" },
  { mac: undefined, authenticated: true },
])("a manifest with %j is listed as unauthenticated, and restored only if that was known", async (fields) => {
  const fetch = (authenticated: boolean) =>
    fetchManifest(KIND, store, { id: "one", authenticated, keyFile }, signal);
  expect(await fetch(true)).toEqual(saved);
  await change(fields);
  expect(await listed()).toMatchObject({ authenticated: false });
  await expect(fetch(true)).rejects.toThrow("has changed in the store");
  expect(await fetch(false)).not.toHaveProperty("authenticated");
});

test("a forged time in the future does not count", async () => {
  await change({ at: clock.now() + 86_400_000 });
  expect((await listed())?.problem).toBe("is dated in the future");
});

test("a listing names a missing or truncated file", async () => {
  expect(await listed()).not.toHaveProperty("problem");
  await truncate(join(root, "store/one/data"), 3);
  expect(await listed()).toMatchObject({ authenticated: true, problem: "has 3 bytes in data instead of 7" });
  await rm(join(root, "store/one/data"));
  expect((await listed())?.problem).toBe("lacks its file data");
});

test("a host without the key does not hide another host's verdict", async () => {
  const { files: _files, ...summary } = saved;
  const responses: Record<string, Wire> = {
    keyed: { backups: [{ ...summary, authenticated: false }] },
    keyless: { backups: [summary] },
  };
  const request = async (peer: string) => responses[peer] ?? null;
  const mesh = new MeshBackups(KIND, {
    transport: { self: "own", request, streams: new FakeStreams(), onRequest: () => undefined },
  });
  const verdictOf = async (...peers: string[]) =>
    (await mesh.survey(peers)).backups.map((one) => one.authenticated);
  expect([await verdictOf("keyless"), await verdictOf("keyed", "keyless")]).toEqual([[undefined], [false]]);
});
