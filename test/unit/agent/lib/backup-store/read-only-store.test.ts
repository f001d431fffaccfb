import { mkdtemp, readdir, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, onTestFinished, test } from "vitest";

import { IMAGE_BACKUPS } from "#agent/cluster/backup/stored-files.ts";
import { openStore } from "#agent/lib/backup-store/open-store.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

test("a store that is opened with a refusal can be read, and rejects every change", async () => {
  const dataDir = await mkdtemp(join(tmpdir(), "muster-read-only-"));
  onTestFinished(() => rm(dataDir, { recursive: true }));
  await writeFile(join(dataDir, "file"), "contents");
  const { signal } = new AbortController();
  const [deps, setting] = [{ clock: new FakeClock() }, { place: join(dataDir, "store"), dataDir, keepMs: 0 }];
  const fields = {
    version: 1,
    host: "h",
    at: 1,
    job: null,
    clusterId: "c",
    keyId: null,
    checksum: "0".repeat(64),
  } as const;
  const backup = (id: string) => ({ directory: dataDir, files: ["file"], manifest: { ...fields, id } });
  await (await openStore(deps, setting, IMAGE_BACKUPS)).save(backup("old"), signal);
  const before = await readdir(setting.place, { recursive: true });

  const store = await openStore(deps, { ...setting, refusal: "not now" }, IMAGE_BACKUPS);
  expect(Buffer.from(await store.readChunk("old", "file", 0, signal)).toString()).toBe("contents");
  await expect(store.save(backup("new"), signal)).rejects.toThrow("not now");
  await expect(store.remove("old", signal)).rejects.toThrow("not now");
  await expect(store.sweep(() => true, signal)).rejects.toThrow("not now");
  await expect(store.missingBytesFor(1)).rejects.toThrow("not now");
  expect(await readdir(setting.place, { recursive: true })).toEqual(before);
});
