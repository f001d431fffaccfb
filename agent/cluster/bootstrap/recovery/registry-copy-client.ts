import { copyBinding } from "#agent/cluster/bootstrap/protocol/channel-binding.ts";
import {
  COPY_PROTOCOL_VERSION,
  CopyChallenge,
  CopyHead,
  CopyReply,
  type CopyHello,
  type CopyQuery,
} from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import { receiveResponse } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import type { Credentials, Scram } from "#agent/ports/credentials.ts";
import type { NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

// Client side of agent/cluster/bootstrap/protocol/registry-copy-messages.ts, up to the head. All reject with `AttemptFailed` on
// a refusal, and with `peer_unreachable`, `peer_timeout` or `peer_refused` if the exchange breaks.

export async function queryCopyStatus(channel: NonMemberChannel, signal: AbortSignal): Promise<CopyReply> {
  await channel.send({ v: COPY_PROTOCOL_VERSION, ask: "copy" } satisfies CopyQuery);
  return receiveResponse(channel, CopyReply, signal);
}

/**
 * Authenticates by password and returns a description of the agent's registry copy. Rejects with `access_denied` if the
 * server's proof is wrong.
 */
export async function authenticateForCopy(
  deps: { readonly scram: Scram; readonly self: MemberId },
  channel: NonMemberChannel,
  { credentials, reply }: { readonly credentials: Credentials; readonly reply: CopyReply },
  signal: AbortSignal,
): Promise<CopyHead> {
  const client = deps.scram.client(credentials);
  const hello: CopyHello = { username: client.first.username, client_nonce: client.first.nonce };
  await channel.send(hello);
  const challenge = await receiveResponse(channel, CopyChallenge, signal);
  if (challenge.cluster_id !== reply.cluster_id || challenge.incarnation !== reply.incarnation) {
    throw badResponseError(channel.remote, "two different cluster identities on one connection");
  }
  const binding = copyBinding(deps.self, channel.remote, hello, challenge);
  const { proof, confirmedBy } = await client.prove(challenge, binding);
  signal.throwIfAborted();
  await channel.send({ proof });
  const head = await receiveResponse(channel, CopyHead, signal);
  if (!confirmedBy(head.server_signature)) {
    const text = `mutual authentication with ${channel.remote} failed; either the password is wrong or that host is not a cluster member`;
    throw new AppError("access_denied", {}, text);
  }
  return head;
}

export function badResponseError(peer: MemberId, what: string): AppError<"peer_refused"> {
  return new AppError("peer_refused", { peer, reason: `it sent ${what}` });
}
