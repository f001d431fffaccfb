import type { Entry, Message, VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import type { HardState } from "#shared/cluster/consensus/raft-interface.ts";

import type { StateMachine } from "./disk.ts";

/** The durable Raft state that votes and acknowledgements depend on. */
interface Durable {
  readonly hardState: HardState;
  readonly entries: readonly Entry[];
  readonly snapshot: { readonly meta: { readonly index: number } } | null;
}

interface Applied {
  readonly entry: Entry;
  /** Term of the member that first applied the entry. The entry was committed in this term or earlier. */
  readonly term: number;
  readonly chain: number;
}

/**
 * Checks the safety properties in figure 3.2 of the Raft dissertation by observing what members send, write and apply.
 * Never calls the code under test.
 */
export class ConsensusOracle {
  readonly #leaders = new Map<number, string>();
  readonly #written = new Map<string, string>();
  readonly #applied: Applied[] = [];
  readonly #acknowledged = new Map<number, Entry>();
  /** Maps `voter/term` to the chosen candidate. A vote request counts as the candidate's vote for itself. */
  readonly #votes = new Map<string, string>();
  #lastIndex: number;

  constructor(first: StateMachine) {
    this.#lastIndex = first.index;
    this.#firstChain = first.chain;
    this.#firstIndex = first.index;
  }

  readonly #firstChain: number;
  readonly #firstIndex: number;

  /** Highest log index that any member has applied. */
  get lastApplied(): number {
    return this.#lastIndex;
  }

  /** Highest index that was acknowledged to a client. */
  get lastAcknowledged(): number {
    return Math.max(0, ...this.#acknowledged.keys());
  }

  /** Election safety: at most one leader in a term, and a restart ends its leadership. */
  leads(member: string, start: number, term: number): boolean {
    const who = `${member}, start ${start}`;
    const before = this.#leaders.get(term);
    this.#leaders.set(term, who);
    assertInvariant(
      before === undefined || before === who,
      `term ${term} has two leaders: ${before} and ${who}`,
    );
    return before === undefined;
  }

  /** Asserts that an entry committed by the leader is on disk at a majority of each voter set (§3.5, §4.3). */
  commits(
    leader: string,
    entry: Pick<Entry, "index" | "term">,
    config: VoterConfig,
    disks: (id: string) => Durable,
  ): void {
    const holds = (voter: string): boolean => {
      const { entries, snapshot } = disks(voter);
      if ((snapshot?.meta.index ?? 0) >= entry.index) return true;
      return entries[entry.index - (entries[0]?.index ?? 0)]?.term === entry.term;
    };
    assertInvariant(
      hasMajorities(config, holds),
      `${leader} commits ${at(entry)}, which no majority has on disk`,
    );
  }

  /** Asserts that a majority of each voter set voted for the leader in its term. */
  elected(leader: string, term: number, config: VoterConfig): void {
    const voted = (voter: string): boolean => this.#votes.get(`${voter}/${term}`) === leader;
    assertInvariant(hasMajorities(config, voted), `${leader} leads term ${term} without a majority of votes`);
  }

  /** Leader completeness: a new leader holds everything committed in earlier terms. */
  leaderHolds(
    member: string,
    term: number,
    firstIndex: number,
    termAt: (index: number) => number | null,
  ): void {
    for (const { entry, term: committedIn } of this.#applied) {
      if (committedIn >= term || entry.index < firstIndex) continue;
      const own = termAt(entry.index);
      assertInvariant(
        own === entry.term,
        `leader ${member} of term ${term} has ${own} at ${at(entry)}, which is committed`,
      );
    }
  }

  /** Log matching: the same index and term mean the same entry, and the same entry before it. */
  wrote(member: string, entries: readonly Entry[], termBefore: number | null): void {
    let before = termBefore;
    for (const entry of entries) {
      if (before !== null) {
        const key = `${entry.index}/${entry.term}`;
        const content = `${before}|${entry.kind}|${entry.data}`;
        const known = this.#written.get(key);
        assertInvariant(
          known === undefined || known === content,
          `${member} wrote ${content} at ${at(entry)}, not ${known}`,
        );
        this.#written.set(key, content);
      }
      before = entry.term;
    }
  }

  /** State machine safety: every member applies the same entries in the same order. Returns the new state. */
  applied(member: string, machine: StateMachine, entry: Entry, term: number): StateMachine {
    assertInvariant(
      entry.index === machine.index + 1,
      `${member} applied ${entry.index} after ${machine.index}`,
    );
    const chain = chained(machine.chain, entry);
    const known = this.#applied[entry.index - this.#firstIndex - 1];
    if (known === undefined) {
      this.#applied.push({ entry, term, chain });
      this.#lastIndex = entry.index;
    } else {
      assertInvariant(known.chain === chain, `${member} applied ${show(entry)}, others ${show(known.entry)}`);
    }
    return { index: entry.index, chain };
  }

  /** Asserts that a snapshot matches the applied log and the voter configuration at its index. */
  snapshot(
    member: string,
    machine: StateMachine,
    term: number,
    config: VoterConfig,
    first: VoterConfig,
  ): void {
    const known = this.#applied[machine.index - this.#firstIndex - 1];
    const chain = machine.index === this.#firstIndex ? this.#firstChain : known?.chain;
    assertInvariant(chain === machine.chain, `${member} has a snapshot at ${machine.index} that differs`);
    assertInvariant(
      known === undefined || known.entry.term === term,
      `${member} has a snapshot with a wrong term`,
    );
    const upTo = this.#applied.slice(0, machine.index - this.#firstIndex);
    const change = upTo.findLast(({ entry }) => entry.kind === "config");
    const expected = change?.entry.data ?? JSON.stringify(first);
    assertInvariant(
      JSON.stringify(config) === expected,
      `${member} has a snapshot with configuration ${JSON.stringify(config)}`,
    );
  }

  /** Records that an entry was acknowledged to a client as committed. */
  acknowledged(entry: Entry): void {
    this.#acknowledged.set(entry.index, entry);
  }

  /** Asserts that no acknowledged command was lost or replaced. */
  acknowledgedAreKept(): void {
    for (const entry of this.#acknowledged.values()) {
      const kept = this.#applied[entry.index - this.#firstIndex - 1]?.entry;
      assertInvariant(
        kept?.term === entry.term && kept.data === entry.data,
        `acknowledged ${show(entry)} is lost`,
      );
    }
  }

  /** ReadIndex (§6.4): a read sees every entry that any member applied before the read started. */
  read(member: string, index: number, appliedBefore: number): void {
    assertInvariant(
      index >= appliedBefore,
      `${member} would read at ${index}, but ${appliedBefore} was visible before`,
    );
  }

  /** Asserts that a voter votes at most once per term, even across restarts (§3.4). */
  #votesFor(voter: string, term: number, candidate: string): void {
    const before = this.#votes.get(`${voter}/${term}`);
    assertInvariant(
      before === undefined || before === candidate,
      `${voter} votes for ${before} and ${candidate} in term ${term}`,
    );
    this.#votes.set(`${voter}/${term}`, candidate);
  }

  /**
   * Asserts that a message's term, vote or acknowledged entries are durable before it is sent (figure 3.1, "persistent
   * state").
   */
  sends(message: Message, durable: Durable): void {
    const { hardState } = durable;
    const { from, to, term } = message;
    if (message.type === "pre_vote" || message.type === "pre_vote_answer") return;
    if (message.type === "vote") this.#votesFor(from, term, from);
    if (message.type === "vote_answer" && message.granted) this.#votesFor(from, term, to);
    assertInvariant(
      hardState.term >= term,
      `${from} sent ${message.type} of term ${term} with ${hardState.term} on disk`,
    );
    if (hardState.term > term) return;
    if (message.type === "vote")
      assertInvariant(hardState.vote === from, `${from} campaigns without having saved its vote`);
    if (message.type === "vote_answer" && message.granted) {
      assertInvariant(hardState.vote === to, `${from} votes for ${to} with ${hardState.vote} on disk`);
    }
    if (message.type === "append_answer" && message.ok) {
      const last = Math.max(durable.entries.at(-1)?.index ?? 0, durable.snapshot?.meta.index ?? 0);
      assertInvariant(last >= message.index, `${from} acknowledges ${message.index} with ${last} on disk`);
    }
  }
}

/** Returns whether `has` holds for a majority of the voters and, in a joint configuration, of the outgoing voters. */
function hasMajorities({ voters, outgoing }: VoterConfig, has: (voter: string) => boolean): boolean {
  const majority = (set: readonly string[]): boolean => set.filter(has).length * 2 > set.length;
  return majority(voters) && (outgoing.length === 0 || majority(outgoing));
}

function chained(chain: number, { index, term, kind, data }: Entry): number {
  let hash = chain ^ 0x811c9dc5;
  const text = `${index}/${term}/${kind}/${data}`;
  for (let i = 0; i < text.length; i += 1) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return hash;
}

function at({ index, term }: Pick<Entry, "index" | "term">): string {
  return `index ${index} of term ${term}`;
}

function show(entry: Entry): string {
  return `${entry.kind} ${entry.data} at ${at(entry)}`;
}

export function assertInvariant(holds: boolean, otherwise: string): void {
  if (!holds) throw new Error(`broken: ${otherwise}`);
}
