import { outranks } from "#shared/cluster/membership/status-precedence.ts";
import type { GossipUpdate, SwimBody, SwimMessage } from "#shared/cluster/membership/swim-messages.ts";
import { GossipQueue } from "#shared/cluster/membership/gossip-queue.ts";
import type { MemberView, SwimEffect, SwimEvent } from "#shared/cluster/membership/swim-protocol.ts";
import { isLive, MemberTable } from "#shared/cluster/membership/member-table.ts";

import type { MembershipProtocol } from "./simulation.ts";

const PERIOD_MS = 1000;
const DIRECT_MS = 500;
const HELPERS = 3;
const GOSSIP_MS = 200;
const UPDATES_PER_MESSAGE = 16;
/** Source: memberlist before Lifeguard, `SuspicionMult` on a LAN. */
const SUSPICION_FACTOR = 4;

/**
 * The original SWIM protocol (2002), as a baseline for Lifeguard. Probes fail at the end of their period, suspects die
 * after a fixed timeout, and an agent never accounts for its own slowness.
 */
export class PlainSwim implements MembershipProtocol {
  readonly #self: string;
  readonly #members: MemberTable;
  readonly #updates = new GossipQueue();
  readonly #probes = new Map<number, { readonly target: string; readonly startMs: number; asked: boolean }>();
  readonly #relayedProbes = new Map<number, { readonly origin: string; readonly seq: number }>();
  readonly #suspectedMs = new Map<string, number>();
  readonly health = 0;
  readonly idleMs = 0;
  incarnation: number;
  #seq = 0;
  #nowMs = 0;
  #nextProbeMs = 0;
  #nextGossipMs = 0;
  #effects: SwimEffect[] = [];

  constructor(options: {
    readonly self: string;
    readonly incarnation: number;
    readonly random: () => number;
  }) {
    this.#self = options.self;
    this.incarnation = options.incarnation;
    this.#members = new MemberTable(options.self, options.random);
  }

  view(peer: string): MemberView | null {
    return this.#members.get(peer) ?? null;
  }

  step(event: SwimEvent): readonly SwimEffect[] {
    if ("nowMs" in event) this.#nowMs = event.nowMs;
    if (event.type === "members") this.#members.replace(event.peers);
    else if (event.type === "tick") this.#tick();
    else if (event.type === "received") this.#receive(event.from, event.message);
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  #tick(): void {
    for (const [seq, probe] of this.#probes) {
      const ageMs = this.#nowMs - probe.startMs;
      if (ageMs >= PERIOD_MS) {
        this.#probes.delete(seq);
        this.#suspect(probe.target);
      } else if (ageMs >= DIRECT_MS && !probe.asked) {
        probe.asked = true;
        const { target } = probe;
        for (const helper of this.#members.pick(HELPERS, target))
          this.#send(helper, { type: "ping_req", seq, target });
      }
    }
    const waitMs = SUSPICION_FACTOR * PERIOD_MS * Math.max(1, Math.log10(this.#members.liveCount()));
    for (const [peer, sinceMs] of this.#suspectedMs) {
      const held = this.#members.get(peer);
      if (held === undefined || this.#nowMs - sinceMs < waitMs) continue;
      this.#apply({ peer, status: "dead", incarnation: held.incarnation });
    }
    if (this.#nowMs >= this.#nextProbeMs) {
      this.#nextProbeMs = this.#nowMs + PERIOD_MS;
      // The SWIM paper reshuffles the probe order each round. Picking a random target differs little.
      const [target] = this.#members.pick(1, null);
      if (target !== undefined) this.#probe(target);
    }
    if (this.#nowMs >= this.#nextGossipMs && this.#updates.waiting) {
      this.#nextGossipMs = this.#nowMs + GOSSIP_MS;
      for (const peer of this.#members.pick(HELPERS, null)) this.#send(peer, { type: "gossip" });
    }
  }

  #probe(target: string): void {
    this.#seq += 1;
    this.#probes.set(this.#seq, { target, startMs: this.#nowMs, asked: false });
    this.#send(target, { type: "ping", seq: this.#seq, table: 0 });
  }

  #receive(from: string, message: SwimMessage): void {
    const sender = this.#members.get(from);
    if (sender === undefined) return;
    if (message.incarnation > sender.incarnation)
      this.#apply({ peer: from, status: "alive", incarnation: message.incarnation });
    for (const update of message.rumours ?? []) this.#apply(update);
    if (message.type === "ping") this.#send(from, { type: "ack", seq: message.seq });
    else if (message.type === "ping_req") {
      this.#seq += 1;
      this.#relayedProbes.set(this.#seq, { origin: from, seq: message.seq });
      this.#send(message.target, { type: "ping", seq: this.#seq, table: 0 });
    } else if (message.type === "ack") {
      const relayed = this.#relayedProbes.get(message.seq);
      if (relayed !== undefined) this.#send(relayed.origin, { type: "ack", seq: relayed.seq });
      this.#relayedProbes.delete(message.seq);
      this.#probes.delete(message.seq);
    }
  }

  #suspect(peer: string): void {
    const held = this.#members.get(peer);
    if (held?.status !== "alive") return;
    this.#apply({ peer, status: "suspect", incarnation: held.incarnation, by: this.#self });
  }

  #apply(update: GossipUpdate): void {
    const { peer, status, incarnation } = update;
    if (peer === this.#self) {
      if (status === "alive" || incarnation < this.incarnation) return;
      this.incarnation = incarnation + 1;
      this.#updates.add({ peer, status: "alive", incarnation: this.incarnation });
      return;
    }
    const held = this.#members.get(peer);
    if (held === undefined || !outranks(update, held)) return;
    this.#members.put(update, this.#nowMs);
    if (status === "suspect") this.#suspectedMs.set(peer, this.#nowMs);
    else this.#suspectedMs.delete(peer);
    if (!isLive(status))
      for (const [seq, { target }] of this.#probes) if (target === peer) this.#probes.delete(seq);
    this.#updates.add(update);
    this.#effects.push({ type: "changed", peer });
  }

  #send(to: string, body: SwimBody): void {
    const rumours = [...this.#updates.take(UPDATES_PER_MESSAGE, this.#members.liveCount())];
    this.#effects.push({ type: "send", to, message: { ...body, incarnation: this.incarnation, rumours } });
  }
}
