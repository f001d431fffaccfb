import type { Faults } from "./faults.ts";
import type { SimHost } from "./host.ts";
import type { SimNet } from "./network.ts";
import type { Schedule } from "./virtual-time.ts";
import type { Prng } from "#shared/lib/prng.ts";

interface FaultInjectorContext {
  readonly schedule: Schedule;
  readonly prng: Prng;
  readonly net: SimNet;
  /** Returns the hosts with a running or starting agent. */
  running(): readonly SimHost[];
  remove(): void;
  readonly count: (what: string) => void;
  readonly note: (line: string) => void;
}

const HOUR_MS = 3_600_000;

/** Injects host and network faults at times determined by the seed. */
export class FaultInjector {
  readonly #sim: FaultInjectorContext;
  readonly #faults: Faults;
  #stopped = false;

  constructor(sim: FaultInjectorContext, faults: Faults) {
    this.#sim = sim;
    this.#faults = faults;
  }

  start(): void {
    const { between } = this.#faults;
    this.#every(between.crashes, "crashes", () => this.#victim()?.crash(this.powerCut()));
    this.#every(between.partitions, "partitions", () => this.#partition());
    this.#every(between.flaps, "flaps", () => this.#flap());
    this.#every(between.closings, "closings", () => this.#sim.net.closeOne());
    this.#every(between.freezes, "freezes", () => this.#freeze());
    this.#every(between.stalls, "stalls", () =>
      this.#victim()?.disk.stall(this.#sim.prng.between(500, 5000)),
    );
    this.#every(between.fullDisks, "full disks", () => this.#fill());
    this.#every(between.clockJumps, "clock jumps", () => this.#jump());
    this.#every(between.stops, "stops", () => this.#victim()?.stop());
    this.#every(
      between.handOvers,
      "hand-overs",
      () => void this.#leader()?.process?.replica.transferLeadership(1000),
    );
    this.#every(between.removals, "removals", () => this.#sim.remove());
  }

  /** Stops injecting faults. */
  end(): void {
    this.#stopped = true;
  }

  powerCut(): boolean {
    return this.#sim.prng.chance(this.#faults.powerCuts);
  }

  #every(meanMs: number, what: string, act: () => void): void {
    if (!Number.isFinite(meanMs)) return;
    const { schedule, prng, count, note } = this.#sim;
    schedule.after(prng.between(1, 2 * meanMs), () => {
      if (this.#stopped) return;
      count(what);
      note(`nemesis: ${what}`);
      act();
      this.#every(meanMs, what, act);
    });
  }

  #leader(): SimHost | null {
    const leads = (host: SimHost): boolean => host.process?.replica.status().role === "leader";
    return this.#sim.running().find(leads) ?? null;
  }

  /** Picks a fault's target, biased toward the leader because its failure is the riskiest. */
  #victim(): SimHost | null {
    const { prng } = this.#sim;
    const running = this.#sim.running();
    if (running.length === 0) return null;
    return (prng.chance(0.4) ? this.#leader() : null) ?? prng.pick(running);
  }

  #freeze(): void {
    const { schedule, prng } = this.#sim;
    const life = this.#victim()?.life ?? null;
    if (life === null || life.frozen) return;
    life.freeze();
    schedule.after(prng.between(300, 5000), () => life.thaw());
  }

  #fill(): void {
    const { schedule, prng } = this.#sim;
    const disk = this.#victim()?.disk;
    if (disk === undefined) return;
    disk.conditions = { ...disk.conditions, full: true };
    schedule.after(prng.between(300, 4000), () => {
      disk.conditions = { ...disk.conditions, full: false };
    });
  }

  #jump(): void {
    const { prng } = this.#sim;
    const host = this.#victim();
    if (host !== null) host.time.wallOffsetMs = prng.pick([-HOUR_MS, HOUR_MS, -3000, 3000, 0]);
  }

  /** Replaces the network partition with a symmetric, one-way or random one, or heals it. */
  #partition(): void {
    const { net, prng } = this.#sim;
    net.heal();
    const kind = prng.below(4);
    const running = this.#sim.running();
    const victim = this.#victim();
    if (kind === 0 || victim === null) return;
    const group = new Set([victim, ...prng.shuffle(running).slice(0, prng.below(3))]);
    for (const a of running) {
      for (const b of running) {
        const isolated = group.has(a) !== group.has(b);
        const blocked =
          kind === 1 ? isolated : kind === 2 ? group.has(a) && isolated : a !== b && prng.chance(0.3);
        if (blocked) net.cut(a.peer, b.peer);
      }
    }
  }

  /** Flaps a random link for a few seconds. */
  #flap(): void {
    const { net, prng, schedule } = this.#sim;
    const [a, b] = prng.shuffle(this.#sim.running());
    if (a === undefined || b === undefined) return;
    const flap = (left: number): void => {
      if (this.#stopped || left === 0) {
        net.heal(a.peer, b.peer);
        net.heal(b.peer, a.peer);
        return;
      }
      if (left % 2 === 0) net.cut(a.peer, b.peer);
      else net.heal(a.peer, b.peer);
      schedule.after(prng.between(50, 400), () => flap(left - 1));
    };
    flap(10);
  }
}
