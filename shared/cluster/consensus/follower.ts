import type { MemberId } from "#shared/lib/ids.ts";

import { decodeConfig } from "./voter-config-change.ts";
import type { CoreState } from "./raft-state.ts";
import type { RaftLog } from "./raft-log.ts";
import type { Entry, Message, SnapshotMeta } from "./raft-messages.ts";
import type { Consensus } from "./raft-interface.ts";

type Append = Extract<Message, { type: "append" }>;
type Heartbeat = Extract<Message, { type: "heartbeat" }>;
type Offer = Extract<Message, { type: "snapshot" }>;
type VoteRequest = Extract<Message, { type: "vote" }>;
type PreVoteRequest = Extract<Message, { type: "pre_vote" }>;

/**
 * Appends the leader's entries if the preceding entry matches (§3.3, §3.5).
 *
 * Committed entries are never replaced. A leader that contradicts them is from an older term (this agent may have
 * pulled them from a peer); it gets no response and will be deposed.
 */
export function onAppend(state: CoreState, message: Append): void {
  const { log } = state;
  const { prevIndex, prevTerm, entries } = message;
  const base = log.first - 1;
  if (!wellFormed(entries, prevIndex + 1, prevTerm, message.term)) return;
  const known = prevIndex < base ? null : log.termAt(prevIndex);
  if (prevIndex > log.last || (known !== null && known !== prevTerm)) {
    if (prevIndex > log.commit) rejectAppend(state, message.from, prevIndex, prevTerm);
    return;
  }
  if (!merge(state, entries)) return;
  const index = prevIndex + entries.length;
  log.commitTo(Math.min(message.commit, index));
  acknowledge(state, message.from, index);
}

/** Adds new log entries, replacing a differing uncommitted tail. False if they contradict committed ones. */
function merge(state: CoreState, entries: readonly Entry[]): boolean {
  const { log } = state;
  const at = entries.findIndex((entry) => {
    const known = entry.index < log.first - 1 ? entry.term : log.termAt(entry.index);
    return entry.index > log.last || (known !== null && known !== entry.term);
  });
  const first = entries[at];
  if (first === undefined) return true;
  if (first.index <= log.commit) return false;
  if (first.index <= log.last) state.truncate(first.index);
  state.append(entries.slice(at));
  return true;
}

function wellFormed(entries: readonly Entry[], from: number, fromTerm: number, maxTerm: number): boolean {
  let term = fromTerm;
  return entries.every((entry, i) => {
    const inOrder = entry.index === from + i && entry.term >= term && entry.term <= maxTerm;
    term = entry.term;
    return inOrder && (entry.kind !== "config" || decodeConfig(entry.data) !== null);
  });
}

function acknowledge(state: CoreState, to: MemberId, index: number): void {
  const { id, term } = state;
  state.sendAfter.push({ type: "append_answer", from: id, to, term, ok: true, index, hintTerm: 0 });
}

/** Rejects an append, hinting where the logs may match. Skips terms that the leader cannot have there (§3.3). */
function rejectAppend(state: CoreState, to: MemberId, prevIndex: number, prevTerm: number): void {
  const { id, term, log } = state;
  const index = log.lastWithTermAtMost(prevIndex, prevTerm, log.commit);
  const hintTerm = log.termAt(index) ?? 0;
  state.sendAfter.push({ type: "append_answer", from: id, to, term, ok: false, index, hintTerm });
}

export function onHeartbeat(state: CoreState, message: Heartbeat): void {
  const { id, term, log } = state;
  log.commitTo(message.commit);
  state.sendAfter.push({ type: "heartbeat_answer", from: id, to: message.from, term, round: message.round });
}

/** Ticks between the campaigns of two followers that have lost their leader: enough for an election. */
const CAMPAIGN_STAGGER_TICKS = 2;

/**
 * Starts an early election when the leader's connection drops. Followers are staggered by their position among the
 * voters to avoid split votes; the first campaigns on the next tick. If only the connection broke, the pre-vote fails
 * and the leader's next message restores the previous state.
 */
export function leaderDisconnected(state: CoreState, member: MemberId): void {
  if (state.role.name !== "follower" || state.leader !== member) return;
  state.becomeFollower(state.term, null);
  const candidates = state.config.voters.filter((voter) => voter !== member);
  const position = candidates.indexOf(state.id);
  if (position >= 0) state.elapsed = Math.max(0, state.timeout - 1 - CAMPAIGN_STAGGER_TICKS * position);
}

/** Records the leader's snapshot offer, or acknowledges it if it is not needed. The driver fetches the body. */
export function onSnapshotOffer(state: CoreState, message: Offer): void {
  if (message.meta.index <= state.log.commit) acknowledge(state, message.from, message.meta.index);
  else state.offered = message.meta.index;
}

/** Grants at most one vote per term, to an up-to-date log, and persists it before responding (§3.4, §3.6.1). */
export function onVote(state: CoreState, message: VoteRequest): void {
  const { id, term, log } = state;
  const free = state.vote === message.from || (state.vote === null && state.leader === null);
  const granted = free && log.isUpToDate(message.lastIndex, message.lastTerm);
  if (granted) {
    state.vote = message.from;
    state.resetTimer();
  }
  state.sendAfter.push({ type: "vote_answer", from: id, to: message.from, term, granted });
}

/** Handles a pre-vote (§9.6). The response carries this voter's term, so a candidate in an older term catches up. */
export function onPreVote(state: CoreState, message: PreVoteRequest): void {
  const { id, term, log } = state;
  const { from: to, term: asked } = message;
  const granted = asked > term && !state.hasLiveLeader && log.isUpToDate(message.lastIndex, message.lastTerm);
  state.sendAfter.push({ type: "pre_vote_answer", from: id, to, term, granted, asked });
}

/**
 * Adds committed entries pulled from any member. They may raise the term, which is safe as no member has voted above
 * its own term, and never lower the commit index. Pull from `commit + 1`: later local entries may be uncommitted, and
 * only a batch starting there can replace them.
 */
export function feed(
  state: CoreState,
  entries: readonly Entry[],
  commit: number,
): ReturnType<Consensus["feed"]> {
  const { log } = state;
  const first = entries[0];
  const committed = entries.filter((entry) => entry.index <= commit);
  const last = committed.at(-1);
  if (first === undefined || last === undefined) return "nothing_new";
  if (committed.some((entry) => contradicts(log, entry))) return "contradiction";
  if (last.index <= log.commit) return "nothing_new";
  if (first.index > log.commit + 1) return "gap";
  if (!wellFormed(committed, first.index, first.term, Number.MAX_SAFE_INTEGER)) return "nothing_new";
  const lastBefore = log.last;
  const newEntries = committed.filter((entry) => entry.index > log.commit);
  const differs = newEntries.some(
    (entry) => entry.index <= lastBefore && log.termAt(entry.index) !== entry.term,
  );
  if (last.term > state.term) state.becomeFollower(last.term, null);
  // The local log conflicts with committed entries, so any campaign or leadership based on it is invalid.
  else if (differs && state.role.name !== "follower") state.becomeFollower(state.term, null);
  if (!merge(state, newEntries)) return "nothing_new";
  log.commitTo(last.index);
  return "taken";
}

/** Returns whether the local log conflicts with a committed entry in a way that Raft cannot produce. */
function contradicts(log: RaftLog, { index, term, kind, data }: Entry): boolean {
  if (index < log.first || index > log.last) return false;
  const [own] = log.slice(index, index);
  if (own?.term !== term) return index <= log.commit;
  return own.kind !== kind || own.data !== data;
}

/** Installs a fetched snapshot. False if the log already covers it; then at most the commit index advances. */
export function installSnapshot(state: CoreState, meta: SnapshotMeta): boolean {
  const { log } = state;
  if (meta.index <= log.commit) return false;
  const offered = Math.min(state.offered, meta.index);
  const known = log.termAt(meta.index) === meta.term;
  if (meta.term > state.term) state.becomeFollower(meta.term, null);
  else if (!known && state.role.name !== "follower") state.becomeFollower(state.term, null);
  if (known) {
    log.commitTo(meta.index);
  } else {
    state.configs.truncated(log.commit + 1);
    state.configs.restored(meta.index, meta.config);
    log.restore(meta);
    state.incoming = meta;
  }
  // Acknowledge only up to the leader's offered snapshot; beyond it, the logs are not known to match.
  if (state.leader !== null && offered > 0) acknowledge(state, state.leader, offered);
  return !known;
}
