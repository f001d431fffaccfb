import { execFileSync, spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { open, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { explainFailure } from "#agent/wiring/explain-failure.ts";
import { WriteFailed } from "#agent/ports/cluster-stores.ts";
import { openStores, type DiskStores } from "#agent/cluster/store/open-stores.ts";
import type { Entry } from "#shared/cluster/consensus/raft-messages.ts";
import { entry } from "#test/support/suites/store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

// Tests the store on a small tmpfs that is actually filled up.

const root = mkdtempSync(join(tmpdir(), "muster-full-"));
/** Mounting a tmpfs requires root, and some environments forbid it even then. */
const canMount = process.getuid?.() === 0 && mountTmpfs();

function mountTmpfs(): boolean {
  return spawnSync("mount", ["-t", "tmpfs", "-o", "size=12m", "tmpfs", root]).status === 0;
}

if (canMount) execFileSync("umount", [root]);

beforeEach(() => {
  if (canMount) mountTmpfs();
});

afterEach(() => {
  if (canMount) execFileSync("umount", [root]);
});

process.on("exit", () => rmSync(root, { recursive: true, force: true }));

const ballast = join(root, "ballast");
const openHere = (): Promise<DiskStores> => openStores(join(root, "store"), { log: new RecordingLog() });

async function fill(): Promise<void> {
  await using file = await open(ballast, "w");
  for (const size of [64 * 1024, 4096, 1]) {
    let full = false;
    while (!full) {
      full = await file.write(Buffer.alloc(size)).then(
        () => false,
        () => true,
      );
    }
  }
}

/** Appends entries until a write fails. Returns the error and the last acknowledged index. */
async function appendUntilFailed(
  stores: DiskStores,
  from: number,
): Promise<{ error: unknown; last: number }> {
  for (let index = from; ; index += 1) {
    const entries: Entry[] = [entry(index, 1, "x".repeat(2000))];
    const hardState = { term: 1, vote: "a", commit: index };
    try {
      await stores.log.append({ truncateFrom: null, entries, hardState, sync: true });
    } catch (error) {
      return { error, last: index - 1 };
    }
  }
}

describe.skipIf(!canMount)(`a disk that fills up${canMount ? "" : " (needs root, to mount a tmpfs)"}`, () => {
  test("fails startup with a clear message until space is freed", async () => {
    await fill();
    const error: unknown = await openHere().catch((reason: unknown) => reason);
    expect(explainFailure(error)).toContain("No space left on device");
    await rm(ballast);
    await using stores = await openHere();
    expect((await stores.identity.host()).starts).toBe(1);
  });

  test("rejects writes until the store is reopened, and keeps all acknowledged writes", async () => {
    await using stores = await openHere();
    let last = 0;
    for (let round = 1; round <= 3; round += 1) {
      await fill();
      const failed = await appendUntilFailed(stores, last + 1);
      expect(failed.error).toBeInstanceOf(WriteFailed);
      expect(failed.error).toMatchObject({ full: true });
      expect(stores.disk.failure).toBe(failed.error);
      expect((await stores.disk.space()).freeBytes).toBeLessThan(4096);
      await expect(stores.disk.reopen()).rejects.toMatchObject({ name: "WriteFailed", full: true });

      await rm(ballast);
      // Space is free again, but writes must still fail rather than use LevelDB's half-written log.
      await expect(stores.identity.saveCluster({} as never)).rejects.toBe(failed.error);
      await expect(stores.snapshots.save({} as never, Buffer.alloc(9))).rejects.toBe(failed.error);
      await stores.disk.reopen();
      expect(stores.disk.failure).toBeNull();
      const loaded = await stores.log.load();
      // The failed write may also be present, since its outcome was unknown.
      expect(loaded.entries.length - failed.last).toBeOneOf([0, 1]);
      expect(loaded.cut).toBe(0);
      last = loaded.entries.length;
      expect(await stores.disk.scrub()).toBeNull();
    }
    await stores.disk.probe();
    await stores[Symbol.asyncDispose]();
    await using again = await openHere();
    expect((await again.log.load()).entries).toHaveLength(last);
  });
});
