import { assert } from "#shared/lib/assert.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { APPEND_BYTES_MAX, INDEX_WAITERS_MAX, UNCOMMITTED_BYTES_MAX } from "#shared/lib/limits.ts";

import { type ConfigTarget, encodeConfig, planChange, leaveJointConfig } from "./voter-config-change.ts";
import type { CoreState, LeaderState } from "./raft-state.ts";
import type { Entry, Message, VoterConfig } from "./raft-messages.ts";
import { Progress } from "./follower-progress.ts";
import { isJoint, quorumReached } from "./quorum.ts";
import { ReadQueue } from "./read-index-queue.ts";
import type { ConfigChangeResult, ProposeResult } from "./raft-interface.ts";
import { chooseTransferee } from "./leadership-transfer-target.ts";

/** Becomes leader after winning an election, and appends the no-op that lets older entries commit (§3.6.2). */
export function becomeLeader(state: CoreState): void {
  assert(state.role.name === "candidate", "only a candidate becomes leader");
  assert(state.durable.term === state.term, "a leader's term is on its disk before it sends anything");
  const lead: LeaderState = {
    name: "leader",
    progress: new Map(),
    reads: new ReadQueue(),
    transfer: null,
    ticksSinceHeartbeat: 0,
    heartbeatDue: true,
  };
  state.role = lead;
  state.leader = state.id;
  state.resetTimer();
  syncProgressWithConfig(state, lead, false);
  appendOwn(state, "noop", [""]);
}

function appendOwn(state: CoreState, kind: Entry["kind"], data: readonly string[]): void {
  const { log, term } = state;
  state.append(data.map((text, i): Entry => ({ index: log.last + 1 + i, term, kind, data: text })));
}

function syncProgressWithConfig(state: CoreState, lead: LeaderState, active: boolean): void {
  const { voters, outgoing, learners } = state.config;
  const members = new Set([...voters, ...outgoing, ...learners]);
  members.delete(state.id);
  for (const member of lead.progress.keys()) if (!members.has(member)) lead.progress.delete(member);
  for (const member of members) {
    if (!lead.progress.has(member)) lead.progress.set(member, new Progress(state.log.last + 1, active));
  }
}

export function tickLeader(state: CoreState, lead: LeaderState): void {
  const { heartbeatTicks, electionTicks } = state.options;
  if (lead.transfer !== null) {
    lead.transfer.ticks += 1;
    if (lead.transfer.ticks >= electionTicks) lead.transfer = null;
  }
  state.elapsed += 1;
  lead.ticksSinceHeartbeat += 1;
  if (lead.ticksSinceHeartbeat < heartbeatTicks) return;
  lead.ticksSinceHeartbeat = 0;
  lead.heartbeatDue = true;
  checkQuorum(state, lead);
}

/** Returns the number of idle ticks before the next heartbeat and quorum check, or transfer timeout. */
export function leaderIdleTicks(state: CoreState, lead: LeaderState): number {
  const { heartbeatTicks, electionTicks } = state.options;
  const due = heartbeatTicks - lead.ticksSinceHeartbeat;
  return Math.min(due, lead.transfer === null ? due : electionTicks - lead.transfer.ticks) - 1;
}

/**
 * Steps down if no quorum has responded within an election timeout, rounded up to a heartbeat, so that clients go
 * elsewhere (§6.2). Also repeats pending snapshot offers once per election timeout.
 */
function checkQuorum(state: CoreState, lead: LeaderState): void {
  const { heartbeatTicks, electionTicks } = state.options;
  for (const progress of lead.progress.values()) {
    progress.silentTicks += heartbeatTicks;
    if (progress.silentTicks >= electionTicks) progress.active = false;
  }
  const quorumActive = quorumReached(state.config, (member) =>
    member === state.id || (lead.progress.get(member)?.silentTicks ?? electionTicks) < electionTicks ? 1 : 0,
  );
  if (quorumActive === 0) {
    state.becomeFollower(state.term, null);
    return;
  }
  if (state.elapsed < electionTicks) return;
  state.elapsed = 0;
  for (const progress of lead.progress.values()) {
    if (progress.state === "snapshot") progress.probe(progress.match + 1);
  }
}

export function stepLeader(state: CoreState, lead: LeaderState, message: Message): void {
  const progress = lead.progress.get(message.from);
  if (progress === undefined) return;
  if (message.type === "heartbeat_answer") {
    // Ignore a heartbeat round that was never sent; it must not confirm future reads.
    if (message.round > lead.reads.round) return;
    progress.onHeartbeatResponse(message.round, state.log.last);
    settleReads(state, lead);
    // Resend `timeout_now` in case it was lost. A duplicate arrives in a later term and is ignored.
    if (lead.transfer?.to === message.from) sendTimeoutNow(state, lead);
    return;
  }
  if (message.type !== "append_answer" || message.index > state.log.last) return;
  progress.markActive();
  if (message.ok) {
    if (progress.acknowledged(message.index, state.log.first)) advanceCommit(state, lead);
    if (lead.transfer?.to === message.from) sendTimeoutNow(state, lead);
  } else {
    const { log } = state;
    // Search for a log match down to one index below the comparable entries; there a follower needs a snapshot.
    progress.rejected(log.lastWithTermAtMost(message.index, message.hintTerm, log.first - 2));
  }
}

/**
 * Commits what a majority holds durably, its own disk included. Only an entry of the current term commits by counting; what
 * comes before it commits with it (§3.6.2, figure 3.7).
 */
export function advanceCommit(state: CoreState, lead: LeaderState): void {
  const { log } = state;
  const reached = quorumReached(state.config, (member) =>
    member === state.id ? log.durable : (lead.progress.get(member)?.match ?? 0),
  );
  if (reached <= log.commit || log.termAt(reached) !== state.term || !log.commitTo(reached)) return;
  if (state.configs.currentIndex > log.commit) return;
  if (isJoint(state.config)) {
    adoptConfig(state, lead, leaveJointConfig(state.config));
  } else if (!state.config.voters.includes(state.id)) {
    handOver(state, lead);
  }
}

/**
 * Steps down once this leader's removal has committed (§4.2.2), and makes the most up-to-date follower campaign
 * immediately to avoid an election timeout (§3.10).
 */
function handOver(state: CoreState, lead: LeaderState): void {
  flushLeader(state, lead);
  const transferee = chooseTransferee({ config: state.config, progress: lead.progress });
  if (transferee !== null)
    state.sendNow.push({ type: "timeout_now", from: state.id, to: transferee, term: state.term });
  state.becomeFollower(state.term, null);
}

function adoptConfig(state: CoreState, lead: LeaderState, config: VoterConfig): void {
  appendOwn(state, "config", [encodeConfig(config)]);
  syncProgressWithConfig(state, lead, true);
  advanceCommit(state, lead);
  // The new quorum may already have confirmed pending reads, and a sole voter gets no further responses to trigger that
  // check.
  settleReads(state, lead);
}

export function propose(state: CoreState, lead: LeaderState, data: readonly string[]): ProposeResult {
  if (lead.transfer !== null) return { ok: false, reason: "transferring", leader: state.id };
  let bytes = 0;
  for (const text of data) {
    assert(text.length <= APPEND_BYTES_MAX, "a command fits into one append");
    bytes += text.length;
  }
  const { uncommittedBytes } = state.log;
  if (uncommittedBytes > 0 && uncommittedBytes + bytes > UNCOMMITTED_BYTES_MAX) {
    return { ok: false, reason: "overloaded", leader: state.id };
  }
  const index = state.log.last + 1;
  appendOwn(state, "command", data);
  return { ok: true, index, term: state.term };
}

/** Changes voters and learners, only once an entry of this leader's term commits (§4.1 as corrected in 2015). */
export function changeConfig(state: CoreState, lead: LeaderState, target: ConfigTarget): ConfigChangeResult {
  const { log, configs } = state;
  if (lead.transfer !== null) return { ok: false, reason: "transferring" };
  if (log.termAt(log.commit) !== state.term) return { ok: false, reason: "no_entry_of_this_term_committed" };
  if (configs.currentIndex > log.commit || isJoint(configs.current)) {
    return { ok: false, reason: "change_in_progress" };
  }
  const next = planChange(configs.current, target);
  if (next === "no_voters" || next === "unchanged") return { ok: false, reason: next };
  const index = log.last + 1;
  adoptConfig(state, lead, next);
  return { ok: true, index };
}

export function transferTo(state: CoreState, lead: LeaderState, member: MemberId): boolean {
  const progress = lead.progress.get(member);
  if (progress === undefined || !state.config.voters.includes(member) || progress.state === "snapshot")
    return false;
  if (lead.transfer?.to === member) return true;
  lead.transfer = { to: member, ticks: 0 };
  sendTimeoutNow(state, lead);
  return true;
}

/** Sends `timeout_now` to the transfer target once it has the whole log (§3.10). */
function sendTimeoutNow(state: CoreState, lead: LeaderState): void {
  if (lead.transfer === null) return;
  const { to } = lead.transfer;
  if (lead.progress.get(to)?.match !== state.log.last) return;
  state.sendNow.push({ type: "timeout_now", from: state.id, to, term: state.term });
}

/** Queues a read index request. Returns false if too many are pending. */
export function addRead(lead: LeaderState, context: string): boolean {
  if (lead.reads.size >= INDEX_WAITERS_MAX) return false;
  lead.reads.add(context);
  return true;
}

/** §6.4 step 1: until an entry of its own term is committed, a new leader does not know the newest commit index. */
function canOpenReads(state: CoreState, lead: LeaderState): boolean {
  return lead.reads.hasWaiting && state.log.termAt(state.log.commit) === state.term;
}

function settleReads(state: CoreState, lead: LeaderState): void {
  if (lead.reads.size === 0) return;
  const proved = quorumReached(state.config, (member) =>
    member === state.id ? lead.reads.round : (lead.progress.get(member)?.round ?? 0),
  );
  for (const { contexts, index } of lead.reads.settle(proved)) {
    for (const context of contexts) state.reads.push({ context, index });
  }
}

function needsAppend(state: CoreState, progress: Progress): boolean {
  return !progress.paused && (progress.forceAppend || progress.next <= state.log.last);
}

/** Returns the commit index to send to a follower, capped at the entries it is known to have. */
function commitAt(state: CoreState, progress: Progress): number {
  return Math.min(progress.confirmedMatch, state.log.commit);
}

/** Whether the leader has pending messages to generate for its followers. */
export function leaderHasWork(state: CoreState, lead: LeaderState): boolean {
  if (lead.heartbeatDue || canOpenReads(state, lead)) return true;
  for (const progress of lead.progress.values()) {
    if (needsAppend(state, progress) || progress.sentCommit < commitAt(state, progress)) return true;
  }
  return false;
}

/** Generates pending messages to followers, as late as possible so that proposals are batched. */
export function flushLeader(state: CoreState, lead: LeaderState): void {
  const { log, id, term } = state;
  const opens = canOpenReads(state, lead);
  lead.heartbeatDue ||= opens;
  if (lead.heartbeatDue) lead.reads.begin();
  if (opens) {
    lead.reads.open(log.commit);
    settleReads(state, lead);
  }
  for (const [to, progress] of lead.progress) {
    const commit = commitAt(state, progress);
    if (lead.heartbeatDue) {
      state.sendNow.push({ type: "heartbeat", from: id, to, term, commit, round: lead.reads.round });
      progress.sentCommit = Math.max(progress.sentCommit, commit);
    }
    while (needsAppend(state, progress)) sendAppend(state, to, progress);
    if (progress.sentCommit < commit) {
      state.sendNow.push({ type: "commit", from: id, to, term, commit });
      progress.sentCommit = commit;
    }
  }
  lead.heartbeatDue = false;
}

function sendAppend(state: CoreState, to: MemberId, progress: Progress): void {
  const { log, id, term } = state;
  const prevIndex = progress.next - 1;
  const prevTerm = log.termAt(prevIndex);
  if (prevTerm === null) {
    assert(log.snapshot !== null, "what is forgotten is in a snapshot");
    state.sendNow.push({ type: "snapshot", from: id, to, term, meta: log.snapshot });
    progress.awaitSnapshot();
    return;
  }
  const entries = log.batch(progress.next, log.last, state.appendBytesMax);
  state.sendNow.push({
    type: "append",
    from: id,
    to,
    term,
    prevIndex,
    prevTerm,
    entries,
    commit: log.commit,
  });
  progress.sentCommit = log.commit;
  progress.sent(entries);
}
