import type { Campaign, CoreState } from "./raft-state.ts";
import { becomeLeader } from "./leader.ts";
import type { Message } from "./raft-messages.ts";
import { isSoleVoter, tally } from "./quorum.ts";

/** Starts a pre-vote (§9.6), which tests whether an election could be won without changing any term. */
export function preCampaign(state: CoreState): void {
  state.role = { name: "pre_candidate", votes: new Map([[state.id, true]]) };
  state.leader = null;
  state.resetTimer();
  const { id, term, log } = state;
  for (const to of otherVoters(state)) {
    const request = { lastIndex: log.last, lastTerm: log.lastTerm };
    state.sendAfter.push({ type: "pre_vote", from: id, to, term: term + 1, ...request });
  }
  if (isSoleVoter(state.config, id)) campaign(state, false);
}

/**
 * Starts a new term and requests votes (§3.4). `transfer` marks a leadership transfer (§3.10).
 *
 * The candidate's own vote counts only once it is persisted; see `ownVoteSaved`.
 */
export function campaign(state: CoreState, transfer: boolean): void {
  state.role = { name: "candidate", votes: new Map() };
  state.leader = null;
  state.offered = 0;
  state.term += 1;
  state.vote = state.id;
  state.resetTimer();
  const { id, term, log } = state;
  for (const to of otherVoters(state)) {
    const request = { lastIndex: log.last, lastTerm: log.lastTerm, transfer };
    state.sendAfter.push({ type: "vote", from: id, to, term, ...request });
  }
}

function otherVoters(state: CoreState): string[] {
  const { voters, outgoing } = state.config;
  return [...new Set([...voters, ...outgoing])].filter((member) => member !== state.id);
}

/** Counts the candidate's vote for itself once it has been persisted. */
export function ownVoteSaved(state: CoreState, campaigning: Campaign): void {
  campaigning.votes.set(state.id, true);
  countVotes(state, campaigning);
}

export function stepCandidate(state: CoreState, campaigning: Campaign, message: Message): void {
  if (message.type === "pre_vote_answer") {
    const current =
      campaigning.name === "pre_candidate" && (!message.granted || message.asked === state.term + 1);
    if (!current) return;
  } else if (message.type !== "vote_answer" || campaigning.name !== "candidate") {
    return;
  }
  if (!campaigning.votes.has(message.from)) campaigning.votes.set(message.from, message.granted);
  countVotes(state, campaigning);
}

function countVotes(state: CoreState, campaigning: Campaign): void {
  switch (tally(state.config, campaigning.votes)) {
    case "won":
      if (campaigning.name === "pre_candidate") campaign(state, false);
      else if (state.durable.term === state.term) becomeLeader(state);
      return;
    case "lost":
      state.becomeFollower(state.term, null);
      return;
    case "open":
  }
}
