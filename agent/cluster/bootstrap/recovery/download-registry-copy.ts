import { queryCopyStatus, authenticateForCopy, pullChunk, badResponseError } from "./registry-copy-client.ts";
import type { CopyCompression } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import {
  COPY_CHUNK_BYTES,
  type CopyChunk,
} from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import {
  unpackCopy,
  ZSTD,
  type PackedCopy,
} from "#agent/cluster/bootstrap/protocol/registry-copy-compression.ts";
import type { Credentials, Scram } from "#agent/ports/credentials.ts";
import type { PeerAddresses, NonMemberChannel, JoinTransport } from "#agent/ports/mesh-transport.ts";
import type { CopyInfo } from "#shared/cluster/bootstrap/recovery-planning.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export interface FetchDeps {
  readonly self: MemberId;
  readonly scram: Scram;
  readonly transport: Pick<JoinTransport, "openJoin">;
  readonly clock: Clock;
  readonly compression?: CopyCompression | undefined;
}

/**
 * Downloads the registry copy that an agent described earlier. Connections are time-limited, so a long download resumes
 * on a new one. Rejects if a connection yields no new chunk, and with `peer_refused` if the result does not match the
 * description.
 */
export async function fetchCopy(
  deps: FetchDeps,
  holder: PeerAddresses,
  expected: { readonly info: CopyInfo; readonly credentials: Credentials },
  signal: AbortSignal,
): Promise<RegistryState> {
  const { info } = expected;
  const chunks = new ChunkBuffer(holder.peer);
  while (!chunks.complete) {
    const before = chunks.bytes;
    try {
      await using channel = await deps.transport.openJoin(holder, signal);
      await openCopy(deps, channel, expected, signal);
      while (!chunks.complete) chunks.add(await pullChunk(channel, chunks.bytes, signal));
    } catch (error) {
      signal.throwIfAborted();
      const cutOff = isKind(error, "peer_unreachable") || isKind(error, "peer_timeout");
      if (!cutOff || chunks.bytes === before) throw error;
    }
  }
  let state: RegistryState;
  try {
    state = await unpackCopy(chunks.packed(), deps.compression ?? ZSTD, deps.clock);
  } catch (error) {
    throw badResponseError(holder.peer, `a damaged copy of the registry: ${errorMessage(error)}`);
  }
  const { term, index, cluster } = state;
  if (term !== info.term || index !== info.index || cluster?.id !== info.clusterId) {
    throw badResponseError(holder.peer, "a copy of the registry that differs from the one it announced");
  }
  return state;
}

async function openCopy(
  deps: FetchDeps,
  channel: NonMemberChannel,
  { info, credentials }: { readonly info: CopyInfo; readonly credentials: Credentials },
  signal: AbortSignal,
): Promise<void> {
  const reply = await queryCopyStatus(channel, signal);
  if (reply.leader || reply.recovering)
    throw badResponseError(
      channel.remote,
      "a report that the cluster has a leader or is already being recovered",
    );
  const { term, index } = await authenticateForCopy(deps, channel, { credentials, reply }, signal);
  if (reply.cluster_id === info.clusterId && term === info.term && index === info.index) return;
  throw badResponseError(channel.remote, "a copy of the registry that differs from the one it announced");
}

class ChunkBuffer {
  readonly #from: MemberId;
  readonly #chunks: Buffer[] = [];
  #first: CopyChunk | null = null;
  bytes = 0;

  constructor(from: MemberId) {
    this.#from = from;
  }

  get complete(): boolean {
    return this.#first !== null && this.bytes === this.#first.packed_bytes;
  }

  /** Appends a chunk of a registry copy. Throws `peer_refused` if it is of another copy or the wrong length. */
  add(chunk: CopyChunk): void {
    this.#first ??= chunk;
    const { sha256, packed_bytes } = this.#first;
    const data = Buffer.from(chunk.data, "base64");
    const expectedBytes = Math.min(COPY_CHUNK_BYTES, packed_bytes - this.bytes);
    if (chunk.sha256 !== sha256 || chunk.packed_bytes !== packed_bytes || data.length !== expectedBytes) {
      throw badResponseError(this.#from, "a chunk of a different copy of the registry");
    }
    this.#chunks.push(data);
    this.bytes += data.length;
  }

  packed(): PackedCopy {
    const { bytes = 0, sha256 = "" } = this.#first ?? {};
    return { bytes, sha256, packed: Buffer.concat(this.#chunks) };
  }
}
