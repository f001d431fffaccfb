import { Prng } from "#shared/lib/prng.ts";
import type { Status } from "#shared/cluster/membership/status-precedence.ts";
import type { SwimBody, SwimMessage } from "#shared/cluster/membership/swim-messages.ts";
import { Swim, TICK_MS, type SwimEffect } from "#shared/cluster/membership/swim-protocol.ts";

/** Range of incarnation numbers reserved for each process start, as in the real driver. */
const INCARNATIONS_PER_START = 2 ** 20;
const EPOCH_MS = 1_800_000_000_000;
/** Keeps the clock difference between hosts below the 250 ms alarm threshold. */
const SKEW_MS_MAX = 100;
const VOTERS = 5;
/** Maximum random offset of a host's first tick, so that hosts do not run in lockstep. */
const PHASE_MS = 1000;

/** Network and host faults enabled for one seed. */
export interface Faults {
  readonly lossRatio: number;
  readonly delayMsMax: number;
  readonly duplicateRatio: number;
  readonly partitions: boolean;
  readonly crashes: boolean;
  readonly restarts: boolean;
  readonly stalls: boolean;
  readonly leaves: boolean;
  /** Probability that a peer detects a crash from a closed connection. */
  readonly noticeRatio: number;
}

export interface Host {
  readonly id: string;
  starts: number;
  swim: MembershipProtocol;
  /** The host's actual state, regardless of what its peers report. */
  truth: "up" | "down";
  /** Whether the host announced that it is leaving during its current or last run. */
  leaving: boolean;
  /** Offset of the host's wall clock from simulation time. */
  readonly skewMs: number;
  stalledUntilMs: number;
  /** The host needs no tick until this time, unless another event occurs. */
  restUntilMs: number;
  /** Until this time, the host's messages queue in both directions while its timers keep running. */
  blockedUntilMs: number;
  /** Incremented on each crash, so that messages in flight to an earlier process are dropped. */
  life: number;
}

/** One host's instance of a membership protocol. */
export type MembershipProtocol = Pick<Swim, "step" | "view" | "incarnation" | "health" | "idleMs"> &
  Partial<Pick<Swim, "neighbourhood">>;

interface ProtocolOptions {
  readonly self: string;
  readonly incarnation: number;
  readonly random: () => number;
}

interface ScheduledEvent {
  readonly atMs: number;
  readonly order: number;
  readonly run: () => void;
}

/** Simulates hosts running SWIM in virtual time over a network with seeded faults. */
export class MembershipSimulation {
  readonly prng: Prng;
  readonly hosts: Host[] = [];
  nowMs = 0;
  onStep: (host: Host) => void = () => undefined;
  /** Called when a host's view of another member changes. */
  onChanged: (host: Host, about: Host) => void = () => undefined;
  /** Called for every message sent, even if it is lost. */
  onSent: (message: SwimMessage) => void = () => undefined;
  readonly #create: (options: ProtocolOptions) => MembershipProtocol;
  readonly #byId = new Map<string, Host>();
  #ids: readonly string[] | null = null;
  #faults: Faults;
  #order = 0;
  /** Blocked one-way paths between hosts, as `from>to`. */
  readonly #cut = new Set<string>();
  #heap: ScheduledEvent[] = [];

  /** `create` overrides the membership protocol that hosts run. `idOf` maps a host's index to its id. */
  constructor(
    seed: number,
    size: number,
    faults: Faults,
    options: {
      readonly create?: (options: ProtocolOptions) => MembershipProtocol;
      readonly idOf?: (i: number) => string;
    } = {},
  ) {
    this.prng = new Prng(seed);
    this.#faults = faults;
    this.#create = options.create ?? ((given) => new Swim(given));
    for (let i = 0; i < size; i += 1) {
      const id = options.idOf?.(i) ?? `host-${i}`;
      const host: Host = {
        id,
        starts: 1,
        swim: this.#createProtocol(id, 1),
        truth: "up",
        leaving: false,
        skewMs: this.prng.between(-SKEW_MS_MAX, SKEW_MS_MAX),
        stalledUntilMs: 0,
        restUntilMs: 0,
        blockedUntilMs: 0,
        life: 0,
      };
      this.hosts.push(host);
      this.#byId.set(id, host);
    }
    for (const host of this.hosts) this.#begin(host);
  }

  set faults(faults: Faults) {
    this.#faults = faults;
  }

  runUntil(endMs: number): void {
    for (let due = this.#heap[0]; due !== undefined && due.atMs <= endMs; due = this.#heap[0]) {
      this.#popDue();
      this.nowMs = due.atMs;
      due.run();
    }
    this.nowMs = endMs;
  }

  crash(host: Host): void {
    host.truth = "down";
    host.life += 1;
    for (const other of this.hosts) {
      if (other === host || !this.linked(host, other)) continue;
      if (!this.prng.chance(this.#faults.noticeRatio)) continue;
      this.#at(this.prng.below(20), () => this.#event(other, { type: "disconnected", peer: host.id }));
    }
  }

  restart(host: Host): void {
    host.starts += 1;
    host.swim = this.#createProtocol(host.id, host.starts);
    host.truth = "up";
    host.leaving = false;
    host.stalledUntilMs = 0;
    host.restUntilMs = 0;
    host.blockedUntilMs = 0;
    this.#begin(host);
    for (const other of this.hosts) if (other !== host) this.#connect(host, other);
  }

  leave(host: Host): void {
    host.leaving = true;
    this.#perform(host, host.swim.step({ type: "leave" }));
    const { life } = host;
    // The host gossips its departure for a moment before stopping.
    this.#at(2000, () => {
      if (host.life !== life) return;
      host.truth = "down";
      host.life += 1;
    });
  }

  /** Partitions a group from the other hosts. With `asymmetric`, only its outgoing traffic is blocked. */
  partition(group: ReadonlySet<Host>, asymmetric: boolean): void {
    for (const a of this.hosts) {
      for (const b of this.hosts) {
        if (group.has(a) === group.has(b)) continue;
        if (group.has(a) || !asymmetric) this.#cut.add(`${a.id}>${b.id}`);
      }
    }
  }

  /** Removes all partitions and sends reconnect events to a random subset of hosts. */
  heal(): void {
    this.#cut.clear();
    for (const a of this.hosts) {
      for (const b of this.hosts) if (a !== b && this.prng.chance(0.5)) this.#connect(a, b);
    }
  }

  /** Returns whether two hosts are linked, which is the case if either needs the link. */
  linked(a: Host, b: Host): boolean {
    const wants = (host: Host, other: Host): boolean => host.swim.neighbourhood?.links?.has(other.id) ?? true;
    return wants(a, b) || wants(b, a);
  }

  statusAt(host: Host, of: Host): Status | undefined {
    return host.swim.view(of.id)?.status;
  }

  /** Gives every host the full member list and drains pending gossip, without advancing virtual time. */
  converge(): void {
    const allMembers = this.hosts.map(({ id, swim }) => ({
      peer: id,
      status: "alive" as const,
      incarnation: swim.incarnation,
    }));
    for (const host of this.hosts) {
      const sender = this.hosts.find((other) => other !== host);
      if (sender === undefined) return;
      const deliver = (body: SwimBody): readonly SwimEffect[] => {
        const message: SwimMessage = { ...body, incarnation: sender.swim.incarnation };
        return host.swim.step({ type: "received", from: sender.id, message, nowMs: this.nowMs });
      };
      deliver({ type: "sync", buckets: [], members: allMembers });
      const ping = { type: "ping", seq: 0, table: 0 } as const;
      while (deliver(ping).some((effect) => effect.type === "send" && effect.message.rumours !== undefined));
    }
  }

  #createProtocol(id: string, starts: number): MembershipProtocol {
    return this.#create({
      self: id,
      incarnation: starts * INCARNATIONS_PER_START,
      random: () => this.prng.next(),
    });
  }

  #begin(host: Host): void {
    this.#ids ??= this.hosts.map(({ id }) => id);
    this.#perform(
      host,
      host.swim.step({ type: "members", peers: this.#ids, voters: this.#ids.slice(0, VOTERS) }),
    );
    const { life } = host;
    const tick = (dueMs: number): void => {
      if (host.life !== life) return;
      const waitMs = Math.max(0, host.stalledUntilMs - this.nowMs);
      const { nowMs } = this;
      const lateMs = nowMs - Math.max(dueMs, host.restUntilMs);
      // Like the real driver, skip ticks that the protocol has declared idle.
      if (waitMs === 0 && lateMs >= 0) this.#event(host, { type: "tick", lateMs });
      if (waitMs > 0) this.#at(waitMs, () => tick(dueMs));
      else this.#at(TICK_MS, () => tick(nowMs + TICK_MS));
    };
    const phaseMs = this.prng.below(PHASE_MS);
    const firstMs = this.nowMs + phaseMs;
    this.#at(phaseMs, () => tick(firstMs));
  }

  #connect(a: Host, b: Host): void {
    this.#at(this.prng.below(50), () => {
      if (a.truth !== "up" || b.truth !== "up" || this.#cut.has(`${a.id}>${b.id}`)) return;
      if (!this.linked(a, b)) return;
      this.#event(a, { type: "connected", peer: b.id });
      this.#event(b, { type: "connected", peer: a.id });
    });
  }

  #event(
    host: Host,
    event:
      | { readonly type: "tick"; readonly lateMs: number }
      | { readonly type: "connected" | "disconnected"; readonly peer: string }
      | { readonly type: "received"; readonly from: string; readonly message: SwimMessage },
  ): void {
    if (host.truth !== "up") return;
    if (host.stalledUntilMs > this.nowMs) {
      // Deliver just after the delayed tick, since Node runs timers before pending socket I/O.
      const { life } = host;
      const again = (): void => (host.life === life ? this.#event(host, event) : undefined);
      this.#at(host.stalledUntilMs - this.nowMs + 1, again);
      return;
    }
    // Wall clocks are synchronized only to within a small skew.
    const wallMs = EPOCH_MS + this.nowMs + host.skewMs;
    const { nowMs } = this;
    this.#perform(
      host,
      host.swim.step(event.type === "tick" ? { ...event, nowMs, wallMs } : { ...event, nowMs }),
    );
  }

  #perform(host: Host, effects: readonly SwimEffect[]): void {
    host.restUntilMs = this.nowMs + host.swim.idleMs;
    for (const effect of effects) {
      if (effect.type === "send") this.#post(host, effect.to, effect.message);
      else this.onChanged(host, this.#byId.get(effect.peer) as Host);
    }
    this.onStep(host);
  }

  #post(from: Host, to: string, message: SwimMessage): void {
    const { lossRatio, delayMsMax, duplicateRatio } = this.#faults;
    const target = this.#byId.get(to);
    if (target === undefined || !this.linked(from, target)) return;
    this.onSent(message);
    const { life } = target;
    const copies = this.prng.chance(duplicateRatio) ? 2 : 1;
    for (let i = 0; i < copies; i += 1) {
      if (this.prng.chance(lossRatio)) continue;
      const leavesInMs = Math.max(0, from.blockedUntilMs - this.nowMs);
      this.#at(leavesInMs + this.prng.below(delayMsMax + 1), () => {
        if (target.life !== life || this.#cut.has(`${from.id}>${to}`)) return;
        this.#arrive(target, life, from, message);
      });
    }
  }

  #arrive(target: Host, life: number, from: Host, message: SwimMessage): void {
    const waitMs = target.blockedUntilMs - this.nowMs;
    if (target.life !== life) return;
    if (waitMs > 0) this.#at(waitMs, () => this.#arrive(target, life, from, message));
    else this.#event(target, { type: "received", from: from.id, message });
  }

  #at(inMs: number, run: () => void): void {
    this.#order += 1;
    const due: ScheduledEvent = { atMs: this.nowMs + inMs, order: this.#order, run };
    const heap = this.#heap;
    let at = heap.push(due) - 1;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (!before(due, heap[parent] as ScheduledEvent)) break;
      heap[at] = heap[parent] as ScheduledEvent;
      at = parent;
    }
    heap[at] = due;
  }

  #popDue(): void {
    const heap = this.#heap;
    const last = heap.pop() as ScheduledEvent;
    if (heap.length === 0) return;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && before(heap[child + 1] as ScheduledEvent, heap[child] as ScheduledEvent))
        child += 1;
      if (!before(heap[child] as ScheduledEvent, last)) break;
      heap[at] = heap[child] as ScheduledEvent;
      at = child;
    }
    heap[at] = last;
  }
}

function before(a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);
}
