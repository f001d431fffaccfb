import { RegistryOracle, type Expected } from "#test/sim/registry/oracle.ts";
import { RECOVERY_INDEX_GAP } from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/command-catalog.ts";

export interface Entry {
  readonly index: number;
  readonly term: number;
  readonly kind: string;
  readonly data: string;
}

/** The effect of one log entry according to the reference model in test/sim/registry/oracle.ts. */
interface Effect {
  /** Issuer of the command, or null if the entry had no effect (not a command, a duplicate, or stale). */
  readonly by: string | null;
  readonly outcome: Expected | null;
}

interface Session {
  readonly session: number;
  readonly ack: number;
  readonly seen: ReadonlyMap<number, Effect>;
}

interface Envelope {
  readonly at: number;
  readonly origin: string;
  readonly session: number;
  readonly seq: number;
  readonly ack: number;
  readonly key?: string;
  readonly by: string;
  readonly command: Command;
}

/** The outcome of a write as reported to its client. Stays `unknown` if the agent dies. */
export type ReportedOutcome = "unknown" | "refused" | { readonly index: number; readonly outcome: Expected };

interface Deps {
  readonly isUp: (peer: string) => boolean;
  readonly note: (line: string) => void;
}

/**
 * Checks the invariants of one cluster incarnation without using the code under test: all agents apply the same log,
 * and client responses match a reference model of each entry's effect.
 */
export class ClusterOracle {
  readonly rules = new RegistryOracle();
  /** Index preceding the first entry of `#log`. A recovered cluster resumes far beyond its source copy's index. */
  readonly #base: number;
  readonly #log: { readonly text: string; readonly entry: Entry }[] = [];
  readonly #effects = new Map<number, Effect>();
  readonly #applied = new Map<string, number>();
  /** Indexes of the snapshots that any agent has installed. */
  readonly #snapshots = new Set<number>();
  readonly #leaders = new Map<number, string>();
  readonly #sessions = new Map<string, Session>();
  readonly #keys = new Map<
    string,
    { readonly command: string; readonly effect: Effect; readonly index: number }
  >();
  /** Indexes at which each client operation took effect. */
  readonly #appliedAt = new Map<string, number[]>();
  readonly #reported = new Map<string, ReportedOutcome>();
  /** Highest log index acknowledged to any client. */
  acknowledged = 0;
  readonly #deps: Deps;

  constructor(deps: Deps, base = 0) {
    this.#deps = deps;
    this.#base = base;
    this.acknowledged = base;
  }

  /** Highest log index that any agent has applied. */
  get lastApplied(): number {
    return this.#base + this.#log.length;
  }

  /**
   * Returns the oracle for the incarnation that `self` recovers from a registry copy, and the number of acknowledged
   * writes that the copy lacks. Those it contains must survive. `copy.tail` holds its uncompacted entries.
   */
  recovered(
    copy: { readonly index: number; readonly term: number; readonly tail: readonly Entry[] },
    self: { readonly peer: string; readonly uuid: string; readonly name: string; readonly uid: number },
  ): { readonly oracle: ClusterOracle; readonly lost: number } {
    const { index, term, tail } = copy;
    const from = tail[0]?.index ?? index + 1;
    const log = [...this.#log.slice(0, from - 1).map(({ entry }) => entry), ...tail];
    const last = log.at(index - 1);
    assertInvariant(
      log.length >= index && last?.index === index,
      `nobody holds the copy that ends at ${index}`,
    );
    assertInvariant(last?.term === term, `the copy ends at ${index} in term ${last?.term}, not ${term}`);
    const oracle = new ClusterOracle(this.#deps, index + RECOVERY_INDEX_GAP);
    for (const entry of log.slice(0, index)) {
      if (entry.kind === "command")
        oracle.#effects.set(entry.index, oracle.#evaluate(entry.index, entry.data));
    }
    const refused = oracle.rules.recover(self);
    assertInvariant(!("refused" in refused), `${self.peer} may not recover: ${JSON.stringify(refused)}`);
    oracle.#sessions.delete(self.peer);
    oracle.#snapshots.add(oracle.#base);
    let lost = 0;
    for (const [operation, reported] of this.#reported) {
      const gone = typeof reported === "object" && !oracle.#appliedAt.has(operation);
      if (gone) lost += 1;
      oracle.#reported.set(operation, gone ? "unknown" : reported);
    }
    return { oracle, lost };
  }

  // ---- Raft log invariants

  recordStart(who: string, applied: number): void {
    assertInvariant(applied <= this.lastApplied, `${who} begins at ${applied}, which nobody has reached`);
    this.#applied.set(who, applied);
  }

  recordSnapshotJump(who: string, index: number): void {
    assertInvariant(
      index > this.#at(who),
      `${who} goes back from ${this.#at(who)} to a snapshot at ${index}`,
    );
    assertInvariant(index <= this.lastApplied, `${who} has a snapshot at ${index}, which nobody has reached`);
    this.#applied.set(who, index);
  }

  /** Records that an agent is about to install a snapshot. */
  takesSnapshot(index: number): void {
    this.#snapshots.add(index);
  }

  /** Asserts that all agents apply the same entries in the same order. */
  recordApply(who: string, entry: Entry): void {
    const { index, term, kind, data } = entry;
    assertInvariant(index === this.#at(who) + 1, `${who} applies ${index} after ${this.#at(who)}`);
    this.#applied.set(who, index);
    const text = `${term} ${kind} ${data}`;
    const known = this.#log[index - 1 - this.#base]?.text;
    if (known === undefined) {
      this.#log.push({ text, entry: { index, term, kind, data } });
      const effect = kind === "command" ? this.#evaluate(index, data) : NOTHING;
      this.#effects.set(index, effect);
      this.#deps.note(`${who} is the first to apply ${index}: ${JSON.stringify(effect)} of ${text}`);
    } else assertInvariant(known === text, `${who} applies ${text} at ${index}, others ${known}`);
  }

  /** Asserts at most one leader per term, counting a restarted agent as a new one. Returns true for a new term. */
  leads(who: string, term: number): boolean {
    const before = this.#leaders.get(term);
    assertInvariant(
      before === undefined || before === who,
      `term ${term} has two leaders: ${before} and ${who}`,
    );
    this.#leaders.set(term, who);
    return before === undefined;
  }

  /** Asserts that a majority of the leader's new voters has been up recently. */
  changesVoters(who: string, voters: readonly string[]): void {
    const up = voters.filter((peer) => this.#deps.isUp(peer)).length;
    assertInvariant(
      2 * up > voters.length,
      `${who} chooses ${voters.join()}, of which only ${up} have been up lately`,
    );
  }

  // ---- Client-visible invariants

  begun(operation: string): void {
    this.#reported.set(operation, "unknown");
  }

  /** Records and checks a write's reported outcome. `refused` means that no attempt of it was applied. */
  recordOutcome(operation: string, reported: ReportedOutcome): void {
    if (typeof reported === "object") {
      const { index, outcome } = reported;
      const [took = 0] = this.#appliedAt.get(operation) ?? [];
      // An agent that learns of its write from a snapshot can report only the snapshot's index.
      const known = took === index || (took < index && this.#snapshots.has(index));
      assertInvariant(known, `${operation} took effect at ${took}, and its caller was told ${index}`);
      const effect = this.#effects.get(took);
      const [actual, expected] = [JSON.stringify(outcome), JSON.stringify(effect?.outcome)];
      assertInvariant(
        actual === expected,
        `${operation} was told ${actual} at ${index}; by the rules it is ${expected}`,
      );
      this.acknowledged = Math.max(this.acknowledged, index);
    }
    this.#reported.set(operation, reported);
  }

  /** Asserts that a linearizable read sees every write acknowledged before it started. */
  linearizable(who: string, index: number, before: number): void {
    assertInvariant(index >= before, `${who} reads at ${index} what was at ${before} before it asked`);
  }

  reached(who: string, index: number, minIndex: number): void {
    assertInvariant(index >= minIndex, `${who} answers at ${index} a read that wants ${minIndex}`);
  }

  /** Asserts that each write was applied at most once: exactly once if acknowledged, never if rejected. */
  checkWriteOutcomes(): void {
    for (const [operation, reported] of this.#reported) {
      const took = this.#appliedAt.get(operation) ?? [];
      assertInvariant(took.length <= 1, `${operation} took effect at ${took.join(" and ")}`);
      if (reported === "refused")
        assertInvariant(took.length === 0, `${operation} was refused and took effect at ${took[0]}`);
      if (typeof reported === "object")
        assertInvariant(took.length === 1, `${operation} was acknowledged and is lost`);
    }
  }

  counts(): { readonly acknowledged: number; readonly refused: number; readonly unknown: number } {
    const all = [...this.#reported.values()];
    const count = (reported: ReportedOutcome): number => all.filter((one) => one === reported).length;
    const refused = count("refused");
    const unknown = count("unknown");
    return { refused, unknown, acknowledged: all.length - refused - unknown };
  }

  #at(who: string): number {
    return this.#applied.get(who) ?? 0;
  }

  // ---- Reference model for applying log entries

  #evaluate(index: number, data: string): Effect {
    const envelope = JSON.parse(data) as Envelope;
    const { origin, seq, at } = envelope;
    this.rules.passes(at);
    const session = this.#updateSession(envelope);
    if (session === null || seq < session.ack || session.seen.has(seq)) return NOTHING;
    const effect = this.#applyOnce(index, envelope);
    this.#sessions.set(origin, { ...session, seen: new Map([...session.seen, [seq, effect]]) });
    return effect;
  }

  /** Updates and returns the sender's session. Returns null if a newer session has superseded it. */
  #updateSession({ origin, session, ack }: Envelope): Session | null {
    const known = this.#sessions.get(origin);
    if (known !== undefined && known.session > session) return null;
    const same = known?.session === session ? known : { session, ack: 0, seen: new Map<number, Effect>() };
    const next = { ...same, ack: Math.max(same.ack, ack) };
    this.#sessions.set(origin, next);
    return next;
  }

  #applyOnce(index: number, { by, key, command }: Envelope): Effect {
    const scoped = `${by} ${key}`;
    const known = key === undefined ? undefined : this.#keys.get(scoped);
    const text = JSON.stringify(command);
    if (known !== undefined) {
      assertInvariant(known.command === text, `${scoped} is used for two commands`);
      return NOTHING;
    }
    this.rules.by = by;
    const effect = { by, outcome: this.rules.expect(command) };
    this.#appliedAt.set(by, [...(this.#appliedAt.get(by) ?? []), index]);
    if (key !== undefined) this.#keys.set(scoped, { command: text, effect, index });
    return effect;
  }
}

const NOTHING: Effect = { by: null, outcome: null };

export function assertInvariant(holds: boolean, otherwise: string): void {
  if (!holds) throw new Error(`broken: ${otherwise}`);
}
