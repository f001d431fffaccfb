import type { JoinProver } from "./client-auth.ts";
import { joinBinding } from "#agent/cluster/bootstrap/protocol/channel-binding.ts";
import {
  JOIN_PROTOCOL_VERSION,
  JoinAcceptance,
  JoinDryRunResult,
  JoinResult,
  type JoinHello,
} from "#agent/cluster/bootstrap/protocol/join-messages.ts";
import { receiveResponse } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** The join request: a `JoinHello` without the per-connection fields. */
export type JoinApplication = Omit<JoinHello, "v" | "means" | "client_nonce" | "clock_ms">;

/** The admitting member's cluster, authenticated as far as the joiner's credential type allows. */
export interface AuthenticatedCluster {
  readonly clusterId: string;
  readonly incarnation: number;
}

/**
 * Runs the first phase of a join, mutual authentication. Rejects with `AttemptFailed` if refused, with
 * `peer_unreachable`, `peer_timeout` or `peer_refused` if the exchange breaks, and with `access_denied` if the server's
 * proof is wrong.
 */
export async function authenticate(
  { prover, clock }: { readonly prover: JoinProver; readonly clock: Clock },
  channel: NonMemberChannel,
  application: JoinApplication,
  signal: AbortSignal,
): Promise<AuthenticatedCluster> {
  const handshake = prover.begin();
  const hello: JoinHello = {
    v: JOIN_PROTOCOL_VERSION,
    means: handshake.means,
    client_nonce: handshake.nonce,
    clock_ms: clock.now(),
    ...application,
  };
  await channel.send(hello);

  const challenge = await receiveResponse(channel, handshake.challenge, signal);
  const clock_ms = clock.now();
  const binding = joinBinding(hello.member.peer, channel.remote, hello, challenge);
  const { proof, confirmedBy } = await handshake.prove(challenge, binding);
  signal.throwIfAborted();
  await channel.send({ proof, clock_ms });

  const { server_signature } = await receiveResponse(channel, JoinAcceptance, signal);
  if (!confirmedBy(server_signature)) {
    const text = `mutual authentication with ${channel.remote} failed; either the credentials are wrong or that host is not a cluster member`;
    throw new AppError("access_denied", {}, text);
  }
  return { clusterId: challenge.cluster_id, incarnation: challenge.incarnation };
}

/** Waits for the admitting member to commit this host's membership. Rejects like `authenticate`. */
export function receiveVerdict(channel: NonMemberChannel, signal: AbortSignal): Promise<JoinResult> {
  return receiveResponse(channel, JoinResult, signal);
}

/** Resolves if the dry run shows that the cluster would admit this host. Rejects like `authenticate`. */
export async function receiveDryRunResult(channel: NonMemberChannel, signal: AbortSignal): Promise<void> {
  await receiveResponse(channel, JoinDryRunResult, signal);
}
