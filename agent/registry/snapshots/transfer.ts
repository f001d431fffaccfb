import { createHash } from "node:crypto";
import { promisify } from "node:util";
import { zstdCompress, zstdDecompress } from "node:zlib";

import type { Clock } from "#agent/ports/clock.ts";
import type { SnapshotStore } from "#agent/ports/store.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import { METHOD, admit, check, toWire, type SnapshotPiece } from "#agent/registry/protocol/wire.ts";
import type { SnapshotMeta } from "#shared/consensus/messages.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SNAPSHOT_PIECE_BYTES } from "#shared/lib/limits.ts";
import { spread, updatedInSteps } from "#shared/lib/steps.ts";
import { TooNew } from "#shared/registry/snapshot.ts";
import { stateFromBytes } from "#shared/registry/state-bytes.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const compress = promisify(zstdCompress);
const decompress = promisify(zstdDecompress);

export interface Packing {
  pack(body: Uint8Array): Promise<Uint8Array>;
  /** Decompresses a snapshot. Rejects if the output would exceed `bytes`. */
  unpack(packed: Uint8Array, bytes: number): Promise<Uint8Array>;
}

/** Compresses off the main thread, because a large state would delay heartbeats. */
const ZSTD: Packing = {
  pack: (body) => compress(body),
  unpack: (packed, bytes) => decompress(packed, { maxOutputLength: bytes }),
};

/** How long a compressed snapshot stays cached after its last request. */
const KEPT_MS = 60_000;
/** Two snapshots are cached, because a download of a newer one may start while another is in progress. */
const KEPT_MAX = 2;
const PIECE_MS = 10_000;
/** Chunk requests pipelined at once, to hide the round trip on high-latency links. */
const PIECES_AT_ONCE = 6;

interface Packed {
  readonly head: Omit<SnapshotPiece, "data">;
  readonly bytes: Uint8Array;
  usedAtMs: number;
}

interface SnapshotServerDeps {
  readonly snapshots: SnapshotStore;
  readonly clock: Clock;
  readonly packing?: Packing | undefined;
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
  async serve(body: Wire): Promise<Wire> {
    const { index, offset } = admit(check.snapshotRequest, body, METHOD.snapshot);
    const packed =
      index === 0 ? await this.#newest() : this.#packed.find(({ head }) => head.meta.index === index);
    if (packed === null || packed === undefined || offset >= packed.bytes.length) {
      throw new AppError("not_found", { what: index === 0 ? "a snapshot" : `the snapshot at ${index}` });
    }
    packed.usedAtMs = this.#deps.clock.monotonicMs();
    const piece = packed.bytes.subarray(offset, offset + SNAPSHOT_PIECE_BYTES);
    return toWire({ ...packed.head, data: Buffer.from(piece).toString("base64") } satisfies SnapshotPiece);
  }

  /** Evicts cached snapshots that are no longer requested. */
  onTurn(): void {
    if (this.#packed.length === 0) return;
    const oldest = this.#deps.clock.monotonicMs() - KEPT_MS;
    if (this.#packed.some(({ usedAtMs }) => usedAtMs < oldest)) {
      this.#packed = this.#packed.filter(({ usedAtMs }) => usedAtMs >= oldest);
    }
  }

  /** Returns the newest snapshot, compressing it once for all concurrent callers. */
  #newest(): Promise<Packed | null> {
    this.#packing ??= this.#pack().finally(() => {
      this.#packing = null;
    });
    return this.#packing;
  }

  async #pack(): Promise<Packed | null> {
    const { snapshots, clock, packing = ZSTD } = this.#deps;
    const snapshot = await snapshots.load();
    if (snapshot === null) return null;
    const { meta, body } = snapshot;
    const known = this.#packed.find(({ head }) => head.meta.index === meta.index);
    if (known !== undefined) return known;
    const bytes = await packing.pack(body);
    const head = { meta, bytes: body.length, sha256: await sha256(body, clock), packedBytes: bytes.length };
    const packed = { head, bytes, usedAtMs: clock.monotonicMs() };
    this.#packed = [...this.#packed, packed].slice(-KEPT_MAX);
    return packed;
  }
}

/** A snapshot from a peer, verified and readable. */
export interface Fetched {
  readonly meta: SnapshotMeta;
  readonly body: Uint8Array;
  readonly state: RegistryState;
}

/** Fetches a peer's newest snapshot. Rejects with the request's error, `TooNew`, or `peer_refused` if it is invalid. */
export async function fetchSnapshot(
  { transport, clock }: { readonly transport: Pick<Transport, "request">; readonly clock: Clock },
  from: MemberId,
  signal: AbortSignal,
  packing: Packing = ZSTD,
): Promise<Fetched> {
  const ask = async (index: number, offset: number): Promise<SnapshotPiece> => {
    const options = { timeoutMs: PIECE_MS, signal };
    const body = await transport.request(from, "bulk", METHOD.snapshot, { index, offset }, options);
    return admit(check.snapshotPiece, body, METHOD.snapshot);
  };
  const first = await ask(0, 0);
  const head = Buffer.from(first.data, "base64");
  if (head.length === 0) throw unsound(from, "an empty piece of a snapshot");
  const pieces: Uint8Array[] = [head];
  const coming: Promise<Uint8Array>[] = [];
  let offset = head.length;
  const askForNext = (): void => {
    if (offset >= first.packedBytes) return;
    const piece = ask(first.meta.index, offset).then(({ data }) => Buffer.from(data, "base64"));
    piece.catch(() => undefined); // The first failure is thrown when the chunks are awaited.
    coming.push(piece);
    offset += head.length; // Every chunk except the last has the same length.
  };
  for (let i = 0; i < PIECES_AT_ONCE; i += 1) askForNext();
  for (let next = coming.shift(); next !== undefined; next = coming.shift()) {
    pieces.push(await next);
    askForNext();
  }
  return unpack(from, first, Buffer.concat(pieces), packing, clock);
}

async function unpack(
  from: MemberId,
  head: SnapshotPiece,
  packed: Uint8Array,
  packing: Packing,
  clock: Clock,
): Promise<Fetched> {
  if (packed.length !== head.packedBytes) throw unsound(from, "a snapshot of another size");
  let body: Uint8Array;
  let state: RegistryState;
  try {
    body = await packing.unpack(packed, Math.max(1, head.bytes));
    if ((await sha256(body, clock)) !== head.sha256) throw new Error("it does not match its hash");
    state = await stateFromBytes(body, clock);
  } catch (error) {
    if (error instanceof TooNew) throw error;
    throw unsound(from, `a damaged snapshot: ${(error as Error).message}`);
  }
  const { meta } = head;
  if (state.index !== meta.index || state.term !== meta.term)
    throw unsound(from, "a snapshot of another index");
  return { meta, body, state };
}

export function unsound(peer: MemberId, what: string): AppError {
  return new AppError("peer_refused", { peer, reason: `it sent ${what}` });
}

async function sha256(body: Uint8Array, clock: Clock): Promise<string> {
  return (await spread(updatedInSteps(createHash("sha256"), body), clock)).digest("hex");
}
