import { createHash } from "node:crypto";
import { promisify } from "node:util";
import { zstdCompress, zstdDecompress } from "node:zlib";

import type { CopyCompression } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SNAPSHOT_BYTES_MAX } from "#shared/lib/limits.ts";
import { stateFromBytes, stateToBytes } from "#shared/registry/snapshot-codec-async.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const compress = promisify(zstdCompress);
const decompress = promisify(zstdDecompress);

/** Compresses registry copies asynchronously, because a large one would block the main thread. */
export const ZSTD: CopyCompression = {
  pack: (text) => compress(text),
  unpack: (packed, bytes) => decompress(packed, { maxOutputLength: bytes }),
};

export interface PackedCopy {
  /** Size and SHA-256 (hex) of the uncompressed registry state. */
  readonly bytes: number;
  readonly sha256: string;
  readonly packed: Uint8Array;
}

/** Compresses the registry state for transfer. Rejects with `too_large` if no agent would accept its size. */
export async function packCopy(
  state: Readonly<RegistryState>,
  compression: CopyCompression,
  clock: Clock,
  { bytesMax = SNAPSHOT_BYTES_MAX } = {},
): Promise<PackedCopy> {
  const text = await stateToBytes(state, clock);
  if (text.length > bytesMax) {
    throw new AppError("too_large", { what: "the copy of the registry", limit_bytes: bytesMax });
  }
  return { bytes: text.length, sha256: sha256(text), packed: await compression.pack(text) };
}

/** Decompresses, verifies and parses a registry copy. Rejects with an Error describing any damage. */
export async function unpackCopy(
  { bytes, sha256: hash, packed }: PackedCopy,
  compression: CopyCompression,
  clock: Clock,
): Promise<RegistryState> {
  const text = await compression.unpack(packed, bytes);
  if (text.length !== bytes || sha256(text) !== hash) throw new Error("checksum mismatch");
  return stateFromBytes(text, clock);
}

function sha256(text: Uint8Array): string {
  return createHash("sha256").update(text).digest("hex");
}
