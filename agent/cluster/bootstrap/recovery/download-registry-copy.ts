import { Type } from "typebox";

import { queryCopyStatus, authenticateForCopy, badResponseError } from "./registry-copy-client.ts";
import type { CopyCompression } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import * as level6 from "./level-6/registry-copy-chunks.ts";
import { receiveResponse } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import { CopyGrant, PACKED_BYTES_MAX } from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import { unpackCopy, ZSTD } from "#agent/cluster/bootstrap/protocol/registry-copy-compression.ts";
import { joinChunks } from "#agent/lib/files/read-chunks.ts";
import type { Credentials, Scram } from "#agent/ports/credentials.ts";
import type { PeerAddresses, NonMemberChannel, JoinTransport } from "#agent/ports/mesh-transport.ts";
import type { CopyInfo } from "#shared/cluster/bootstrap/recovery-planning.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const STALL_MS = 15_000;

export interface FetchDeps {
  readonly self: MemberId;
  readonly scram: Scram;
  readonly transport: Pick<JoinTransport, "openJoin" | "streams">;
  readonly clock: Clock;
  readonly compression?: CopyCompression | undefined;
}

/** Downloads the registry copy that an agent described earlier. Rejects with `peer_refused` if it is another. */
export async function fetchCopy(
  deps: FetchDeps,
  holder: PeerAddresses,
  expected: { readonly info: CopyInfo; readonly credentials: Credentials },
  signal: AbortSignal,
): Promise<RegistryState> {
  const { info } = expected;
  await using channels = new AsyncDisposableStack();
  async function connect(): Promise<NonMemberChannel> {
    const opened = channels.use(await deps.transport.openJoin(holder, signal));
    await openCopy(deps, opened, expected, signal);
    return opened;
  }
  const channel = await connect();
  await channel.send({ ...level6.FIRST_PULL, stream: true });
  const grant = await receiveResponse(channel, Type.Union([CopyGrant, level6.Chunk]), signal);
  const content =
    "ticket" in grant
      ? deps.transport.streams.read(holder, grant.ticket, { stallMs: STALL_MS, signal })
      : level6.pullChunks(grant, { channel, reconnect: connect }, signal);
  const packed = await joinChunks(content, PACKED_BYTES_MAX);
  let state: RegistryState;
  try {
    state = await unpackCopy({ ...grant, packed }, deps.compression ?? ZSTD, deps.clock);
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
