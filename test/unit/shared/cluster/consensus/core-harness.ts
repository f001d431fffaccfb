import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import type { Entry, Message, VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import type { Consensus, Ready, ReadState } from "#shared/cluster/consensus/raft-interface.ts";

// Test harness for a single Raft core: start it with any log, deliver messages, inspect its output.

export const ELECTION_TICKS = 10;

export interface Setup {
  readonly id?: string;
  readonly voters?: readonly string[];
  readonly outgoing?: readonly string[];
  readonly learners?: readonly string[];
  /** Terms of the entries after the snapshot, which ends at index 1 and term 1. */
  readonly log?: readonly number[];
  readonly term?: number;
  readonly vote?: string | null;
  readonly commit?: number;
  readonly appendBytesMax?: number;
  /** Randomizes election timeouts. If omitted, each is exactly `ELECTION_TICKS`. */
  readonly random?: () => number;
}

export function entry(index: number, term: number, data = `${index}/${term}`): Entry {
  return { index, term, kind: "command", data };
}

export function configEntry(index: number, term: number, config: Partial<VoterConfig>): Entry {
  const data = JSON.stringify({ voters: [], outgoing: [], learners: [], ...config });
  return { index, term, kind: "config", data };
}

/** Creates a Raft core, by default member `a` among voters `a`, `b` and `c`. */
export function makeCore(setup: Setup = {}): Consensus {
  const { voters = ["a", "b", "c"], outgoing = [], learners = [], log = [], vote = null } = setup;
  const config = { voters: [...voters], outgoing: [...outgoing], learners: [...learners] };
  const entries = log.map((term, i) => entry(i + 2, term));
  const term = setup.term ?? log.at(-1) ?? 1;
  return new RaftCore(
    {
      id: setup.id ?? "a",
      electionTicks: ELECTION_TICKS,
      heartbeatTicks: 1,
      random: setup.random ?? (() => 0),
      ...(setup.appendBytesMax === undefined ? {} : { appendBytesMax: setup.appendBytesMax }),
    },
    {
      hardState: { term, vote, commit: setup.commit ?? 1 },
      snapshot: { index: 1, term: 1, config },
      entries,
      applied: 1,
    },
  );
}

export interface Drained {
  readonly sent: readonly Message[];
  readonly committed: readonly Entry[];
  readonly reads: readonly ReadState[];
  readonly readies: readonly Ready[];
}

/** Processes every pending `Ready` of the Raft core and collects the output. */
export function drain(core: Consensus): Drained {
  const readies: Ready[] = [];
  while (core.hasReady()) {
    const ready = core.ready();
    core.advance(ready);
    readies.push(ready);
  }
  return {
    sent: readies.flatMap(({ sendNow, sendAfter }) => [...sendNow, ...sendAfter]),
    committed: readies.flatMap(({ committed }) => committed),
    reads: readies.flatMap(({ reads }) => reads),
    readies,
  };
}

/** Returns the sent messages of the given type. */
export function sentOf<T extends Message["type"]>(
  drained: Drained,
  type: T,
): Extract<Message, { type: T }>[] {
  return drained.sent.filter((message): message is Extract<Message, { type: T }> => message.type === type);
}

export function ticks(core: Consensus, count: number): void {
  for (let i = 0; i < count; i += 1) core.tick();
}

/** Makes the core win an election with votes from `voters`. Discards the messages it sends. */
export function elect(core: Consensus, voters: readonly string[] = ["b"]): void {
  const { id, term } = core.status();
  ticks(core, ELECTION_TICKS);
  drain(core);
  for (const from of voters) {
    core.step({ type: "pre_vote_answer", from, to: id, term, granted: true, asked: term + 1 });
  }
  drain(core);
  for (const from of voters) core.step({ type: "vote_answer", from, to: id, term: term + 1, granted: true });
  drain(core);
}

/** Delivers a follower's acknowledgement that its log matches up to `index`. */
export function acknowledge(core: Consensus, from: string, index: number): void {
  const { id, term } = core.status();
  core.step({ type: "append_answer", from, to: id, term, ok: true, index, hintTerm: 0 });
}
