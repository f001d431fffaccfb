import type { MemberId } from "#shared/lib/ids.ts";

import type { Message, VoterConfig } from "./raft-messages.ts";
import { isVoter } from "./quorum.ts";

interface LocalView {
  /** The latest voter configuration in the log, and the committed one. */
  readonly config: VoterConfig;
  readonly committed: VoterConfig;
  readonly term: number;
  readonly leader: MemberId | null;
}

/**
 * Returns whether to accept a Raft message. Only voters and learners (which may have been promoted) count, so no other
 * member can depose a leader or write.
 *
 * A leader removed by the latest configuration is accepted for the rest of its term, to commit the change and hand
 * over. A member without a configuration accepts all senders. A lagging member that ignores a new voter ends up
 * leaderless and pulls the log, which updates its configuration.
 */
export function isFromParticipant({ config, committed, term, leader }: LocalView, message: Message): boolean {
  const { from } = message;
  if (config.voters.length === 0) return true;
  if (from === leader && message.term === term) return true;
  return isVoterOrLearner(config, from) || isVoterOrLearner(committed, from);
}

export function isVoterOrLearner(config: VoterConfig, member: MemberId): boolean {
  return isVoter(config, member) || config.learners.includes(member);
}
