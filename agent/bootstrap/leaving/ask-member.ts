import { timeLimit } from "#agent/bootstrap/attempt/deadline.ts";
import { MembershipReply, type MembershipQuestion } from "#agent/bootstrap/protocol/membership-messages.ts";
import { receive } from "#agent/bootstrap/protocol/receive.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { PeerAddresses, StrangerTransport } from "#agent/ports/transport.ts";

const ANSWER_MS_MAX = 4000;

export interface AskMemberDeps {
  readonly transport: Pick<StrangerTransport, "openJoin">;
  readonly clock: Clock;
  readonly log: Log;
}

/**
 * Queries a member, over the join channel, whether this host belongs to its cluster. Returns null without a valid
 * response.
 */
export async function askMember(
  { transport, clock, log }: AskMemberDeps,
  target: PeerAddresses,
  question: MembershipQuestion,
  stop: AbortSignal,
): Promise<MembershipReply | null> {
  await using limit = timeLimit(clock, ANSWER_MS_MAX, stop);
  const { signal } = limit;
  try {
    await using channel = await transport.openJoin(target, signal);
    await channel.send(question);
    return await receive(channel, MembershipReply, { timeoutMs: ANSWER_MS_MAX, signal });
  } catch (error) {
    const text = "a member did not say whether this host belongs to the cluster";
    log.debug({ peer: target.peer, err: error }, text);
    return null;
  }
}
