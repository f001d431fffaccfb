import { createHash } from "node:crypto";
import { setImmediate } from "node:timers/promises";
import { promisify } from "node:util";
import { crc32, zstdCompress, zstdDecompress } from "node:zlib";

import PQueue from "p-queue";
import { Type, type Static } from "typebox";

import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { byteChunks } from "#shared/lib/time-slicing.ts";
import type { JournaledWriter } from "./journaled-writer.ts";
import { KEYS, parseKeyNumber, numberedKey, prefixRange } from "./key-layout.ts";
import { REJOIN_ADVICE, decodeJsonRecord, encodeRecord } from "./checksummed-record.ts";
import type { Database, BatchOperation, ReadView } from "./leveldb.ts";
import type { Log } from "#agent/ports/log.ts";
import { StoreDamaged, type SnapshotStore } from "#agent/ports/cluster-stores.ts";
import { SnapshotMeta } from "#shared/cluster/consensus/raft-messages.ts";

/** Bytes of a compressed snapshot stored in one LevelDB record. */
const PART_BYTES = 1024 * 1024;
/** Snapshots kept: the newest, and the one before it in case the disk damages the newest. */
const RETAINED_SNAPSHOTS = 2;

/** Log message for orphaned snapshot parts, usually left by a crash during a save. */
const UNFINISHED = "deleted an incomplete snapshot";

type Snapshot = { meta: SnapshotMeta; body: Uint8Array };

const Head = Type.Object({
  meta: SnapshotMeta,
  /** Size and SHA-256 (hex) of the snapshot body before compression. */
  bytes: Type.Integer({ minimum: 0 }),
  sha256: Type.String({ minLength: 64, maxLength: 64 }),
  parts: Type.Integer({ minimum: 1 }),
  /** CRC-32 of each snapshot part, so that parts can be verified one by one. Earlier versions omit it. */
  crcs: Type.Optional(Type.Array(Type.Integer({ minimum: 0 }))),
});
type Head = Static<typeof Head>;
const HeadRecord = lazyValidator(Head);

// Compresses snapshots off the main thread, as many megabytes would delay a heartbeat. One job at a time, so that three
// of the pool's four threads stay free for the log.
const compress = promisify(zstdCompress);
const decompress = promisify(zstdDecompress);

/**
 * Stores snapshots in LevelDB, writing the parts first and then the head record that completes them. Each save gets a
 * new generation number.
 */
export class LevelSnapshotStore implements SnapshotStore {
  readonly #db: Database;
  readonly #writes: JournaledWriter;
  readonly #log: Log;
  /** Serializes snapshot operations, so that cleanup never deletes the parts of a save in progress. */
  readonly #queue = new PQueue({ concurrency: 1 });

  constructor(deps: { readonly db: Database; readonly writes: JournaledWriter; readonly log: Log }) {
    this.#db = deps.db;
    this.#writes = deps.writes;
    this.#log = deps.log;
  }

  load(): Promise<Snapshot | null> {
    return this.#queue.add(() => this.#load());
  }

  save(meta: SnapshotMeta, body: Uint8Array): Promise<void> {
    return this.#queue.add(() => this.#save(meta, body));
  }

  /** Reads the newest intact snapshot, changing nothing; safe during writes. Rejects with `StoreDamaged`. */
  async read(view: ReadView): Promise<Snapshot | null> {
    return this.#newestIntact(await this.#generations(view), view);
  }

  /**
   * Replaces all snapshots with this one. `commit` must write the given operations in one atomic, synced batch; until
   * then only the old snapshots are visible.
   */
  replace(
    meta: SnapshotMeta,
    body: Uint8Array,
    commit: (steps: readonly BatchOperation[]) => Promise<void>,
  ): Promise<void> {
    return this.#queue.add(async () => {
      const generations = await this.#generations();
      const { generation, head } = await this.#stage(meta, body, generations);
      const heads = generations.map((old): BatchOperation => ({ type: "del", key: headKey(old) }));
      await commit([...heads, head]);
      await this.#deleteOrphanedParts(new Set([generation]), "deleted the snapshots of the former cluster");
    });
  }

  /**
   * Reads back one part of the newest snapshot. Resolves with the number of the next one, or null when there is none.
   * Rejects with StoreDamaged.
   */
  check(part: number): Promise<number | null> {
    return this.#queue.add(async () => {
      const generation = (await this.#generations()).at(-1);
      if (generation === undefined) return null;
      const head = await this.#head(generation);
      if (part >= head.parts) return null;
      const chunk = await this.#part(generation, part);
      const crc = head.crcs?.[part];
      if (crc !== undefined && crc32(chunk) !== crc) {
        throw new StoreDamaged(`part ${part} of snapshot ${generation} fails its checksum`, REJOIN_ADVICE);
      }
      return part + 1;
    });
  }

  async #load(): Promise<Snapshot | null> {
    const generations = await this.#generations();
    await this.#deleteOrphanedParts(new Set(generations), UNFINISHED);
    return this.#newestIntact(generations);
  }

  async #newestIntact(generations: readonly number[], view: ReadView = {}): Promise<Snapshot | null> {
    if (generations.length === 0) return null;
    let damage: unknown;
    for (const generation of generations.toReversed()) {
      try {
        return await this.#read(generation, view);
      } catch (error) {
        if (!(error instanceof StoreDamaged)) throw error;
        this.#log.error({ generation, err: error }, "a snapshot is damaged; trying the one before it");
        damage = error;
      }
    }
    throw damage;
  }

  async #save(meta: SnapshotMeta, body: Uint8Array): Promise<void> {
    const generations = await this.#generations();
    const { head } = await this.#stage(meta, body, generations);
    const steps: BatchOperation[] = [head];
    for (const old of generations.slice(0, Math.max(0, generations.length - RETAINED_SNAPSHOTS + 1))) {
      steps.push({ type: "del", key: headKey(old) });
      const keys = await this.#db.keys(prefixRange(`${numberedKey(KEYS.snapshotPart, old)}/`)).all();
      for (const key of keys) steps.push({ type: "del", key });
    }
    await this.#writes.write(steps);
  }

  /** Writes a new snapshot's parts and returns the head operation that will complete it. */
  async #stage(
    meta: SnapshotMeta,
    body: Uint8Array,
    generations: readonly number[],
  ): Promise<{ readonly generation: number; readonly head: BatchOperation }> {
    const generation = (generations.at(-1) ?? 0) + 1;
    await this.#deleteOrphanedParts(new Set(generations), UNFINISHED); // Delete snapshot parts left by a failed save, which would have the same generation number.
    const packed = await compress(body);
    const parts = Math.max(1, Math.ceil(packed.length / PART_BYTES));
    const crcs: number[] = [];
    for (let part = 0; part < parts; part += 1) {
      const value = packed.subarray(part * PART_BYTES, (part + 1) * PART_BYTES);
      crcs.push(crc32(value));
      // Sync every part: LevelDB may rotate its log in between, and a final sync would not cover the old file.
      await this.#writes.write([{ type: "put", key: partKey(generation, part), value }]);
    }
    const head: Head = { meta, bytes: body.length, sha256: await sha256(body), parts, crcs };
    const value = encodeRecord(JSON.stringify(head));
    return { generation, head: { type: "put", key: headKey(generation), value } };
  }

  /** Returns the generation numbers of complete snapshots, oldest first. */
  async #generations(view: ReadView = {}): Promise<number[]> {
    const keys = await this.#db.keys({ ...prefixRange(KEYS.snapshotHead), ...view }).all();
    return keys.map((key) => parseKeyNumber(KEYS.snapshotHead, key)).filter((number) => number !== null);
  }

  async #deleteOrphanedParts(complete: ReadonlySet<number>, why: string): Promise<void> {
    const keys = await this.#db.keys(prefixRange(KEYS.snapshotPart)).all();
    const steps: BatchOperation[] = [];
    for (const key of keys) {
      const generation = parseKeyNumber(KEYS.snapshotPart, key);
      if (generation === null || !complete.has(generation)) steps.push({ type: "del", key });
    }
    if (steps.length === 0) return;
    this.#log.info({ parts: steps.length }, why);
    await this.#writes.writeUnsynced(steps);
  }

  async #read(generation: number, view: ReadView): Promise<Snapshot> {
    const head = await this.#head(generation, view);
    const chunks: Uint8Array[] = [];
    for (let part = 0; part < head.parts; part += 1) chunks.push(await this.#part(generation, part, view));
    const body = await unpack(Buffer.concat(chunks), head.bytes);
    if (body === null || (await sha256(body)) !== head.sha256) {
      throw new StoreDamaged(`the body of snapshot ${generation} does not match its hash`, REJOIN_ADVICE);
    }
    return { meta: head.meta, body };
  }

  async #head(generation: number, view: ReadView = {}): Promise<Head> {
    const record = await this.#db.get(headKey(generation), view);
    if (record === undefined) throw new StoreDamaged(`snapshot ${generation} is missing`, REJOIN_ADVICE);
    return decodeJsonRecord(record, HeadRecord, `snapshot ${generation}`);
  }

  async #part(generation: number, part: number, view: ReadView = {}): Promise<Uint8Array> {
    const chunk = await this.#db.get(partKey(generation, part), view);
    if (chunk === undefined) {
      throw new StoreDamaged(`snapshot ${generation} is missing part ${part}`, REJOIN_ADVICE);
    }
    return chunk;
  }
}

/** Decompresses a snapshot body. Returns null if it is corrupt or exceeds `bytes`. */
async function unpack(packed: Buffer, bytes: number): Promise<Buffer | null> {
  try {
    return await decompress(packed, { maxOutputLength: Math.max(1, bytes) });
  } catch {
    return null;
  }
}

function headKey(generation: number): string {
  return numberedKey(KEYS.snapshotHead, generation);
}

function partKey(generation: number, part: number): string {
  return numberedKey(`${numberedKey(KEYS.snapshotPart, generation)}/`, part);
}

/** Hashes in chunks, yielding in between: tens of megabytes would block the event loop for about 0.1 s. */
async function sha256(body: Uint8Array): Promise<string> {
  const hash = createHash("sha256");
  for (const chunk of byteChunks(body)) {
    hash.update(chunk);
    if (chunk.length < body.length) await setImmediate();
  }
  return hash.digest("hex");
}
