import type { Static, TSchema } from "typebox";

import type { Prover } from "./prover.ts";
import { joinBinding } from "#agent/bootstrap/protocol/channel-binding.ts";
import {
  JOIN_PROTOCOL_VERSION,
  JoinAcceptance,
  JoinRehearsed,
  JoinVerdict,
  type JoinHello,
} from "#agent/bootstrap/protocol/join-messages.ts";
import { receiveAnswer } from "#agent/bootstrap/protocol/receive.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { StrangerChannel } from "#agent/ports/transport.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** Timeout for each response of the admitting member; the last one includes a commit. */
const ANSWER_MS_MAX = 15_000;

/** The join request: a `JoinHello` without the per-connection fields. */
export type Application = Omit<JoinHello, "v" | "means" | "client_nonce" | "clock_ms">;

/** The admitting member's cluster, authenticated as far as the joiner's credential type allows. */
export interface ProvenCluster {
  readonly clusterId: string;
  readonly incarnation: number;
}

/**
 * Runs the first phase of a join, mutual authentication. Rejects with `AttemptFailed` if refused, with
 * `peer_unreachable`, `peer_timeout` or `peer_refused` if the exchange breaks, and with `access_denied` if the server's
 * proof is wrong.
 */
export async function authenticate(
  { prover, clock }: { readonly prover: Prover; readonly clock: Clock },
  channel: StrangerChannel,
  application: Application,
  signal: AbortSignal,
): Promise<ProvenCluster> {
  const handshake = prover.begin();
  const hello: JoinHello = {
    v: JOIN_PROTOCOL_VERSION,
    means: handshake.means,
    client_nonce: handshake.nonce,
    clock_ms: clock.now(),
    ...application,
  };
  await channel.send(hello);

  const challenge = await answer(channel, handshake.challenge, signal);
  const clock_ms = clock.now();
  const binding = joinBinding(hello.member.peer, channel.remote, hello, challenge);
  const { proof, confirmedBy } = await handshake.prove(challenge, binding);
  signal.throwIfAborted();
  await channel.send({ proof, clock_ms });

  const { server_signature } = await answer(channel, JoinAcceptance, signal);
  if (!confirmedBy(server_signature)) {
    const text = `${channel.remote} did not prove that it knows these credentials; it is not of the cluster, or they are wrong`;
    throw new AppError("access_denied", {}, text);
  }
  return { clusterId: challenge.cluster_id, incarnation: challenge.incarnation };
}

/** Waits for the admitting member to commit this host's membership. Rejects like `authenticate`. */
export function receiveVerdict(channel: StrangerChannel, signal: AbortSignal): Promise<JoinVerdict> {
  return answer(channel, JoinVerdict, signal);
}

/** Resolves if the dry run shows that the cluster would admit this host. Rejects like `authenticate`. */
export async function receiveRehearsed(channel: StrangerChannel, signal: AbortSignal): Promise<void> {
  await answer(channel, JoinRehearsed, signal);
}

function answer<T extends TSchema>(
  channel: StrangerChannel,
  schema: T,
  signal: AbortSignal,
): Promise<Static<T>> {
  return receiveAnswer(channel, schema, { timeoutMs: ANSWER_MS_MAX, signal });
}
