import { expect } from "vitest";

import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import type { Entry, Message } from "#shared/cluster/consensus/raft-messages.ts";
import type { Consensus } from "#shared/cluster/consensus/raft-interface.ts";
import { assert } from "#shared/lib/assert.ts";

import { ELECTION_TICKS, type Setup, makeCore } from "./core-harness.ts";

// Connects several Raft cores through a deterministic network that tests can partition. Messages arrive in send order,
// and the test controls which core times out first.

/** Limit on message delivery rounds; a cluster that exceeds it is assumed never to settle. */
const ROUNDS_MAX = 1000;

/** Creates the empty Raft core of a newly joined agent. */
function makeJoiner(id: string, random: () => number): Consensus {
  const options = { id, electionTicks: ELECTION_TICKS, heartbeatTicks: 1, random };
  const hardState = { term: 0, vote: null, commit: 0 };
  return new RaftCore(options, { hardState, snapshot: null, entries: [], applied: 0 });
}

export class Network {
  /** All sent messages, including dropped ones. */
  sent: Message[] = [];
  readonly #cores = new Map<string, Consensus>();
  readonly #applied = new Map<string, Entry[]>();
  /** The first entry applied at each index. Every other member must apply an identical entry. */
  readonly #history = new Map<number, Entry>();
  #inFlight: Message[] = [];
  #shouldDrop: (message: Message) => boolean = () => false;

  /** `joiners` start empty. Other members start from `common` plus their own overrides. */
  constructor(
    members: Readonly<Record<string, Setup>>,
    { common = {}, joiners = [] }: { readonly common?: Setup; readonly joiners?: readonly string[] } = {},
  ) {
    for (const id of Object.keys(members).sort()) this.#add(makeCore({ ...common, ...members[id], id }));
    for (const id of joiners) this.#add(makeJoiner(id, () => 0));
  }

  #add(core: Consensus): void {
    this.#cores.set(core.status().id, core);
    this.#applied.set(core.status().id, []);
  }

  get ids(): readonly string[] {
    return [...this.#cores.keys()];
  }

  core(id: string): Consensus {
    const core = this.#cores.get(id);
    assert(core !== undefined, `${id} is a member`);
    return core;
  }

  status(id: string): ReturnType<Consensus["status"]> {
    return this.core(id).status();
  }

  /** IDs of the members in the leader role. */
  get leaders(): readonly string[] {
    return this.ids.filter((id) => this.status(id).role === "leader");
  }

  /** Texts of the commands that a member has applied. */
  commands(id: string): string[] {
    const applied = this.#applied.get(id) ?? [];
    return applied.filter(({ kind }) => kind === "command").map(({ data }) => data);
  }

  /** Drops future messages that match the predicate, replacing any earlier rule. */
  lose(loses: (message: Message) => boolean): void {
    this.#shouldDrop = loses;
  }

  /** Partitions the network: drops messages between members that share no group. */
  split(...groups: readonly (readonly string[])[]): void {
    this.lose(({ from, to }) => !groups.some((group) => group.includes(from) && group.includes(to)));
  }

  /** Drops all future messages to and from the member. */
  isolate(id: string): void {
    this.split(
      [id],
      this.ids.filter((other) => other !== id),
    );
  }

  heal(): void {
    this.lose(() => false);
  }

  /** Saves, applies and delivers until no core has pending output. */
  settle(): void {
    for (let round = 0; this.#deliverRound(); round += 1)
      expect(round, "rounds of delivery").toBeLessThan(ROUNDS_MAX);
  }

  #deliverRound(): boolean {
    for (const id of this.ids) this.#drain(id);
    const wire = this.#inFlight;
    this.#inFlight = [];
    for (const message of wire) this.#deliver(message);
    return wire.length > 0 || this.ids.some((id) => this.core(id).hasReady());
  }

  #drain(id: string): void {
    const core = this.core(id);
    while (core.hasReady()) {
      const ready = core.ready();
      this.#post(ready.sendNow);
      this.#post(ready.sendAfter);
      for (const entry of ready.committed) this.#apply(id, entry);
      core.advance(ready);
    }
  }

  #post(messages: readonly Message[]): void {
    this.sent.push(...messages);
    this.#inFlight.push(...messages.filter((message) => !this.#shouldDrop(message)));
  }

  #apply(id: string, entry: Entry): void {
    const first = this.#history.get(entry.index);
    if (first === undefined) this.#history.set(entry.index, entry);
    else expect(entry, `${id} applies what others have applied`).toEqual(first);
    this.#applied.get(id)?.push(entry);
  }

  #deliver(message: Message): void {
    const core = this.#cores.get(message.to);
    if (core === undefined) return;
    core.step(message);
    if (message.type !== "snapshot" || message.meta.index <= core.status().commit) return;
    if (!core.installSnapshot(message.meta)) return;
    const { index } = message.meta;
    this.#applied.set(
      message.to,
      [...this.#history.values()].filter((entry) => entry.index <= index),
    );
  }

  /** Ticks one member's clock, delivering all resulting messages after each tick. */
  tick(id: string, count = 1): void {
    for (let i = 0; i < count; i += 1) {
      this.core(id).tick();
      this.settle();
    }
  }

  tickAll(count = 1): void {
    for (let i = 0; i < count; i += 1) for (const id of this.ids) this.tick(id);
  }

  /** Makes a member win an election. Only its clock advances, so the other members must have no leader. */
  elect(id: string): void {
    this.tick(id, ELECTION_TICKS);
    expect(this.leaders).toEqual([id]);
    this.sent = [];
  }

  propose(id: string, ...texts: readonly string[]): void {
    expect(this.core(id).propose(texts)).toMatchObject({ ok: true });
    this.settle();
  }

  /** Snapshots a member's applied state and discards its log up to that index. */
  compact(id: string): void {
    const core = this.core(id);
    const { applied } = core.status();
    const term = core.termAt(applied);
    assert(term !== null, "the term of what is applied is known");
    core.compact({ index: applied, term, config: core.appliedConfig() }, applied);
  }

  /** Returns the sent messages of the given type, including dropped ones. */
  sentOf<T extends Message["type"]>(type: T): Extract<Message, { type: T }>[] {
    return this.sent.filter((message): message is Extract<Message, { type: T }> => message.type === type);
  }
}
