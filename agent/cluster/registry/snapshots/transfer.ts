import { createHash } from "node:crypto";
import { promisify } from "node:util";
import { zstdCompress, zstdDecompress } from "node:zlib";

import type { Clock } from "#agent/ports/clock.ts";
import type { SnapshotStore } from "#agent/ports/cluster-stores.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { type SnapshotChunk, RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { SnapshotMeta } from "#shared/cluster/consensus/raft-messages.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SNAPSHOT_CHUNK_BYTES } from "#shared/lib/limits.ts";
import { runTimeSliced, hashInSteps } from "#shared/lib/time-slicing.ts";
import { SnapshotTooNewError } from "#shared/registry/snapshot-codec.ts";
import { stateFromBytes } from "#shared/registry/snapshot-codec-async.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const compress = promisify(zstdCompress);
const decompress = promisify(zstdDecompress);

export interface SnapshotCompression {
  pack(body: Uint8Array): Promise<Uint8Array>;
  /** Decompresses a snapshot. Rejects if the output would exceed `bytes`. */
  unpack(packed: Uint8Array, bytes: number): Promise<Uint8Array>;
}

/** Compresses snapshots off the main thread, because a large one would delay heartbeats. */
const ZSTD: SnapshotCompression = {
  pack: (body) => compress(body),
  unpack: (packed, bytes) => decompress(packed, { maxOutputLength: bytes }),
};

/** How long a compressed snapshot stays cached after its last request. */
const CACHE_TTL_MS = 60_000;
/** Two snapshots are cached, because a download of a newer one may start while another is in progress. */
const CACHED_MAX = 2;
const CHUNK_TIMEOUT_MS = 10_000;
/** Snapshot chunk requests pipelined at once, to hide the round trip on high-latency links. */
const CHUNKS_IN_FLIGHT = 6;

interface Packed {
  readonly head: Omit<SnapshotChunk, "data">;
  readonly bytes: Uint8Array;
  usedAtMs: number;
}

interface SnapshotServerDeps {
  readonly snapshots: SnapshotStore;
  readonly clock: Clock;
  readonly compression?: SnapshotCompression | undefined;
}

/** Serves this agent's newest snapshot in chunks. */
export class SnapshotServer {
  readonly #deps: SnapshotServerDeps;
  #packed: Packed[] = [];
  #packing: Promise<Packed | null> | null = null;

  constructor(deps: SnapshotServerDeps) {
    this.#deps = deps;
  }

  /** Returns a snapshot chunk. Rejects with `not_found` if the snapshot is unavailable; the client then starts over. */
  async serve(index: number, offset: number): Promise<SnapshotChunk> {
    const packed =
      index === 0 ? await this.#newest() : this.#packed.find(({ head }) => head.meta.index === index);
    if (packed === null || packed === undefined || offset >= packed.bytes.length) {
      throw new AppError("not_found", {
        what: index === 0 ? "a snapshot" : `the snapshot at index ${index}`,
      });
    }
    packed.usedAtMs = this.#deps.clock.monotonicMs();
    const chunk = packed.bytes.subarray(offset, offset + SNAPSHOT_CHUNK_BYTES);
    return { ...packed.head, data: Buffer.from(chunk).toString("base64") };
  }

  /** Evicts cached snapshots that are no longer requested. */
  onTurn(): void {
    if (this.#packed.length === 0) return;
    const oldest = this.#deps.clock.monotonicMs() - CACHE_TTL_MS;
    this.#packed = this.#packed.filter(({ usedAtMs }) => usedAtMs >= oldest);
  }

  /** Returns the newest snapshot, compressing it once for all concurrent callers. */
  #newest(): Promise<Packed | null> {
    this.#packing ??= this.#pack().finally(() => {
      this.#packing = null;
    });
    return this.#packing;
  }

  async #pack(): Promise<Packed | null> {
    const { snapshots, clock, compression = ZSTD } = this.#deps;
    const snapshot = await snapshots.load();
    if (snapshot === null) return null;
    const { meta, body } = snapshot;
    const known = this.#packed.find(({ head }) => head.meta.index === meta.index);
    if (known !== undefined) return known;
    const bytes = await compression.pack(body);
    const head = { meta, bytes: body.length, sha256: await sha256(body, clock), packedBytes: bytes.length };
    const packed = { head, bytes, usedAtMs: clock.monotonicMs() };
    this.#packed = [...this.#packed, packed].slice(-CACHED_MAX);
    return packed;
  }
}

/** A snapshot from a peer, verified and readable. */
export interface FetchedSnapshot {
  readonly meta: SnapshotMeta;
  readonly body: Uint8Array;
  readonly state: RegistryState;
}

/** Fetches a peer's newest snapshot. Rejects with the request's error, `SnapshotTooNewError`, or `peer_refused` if it is invalid. */
export async function fetchSnapshot(
  { transport, clock }: { readonly transport: Pick<Transport, "request">; readonly clock: Clock },
  from: MemberId,
  signal: AbortSignal,
  compression: SnapshotCompression = ZSTD,
): Promise<FetchedSnapshot> {
  const requestChunk = (index: number, offset: number): Promise<SnapshotChunk> =>
    RPC.snapshot.call(transport, from, { index, offset }, { timeoutMs: CHUNK_TIMEOUT_MS, signal });
  const first = await requestChunk(0, 0);
  const head = Buffer.from(first.data, "base64");
  if (head.length === 0) throw invalidPeerDataError(from, "an empty snapshot chunk");
  const chunks: Uint8Array[] = [head];
  const inFlight: Promise<Uint8Array>[] = [];
  let offset = head.length;
  const requestNext = (): void => {
    if (offset >= first.packedBytes) return;
    const chunk = requestChunk(first.meta.index, offset).then(({ data }) => Buffer.from(data, "base64"));
    chunk.catch(() => undefined); // The first failed chunk request throws when it is awaited.
    inFlight.push(chunk);
    offset += head.length; // Every snapshot chunk except the last has the same length.
  };
  for (let i = 0; i < CHUNKS_IN_FLIGHT; i += 1) requestNext();
  for (let next = inFlight.shift(); next !== undefined; next = inFlight.shift()) {
    chunks.push(await next);
    requestNext();
  }
  return unpack(from, first, Buffer.concat(chunks), compression, clock);
}

async function unpack(
  from: MemberId,
  head: SnapshotChunk,
  packed: Uint8Array,
  compression: SnapshotCompression,
  clock: Clock,
): Promise<FetchedSnapshot> {
  if (packed.length !== head.packedBytes)
    throw invalidPeerDataError(from, "a snapshot with an unexpected size");
  let body: Uint8Array;
  let state: RegistryState;
  try {
    body = await compression.unpack(packed, Math.max(1, head.bytes));
    if ((await sha256(body, clock)) !== head.sha256) throw new Error("checksum mismatch");
    state = await stateFromBytes(body, clock);
  } catch (error) {
    if (error instanceof SnapshotTooNewError) throw error;
    throw invalidPeerDataError(from, `a damaged snapshot: ${errorMessage(error)}`);
  }
  const { meta } = head;
  if (state.index !== meta.index || state.term !== meta.term)
    throw invalidPeerDataError(from, "a snapshot with an unexpected index");
  return { meta, body, state };
}

export function invalidPeerDataError(peer: MemberId, what: string): AppError {
  return new AppError("peer_refused", { peer, reason: `it sent ${what}` });
}

async function sha256(body: Uint8Array, clock: Clock): Promise<string> {
  return (await runTimeSliced(hashInSteps(createHash("sha256"), body), clock)).digest("hex");
}
