import type { Mutation, MutationGroup } from "./mutation.ts";

function edit(file: string, find: string, put: string): Mutation["edits"][number] {
  return { file: `shared/cluster/consensus/${file}`, find, put };
}

/** Known mistakes of Raft implementations. */
const MUTATIONS: readonly Mutation[] = [
  {
    name: "votes twice in a term",
    edits: [
      edit(
        "follower.ts",
        "const free = state.vote === message.from || (state.vote === null && state.leader === null);",
        "const free = true;",
      ),
    ],
  },
  {
    name: "forgets its vote at a restart",
    edits: [edit("raft-state.ts", "known === hardState.term ? hardState.vote : null;", "null;")],
  },
  {
    name: "votes for a log that is behind",
    edits: [
      edit(
        "raft-log.ts",
        "return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.last);",
        "return lastTerm + lastIndex >= 0;",
      ),
    ],
  },
  {
    name: "commits an entry of an older term by counting",
    edits: [
      edit(
        "leader.ts",
        "reached <= log.commit || log.termAt(reached) !== state.term ||",
        "reached <= log.commit ||",
      ),
    ],
  },
  {
    name: "promises before the disk has it (skips the fsync)",
    edits: [
      edit(
        "raft-core.ts",
        "const { sendNow, sendAfter, reads, incoming: snapshot } = state;",
        "const { reads, incoming: snapshot } = state;\n    const sendNow = [...state.sendNow, ...state.sendAfter];\n    const sendAfter: Message[] = [];",
      ),
    ],
  },
  {
    name: "the leader counts its own entries before they are on its disk",
    edits: [edit("leader.ts", "member === state.id ? log.durable :", "member === state.id ? log.last :")],
  },
  {
    name: "the candidate counts its own vote before it is on its disk",
    edits: [
      edit(
        "candidate.ts",
        "if (isSoleVoter(state.config, id)) campaign(state, false);",
        "if (!isSoleVoter(state.config, id)) return;\n  campaign(state, false);\n  becomeLeader(state);",
      ),
      edit(
        "leader.ts",
        'assert(state.durable.term === state.term, "a leader\'s term is on its disk before it sends anything");',
        "",
      ),
    ],
  },
  {
    name: "truncates what is committed",
    edits: [
      edit("follower.ts", "if (first.index <= log.commit) return false;", ""),
      edit("raft-log.ts", 'assert(from > this.#commit, "a committed entry is never removed");', ""),
    ],
  },
  {
    name: "a truncation forgets that older entries are still being saved",
    edits: [edit("raft-log.ts", "this.#saving = Math.min(this.#saving, from - 1);", "")],
  },
  {
    name: "a truncation does not reach the disk",
    edits: [
      edit(
        "raft-log.ts",
        "this.#truncateFrom = Math.min(this.#truncateFrom ?? from, from);",
        "this.#truncateFrom = null;",
      ),
    ],
  },
  {
    name: "acknowledges its whole log instead of what was compared",
    edits: [edit("follower.ts", "message.from, index);", "message.from, log.last);")],
  },
  {
    name: "commits entries that were not compared with the leader's",
    edits: [
      edit("follower.ts", "log.commitTo(Math.min(message.commit, index));", "log.commitTo(message.commit);"),
    ],
  },
  {
    name: "heartbeats and commit notices go beyond what the follower matches",
    edits: [
      edit(
        "leader.ts",
        "return Math.min(progress.confirmedMatch, state.log.commit);",
        "return state.log.commit;",
      ),
    ],
  },
  {
    name: "a feed lowers the commit index",
    edits: [
      edit("follower.ts", 'if (last.index <= log.commit) return "nothing_new";', ""),
      edit(
        "raft-log.ts",
        "if (next <= this.#commit) return false;",
        "if (next === this.#commit) return false;",
      ),
    ],
  },
  {
    name: "a feed continues an uncommitted tail without proof",
    edits: [
      edit(
        "follower.ts",
        'if (first.index > log.commit + 1) return "gap";',
        'if (first.index > log.last + 1) return "gap";',
      ),
    ],
  },
  {
    name: "acknowledges a foreign snapshot in full",
    edits: [
      edit(
        "follower.ts",
        "const offered = Math.min(state.offered, meta.index);",
        "const offered = meta.index;",
      ),
    ],
  },
  {
    name: "serves reads without a heartbeat round",
    edits: [
      edit("leader.ts", "lead.reads.settle(proved)", "lead.reads.settle(Math.max(proved, lead.reads.round))"),
    ],
  },
  {
    name: "serves reads before an entry of its own term is committed",
    edits: [
      edit(
        "leader.ts",
        "return lead.reads.hasWaiting && state.log.termAt(state.log.commit) === state.term;",
        "return lead.reads.hasWaiting && state.term > 0;",
      ),
    ],
  },
  {
    name: "changes the configuration while another change is not committed",
    edits: [
      edit(
        "leader.ts",
        "if (configs.currentIndex > log.commit || isJoint(configs.current)) {",
        "if (isJoint(configs.current)) {",
      ),
    ],
  },
  {
    name: "changes the configuration before an entry of its own term is committed",
    edits: [
      edit(
        "leader.ts",
        "if (log.termAt(log.commit) !== state.term) return {",
        "if (state.term === 0) return {",
      ),
    ],
  },
  {
    name: "changes many voters in one step",
    edits: [edit("voter-config-change.ts", "added + removed > 1 ?", "added + removed > 100 ?")],
  },
  {
    name: "a joint configuration commits with the new majority alone",
    edits: [
      edit(
        "quorum.ts",
        "return isJoint(config) ? Math.min(incoming, majorityReached(config.outgoing, reached)) : incoming;",
        "return incoming;",
      ),
    ],
  },
  {
    name: "a joint configuration elects with the new majority alone",
    edits: [
      edit(
        "quorum.ts",
        "if (!isJoint(config)) return incoming;",
        "if (config.voters.length > 0) return incoming;",
      ),
    ],
  },
  {
    name: "leaves the joint configuration before it is committed",
    edits: [edit("leader.ts", "if (state.configs.currentIndex > log.commit) return;", "")],
  },
  {
    name: "keeps a configuration whose entry was truncated",
    edits: [edit("raft-state.ts", "this.configs.truncated(from);", "")],
  },
  {
    name: "a leaving voter does not campaign though it is still needed",
    edits: [
      edit(
        "raft-state.ts",
        "const voter = isVoter(this.config, this.id) ||",
        "const voter = isVoter(this.config, this.id) &&",
      ),
    ],
  },
  {
    name: "a candidate does not learn the term of a refused pre-vote (dead-lock)",
    edits: [
      edit(
        "raft-core.ts",
        'message.type === "pre_vote_answer" && message.granted) return;',
        'message.type === "pre_vote_answer") return;',
      ),
    ],
  },
  {
    name: "votes against a live leader",
    edits: [
      edit(
        "raft-core.ts",
        'if (message.type === "vote" && !message.transfer && state.hasLiveLeader) return;',
        "",
      ),
      edit("follower.ts", "asked > term && !state.hasLiveLeader &&", "asked > term &&"),
    ],
  },
  {
    name: "a leader without a majority stays",
    edits: [edit("leader.ts", "if (quorumActive === 0) {", "if (quorumActive < 0) {")],
  },
  {
    name: "lost appends are not sent again",
    edits: [edit("follower-progress.ts", "if (this.match < last) this.forceAppend = true;", "")],
  },
  {
    name: "a lost snapshot message is not sent again",
    edits: [edit("leader.ts", 'if (progress.state === "snapshot") progress.probe(progress.match + 1);', "")],
  },
  {
    name: "hands over before the transfer target has the whole log",
    edits: [edit("leader.ts", "if (lead.progress.get(to)?.match !== state.log.last) return;", "")],
  },
  {
    name: "a lost request to campaign is not repeated",
    edits: [
      edit(
        "leader.ts",
        "(message.round, state.log.last);",
        "(message.round, state.log.last); return settleReads(state, lead);",
      ),
    ],
  },
  {
    name: "takes writes while it hands over",
    edits: [
      edit(
        "leader.ts",
        'if (lead.transfer !== null) return { ok: false, reason: "transferring", leader: state.id };',
        "",
      ),
    ],
  },
  {
    name: "changes members while it hands over",
    edits: [
      edit("leader.ts", 'if (lead.transfer !== null) return { ok: false, reason: "transferring" };', ""),
    ],
  },
  {
    name: "a transfer is never given up",
    edits: [edit("leader.ts", "if (lead.transfer.ticks >= electionTicks) lead.transfer = null;", "")],
  },
  {
    name: "asking again prolongs a transfer",
    edits: [edit("leader.ts", "if (lead.transfer?.to === member) return true;", "")],
  },
  {
    name: "hands over to a learner",
    edits: [edit("leader.ts", "!state.config.voters.includes(member) ||", "state.id === member ||")],
  },
  {
    name: "a non-voter campaigns on request",
    edits: [
      edit(
        "raft-core.ts",
        'if (state.role.name !== "leader" && state.electable) campaign(state, true);',
        'if (state.role.name !== "leader") campaign(state, true);',
      ),
    ],
  },
  {
    name: "only one that knows itself to be a voter votes",
    edits: [
      edit(
        "follower.ts",
        "const granted = free && log.isUpToDate",
        "const granted = free && state.electable && log.isUpToDate",
      ),
    ],
  },
  {
    name: "a joint configuration of an earlier leader is not left",
    edits: [
      edit(
        "leader.ts",
        "if (isJoint(state.config)) {",
        "if (isJoint(state.config) && log.termAt(state.configs.currentIndex) === state.term) {",
      ),
    ],
  },
  {
    name: "a leader that is removed stays",
    edits: [
      edit(
        "leader.ts",
        "} else if (!state.config.voters.includes(state.id)) {",
        "} else if (state.config.voters.length === 0) {",
      ),
    ],
  },
  {
    name: "a new voter counts as silent from the start",
    edits: [
      edit(
        "leader.ts",
        "syncProgressWithConfig(state, lead, true);",
        "syncProgressWithConfig(state, lead, false);",
      ),
    ],
  },
  {
    name: "applies what is committed but not on its own disk",
    edits: [
      edit("raft-log.ts", "const to = Math.min(this.#commit, this.#durable);", "const to = this.#commit;"),
      edit(
        "raft-log.ts",
        "return Math.min(this.#commit, this.#durable) > this.#delivered;",
        "return this.#commit > this.#delivered;",
      ),
    ],
  },
  {
    name: "acknowledges to a new leader what an earlier one offered",
    edits: [edit("raft-state.ts", "if (leader !== this.leader || leader === null) this.offered = 0;", "")],
  },
  {
    name: "a full window never gives way",
    edits: [
      edit(
        "follower-progress.ts",
        'if (this.#state === "replicate" && this.paused) this.#releaseInFlight(1);',
        "",
      ),
    ],
  },
  {
    name: "one that cannot be reached is sent more at once",
    edits: [
      edit(
        "follower-progress.ts",
        "unreachable(): void {",
        'unreachable(): void { if (this.#state !== "probe") this.probe(this.match + 1);',
      ),
    ],
  },
  {
    name: "an old refusal takes back what is acknowledged",
    edits: [
      edit(
        "follower-progress.ts",
        " || (lastCandidate < this.match && !this.#reconnected)) return;",
        ") return;",
      ),
      edit("follower-progress.ts", "this.probe(Math.max(this.match + 1, next));", "this.probe(next);"),
    ],
  },
  {
    name: "what is committed counts as uncommitted for ever",
    edits: [edit("raft-log.ts", "this.#uncommittedBytes -= this.#bytes(this.#commit + 1, next);", "")],
  },
  {
    name: "what was replaced counts as uncommitted for ever",
    edits: [edit("raft-log.ts", "this.#uncommittedBytes -= this.#bytes(from, this.last);", "")],
  },
];

export const CONSENSUS: MutationGroup = {
  area: "consensus",
  tests: ["test/unit/shared/cluster/consensus", "test/sim/consensus/consensus.test.ts"],
  mutations: MUTATIONS,
};
