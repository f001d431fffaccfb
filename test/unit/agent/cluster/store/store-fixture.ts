import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { Level } from "level";

import { openStores, type DiskStores } from "#agent/cluster/store/open-stores.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

export type RawDatabase = Level<string, Uint8Array>;

/** An on-disk store for tests that tamper with its data between two agent runs. */
export class StoreFixture implements AsyncDisposable {
  readonly root: string;
  dir: string;
  readonly log = new RecordingLog();

  private constructor(root: string) {
    this.root = root;
    this.dir = join(root, "store");
  }

  static async create(): Promise<StoreFixture> {
    return new StoreFixture(await mkdtemp(join(tmpdir(), "muster-store-")));
  }

  /** Simulates one agent run: opens the stores, calls `use`, and closes them. */
  async use<T>(use: (stores: DiskStores) => Promise<T>): Promise<T> {
    await using stores = await openStores(this.dir, { log: this.log });
    return await use(stores);
  }

  /** Gives `change` direct access to the LevelDB records. The stores must be closed. */
  async tamper(change: (db: RawDatabase) => Promise<void>): Promise<void> {
    await using db = new Level<string, Uint8Array>(this.dir, { keyEncoding: "utf8", valueEncoding: "view" });
    await change(db);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await rm(this.root, { recursive: true, force: true });
  }
}

/** Flips a bit in a record's second-to-last byte. The record stays well-formed but fails its checksum. */
export async function flipBit(db: RawDatabase, key: string): Promise<void> {
  const record = Buffer.from((await db.get(key)) ?? []);
  const at = record.length - 2;
  record[at] = (record[at] ?? 0) ^ 1;
  await db.put(key, record);
}
