import type { Schedule } from "./virtual-time.ts";
import type { SimTransport } from "./transport.ts";
import type { StreamClass, Wire } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Prng } from "#shared/lib/prng.ts";
import { FULL_MESH_MEMBERS_MAX } from "#shared/cluster/membership/peer-topology.ts";

export interface NetworkConditions {
  readonly loss: number;
  readonly duplication: number;
  readonly delayMsMax: number;
  /** Probability that a message is delayed by up to one extra second. */
  readonly straggle: number;
  /** Whether messages on one stream may be reordered. */
  readonly reorders: boolean;
  /** Probability that peers promptly detect a process exit from its closed connections. */
  readonly notice: number;
}

export const HEALTHY_NETWORK: NetworkConditions = {
  loss: 0,
  duplication: 0,
  delayMsMax: 3,
  straggle: 0,
  reorders: false,
  notice: 1,
};

/** Interval between checks for links to open or close. */
const POLL_INTERVAL_MS = 50;
/** Probability per poll that a missing link is established. */
const CONNECT_PROBABILITY = 0.25;
/** Probability per poll that a blocked link times out, giving a mean of five seconds. */
const TIMEOUT_PROBABILITY = 0.01;

/** One connection between two peers. A reconnection creates a new `Link`. */
export interface Link {
  readonly ends: readonly [SimTransport, SimTransport];
}

/** Simulated network that can drop, delay, duplicate and reorder messages between processes. */
export class SimNet {
  conditions: NetworkConditions = HEALTHY_NETWORK;
  /** Total number of connections established. */
  connections = 0;
  /** Called for every message that arrives, for the trace. */
  onArrival: (from: MemberId, to: MemberId, name: string, text: string) => void = () => undefined;
  readonly #schedule: Schedule;
  readonly #prng: Prng;
  readonly #cut = new Set<string>();
  readonly #nodes = new Map<MemberId, SimTransport>();
  readonly #links = new Map<string, Link>();
  /** Arrival time of each stream's latest message, used to preserve ordering. */
  readonly #lastMs = new Map<string, number>();

  constructor(deps: { readonly schedule: Schedule; readonly prng: Prng }) {
    this.#schedule = deps.schedule;
    this.#prng = deps.prng;
  }

  start(): void {
    this.#schedule.after(POLL_INTERVAL_MS, () => {
      this.#reconcileLinks();
      this.start();
    });
  }

  attach(node: SimTransport): void {
    this.#nodes.set(node.self, node);
  }

  node(id: MemberId): SimTransport | null {
    const node = this.#nodes.get(id);
    return node?.life.alive === true ? node : null;
  }

  cut(from: MemberId, to: MemberId): void {
    this.#cut.add(`${from}>${to}`);
  }

  heal(from?: MemberId, to?: MemberId): void {
    if (from === undefined) this.#cut.clear();
    else this.#cut.delete(`${from}>${to}`);
  }

  passes(from: MemberId, to: MemberId): boolean {
    return !this.#cut.has(`${from}>${to}`);
  }

  /** Resets a random connection. */
  closeOne(): void {
    const keys = [...this.#links.keys()];
    if (keys.length > 0) this.#close(this.#prng.pick(keys), "reset");
  }

  /** Delivers zero or more copies of a message to the process that has the recipient's id at arrival time. */
  transmit(
    from: MemberId,
    to: MemberId,
    stream: StreamClass,
    name: string,
    body: Wire,
    deliver: (node: SimTransport, body: Wire) => void,
  ): void {
    const { loss, duplication } = this.conditions;
    const text = JSON.stringify(body); // Serialize so that sender and receiver share no objects.
    if (!this.passes(from, to) || this.#prng.chance(loss)) return;
    const copies = this.#prng.chance(duplication) ? 2 : 1;
    for (let i = 0; i < copies; i += 1) {
      this.#schedule.after(this.#delay(from, to, stream), () => {
        const node = this.node(to);
        if (node === null || !this.passes(from, to) || !node.admits(from)) return;
        node.life.enter(() => {
          this.onArrival(from, to, name, text);
          deliver(node, JSON.parse(text) as Wire);
        });
      });
    }
  }

  /** Returns the in-order delivery delay of a join message, or null if it is lost. */
  sampleLatencyMs(from: MemberId, to: MemberId): number | null {
    if (!this.passes(from, to) || this.#prng.chance(this.conditions.loss / 4)) return null;
    return this.#delay(from, to, "join", false);
  }

  /** Randomly decides whether a peer detects a process exit. */
  detectsExit(): boolean {
    return this.#prng.chance(this.conditions.notice);
  }

  #delay(from: MemberId, to: MemberId, stream: string, reorders = this.conditions.reorders): number {
    const { delayMsMax, straggle } = this.conditions;
    const { nowMs } = this.#schedule;
    const late = this.#prng.chance(straggle) ? this.#prng.below(1000) : 0;
    const delay = this.#prng.between(1, delayMsMax) + late;
    if (reorders) return delay;
    const key = `${from}>${to} ${stream}`;
    const atMs = Math.max(nowMs + delay, this.#lastMs.get(key) ?? 0);
    this.#lastMs.set(key, atMs);
    return atMs - nowMs;
  }

  #reconcileLinks(): void {
    for (const [key, link] of this.#links) this.#examine(key, link);
    for (const [a, b] of this.#dialling()) {
      const key = keyOf(a.self, b.self);
      if (this.#links.has(key)) continue;
      if (a.outlivedBy(b)) this.#introduce(a, b);
      else if (b.outlivedBy(a)) this.#introduce(b, a);
      if (!this.#canConnect(a, b) || !this.#prng.chance(CONNECT_PROBABILITY)) continue;
      if (a.life.frozen || b.life.frozen) continue;
      const link: Link = { ends: [a, b] };
      this.#links.set(key, link);
      this.connections += 1;
      a.life.after(1, () => a.up(b, link));
      b.life.after(1, () => b.up(a, link));
    }
  }

  /** Yields the peer pairs that may dial: all pairs in a small cluster, only the missing links in a large one. */
  *#dialling(): Iterable<readonly [SimTransport, SimTransport]> {
    const nodes = [...this.#nodes.values()].filter(({ life }) => life.alive);
    for (const [i, a] of nodes.entries()) {
      const others =
        nodes.length <= FULL_MESH_MEMBERS_MAX
          ? nodes.slice(i + 1)
          : a.missingLinks().map((id) => this.node(id));
      for (const b of others) if (b !== null) yield [a, b];
    }
  }

  /** Simulates a peer with an old cluster incarnation dialing a peer with a newer one. */
  #introduce(behind: SimTransport, ahead: SimTransport): void {
    const passes = this.passes(behind.self, ahead.self) && this.passes(ahead.self, behind.self);
    if (passes && this.#prng.chance(CONNECT_PROBABILITY)) behind.life.after(1, () => behind.refusedBy(ahead));
  }

  #examine(key: string, { ends: [a, b] }: Link): void {
    if (!a.life.alive || !b.life.alive) {
      const replaced = this.node(a.self) !== a && this.node(b.self) !== b;
      const { notice } = this.conditions;
      const seen = replaced || this.#prng.chance(notice / 2) || this.#prng.chance(TIMEOUT_PROBABILITY);
      if (seen) this.#close(key, "closed");
    } else if (!a.admits(b.self) || !b.admits(a.self)) {
      this.#close(key, "not_a_member");
    } else if (!a.needsLink(b.self) && !b.needsLink(a.self)) {
      this.#close(key, "unused");
    } else if (!this.#canConnect(a, b) && this.#prng.chance(TIMEOUT_PROBABILITY)) {
      this.#close(key, "silent");
    }
  }

  #canConnect(a: SimTransport, b: SimTransport): boolean {
    return this.passes(a.self, b.self) && this.passes(b.self, a.self) && a.admits(b.self) && b.admits(a.self);
  }

  #close(key: string, reason: string): void {
    const link = this.#links.get(key);
    this.#links.delete(key);
    if (link === undefined) return;
    const [a, b] = link.ends;
    a.life.after(this.#prng.between(1, 20), () => a.down(b.self, link, reason));
    b.life.after(this.#prng.between(1, 20), () => b.down(a.self, link, reason));
  }
}

function keyOf(a: MemberId, b: MemberId): string {
  return a < b ? `${a}|${b}` : `${b}|${a}`;
}
