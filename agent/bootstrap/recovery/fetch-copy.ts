import { askForCopy, proveToHolder, pullPiece, unusable } from "./copy-client.ts";
import type { CopyPacking } from "#agent/bootstrap/attempt/deps.ts";
import { COPY_PIECE_BYTES, type CopyPiece } from "#agent/bootstrap/protocol/copy-messages.ts";
import { unpackCopy, ZSTD, type PackedCopy } from "#agent/bootstrap/protocol/copy-packing.ts";
import type { Credentials, Scram } from "#agent/ports/credentials.ts";
import type { PeerAddresses, StrangerChannel, StrangerTransport } from "#agent/ports/transport.ts";
import type { CopyInfo } from "#shared/bootstrap/recovery.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export interface FetchDeps {
  readonly self: MemberId;
  readonly scram: Scram;
  readonly transport: Pick<StrangerTransport, "openJoin">;
  readonly clock: Clock;
  readonly packing?: CopyPacking | undefined;
}

/**
 * Downloads the registry copy that an agent described earlier. Connections are time-limited, so a long download resumes
 * on a new one. Rejects if a connection yields no new chunk, and with `peer_refused` if the result does not match the
 * description.
 */
export async function fetchCopy(
  deps: FetchDeps,
  holder: PeerAddresses,
  wanted: { readonly info: CopyInfo; readonly credentials: Credentials },
  signal: AbortSignal,
): Promise<RegistryState> {
  const { info } = wanted;
  const got = new Pieces(holder.peer);
  while (!got.complete) {
    const before = got.bytes;
    try {
      await using channel = await deps.transport.openJoin(holder, signal);
      await openCopy(deps, channel, wanted, signal);
      while (!got.complete) got.add(await pullPiece(channel, got.bytes, signal));
    } catch (error) {
      signal.throwIfAborted();
      const cutOff = isKind(error, "peer_unreachable") || isKind(error, "peer_timeout");
      if (!cutOff || got.bytes === before) throw error;
    }
  }
  let state: RegistryState;
  try {
    state = await unpackCopy(got.packed(), deps.packing ?? ZSTD, deps.clock);
  } catch (error) {
    throw unusable(holder.peer, `a damaged copy: ${(error as Error).message}`);
  }
  const { term, index, cluster } = state;
  if (term !== info.term || index !== info.index || cluster?.id !== info.clusterId) {
    throw unusable(holder.peer, "another copy than it had told of");
  }
  return state;
}

/** Runs the status query and authentication, after which chunks can be pulled. */
async function openCopy(
  deps: FetchDeps,
  channel: StrangerChannel,
  { info, credentials }: { readonly info: CopyInfo; readonly credentials: Credentials },
  signal: AbortSignal,
): Promise<void> {
  const reply = await askForCopy(channel, signal);
  if (reply.leader || reply.recovering) throw unusable(channel.remote, "word that the cluster is not lost");
  const { term, index } = await proveToHolder(deps, channel, { credentials, reply }, signal);
  if (reply.cluster_id === info.clusterId && term === info.term && index === info.index) return;
  throw unusable(channel.remote, "another copy than it had told of");
}

/** Collects the chunks of a compressed registry copy in order. */
class Pieces {
  readonly #from: MemberId;
  readonly #pieces: Buffer[] = [];
  #first: CopyPiece | null = null;
  bytes = 0;

  constructor(from: MemberId) {
    this.#from = from;
  }

  get complete(): boolean {
    return this.#first !== null && this.bytes === this.#first.packed_bytes;
  }

  /** Appends a chunk. Throws `peer_refused` if it belongs to a different copy or has the wrong length. */
  add(piece: CopyPiece): void {
    this.#first ??= piece;
    const { sha256, packed_bytes } = this.#first;
    const data = Buffer.from(piece.data, "base64");
    const due = Math.min(COPY_PIECE_BYTES, packed_bytes - this.bytes);
    if (piece.sha256 !== sha256 || piece.packed_bytes !== packed_bytes || data.length !== due) {
      throw unusable(this.#from, "a piece of another copy");
    }
    this.#pieces.push(data);
    this.bytes += data.length;
  }

  packed(): PackedCopy {
    const { bytes = 0, sha256 = "" } = this.#first ?? {};
    return { bytes, sha256, packed: Buffer.concat(this.#pieces) };
  }
}
