import * as fc from "fast-check";
import { expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import { planVoters, type VoterPlan, type VoterView } from "#shared/cluster/voters/voter-selection.ts";

// Checks that voter planning never endangers the quorum and converges on the intended voter set. Starting from a random
// healthy cluster, members are randomly killed, healed, failed, added, removed and replaced while plans are applied
// step by step. The oracle is independent of the code under test.

const ZONES = ["x", "y", "z", null] as const;

interface Host {
  readonly peer: string;
  readonly uid: number;
  readonly zone: string | null;
  joining: boolean;
  isReplacement: boolean;
  present: boolean;
  failed: boolean;
  /** `silent` means unresponsive, but not for long enough to count as dead. */
  life: "alive" | "silent" | "dead";
  leaving: boolean;
}

interface HostEvent {
  readonly host: number;
  readonly what:
    | "elect"
    | "die"
    | "fall_silent"
    | "come_back"
    | "fail"
    | "recover"
    | "remove"
    | "join"
    | "leave"
    | "replace";
}

const arbitraryHost = fc.record({ zone: fc.constantFrom(...ZONES), joining: fc.boolean() });
const arbitraryMove: fc.Arbitrary<HostEvent> = fc.record({
  host: fc.nat({ max: 8 }),
  what: fc.constantFrom(
    "elect",
    "die",
    "fall_silent",
    "come_back",
    "fail",
    "recover",
    "remove",
    "join",
    "leave",
    "replace",
  ),
});

class Simulation {
  readonly hosts: Host[];
  voters: string[] = ["h1"];
  learners: string[] = [];
  poolSize: number;
  youngestLeads = false;

  constructor(hosts: readonly { zone: string | null; joining: boolean }[], poolSize: number) {
    this.poolSize = poolSize;
    this.hosts = hosts.map(({ zone, joining }, i) => ({
      peer: `h${i + 1}`,
      uid: i + 1,
      zone,
      joining: joining && i > 0,
      isReplacement: false,
      present: true,
      failed: false,
      life: "alive",
      leaving: false,
    }));
  }

  /** The simulated leader: the oldest responsive voter, or the youngest if `youngestLeads`. */
  get leader(): Host | undefined {
    const able = this.hosts.filter(({ peer, life }) => this.voters.includes(peer) && life === "alive");
    return this.youngestLeads ? able.at(-1) : able[0];
  }

  hasMajority(voters: readonly string[]): boolean {
    const responsive = voters.filter(
      (peer) => this.hosts.find((host) => host.peer === peer)?.life === "alive",
    );
    return 2 * responsive.length > voters.length;
  }

  view(leader: Host): VoterView {
    const here = this.hosts.filter(({ present }) => present);
    const match = (peer: string) => [peer, { match: 1000, active: this.#life(peer) === "alive" }] as const;
    return {
      self: leader.peer,
      members: here.map(({ peer, uid, zone, joining, isReplacement, failed }) => ({
        peer,
        uid,
        rack_id: zone,
        status: joining ? ("joining" as const) : ("active" as const),
        failedAt: failed ? epochMs(1) : null,
        ...(isReplacement ? { tookOverAt: epochMs(1) } : {}),
      })),
      config: { voters: this.voters, outgoing: [], learners: this.learners },
      alive: new Set(here.filter(({ life }) => life === "alive").map(({ peer }) => peer)),
      dead: new Set(this.hosts.filter(({ life }) => life === "dead").map(({ peer }) => peer)),
      leaving: new Set(this.hosts.filter(({ leaving }) => leaving).map(({ peer }) => peer)),
      poolSize: this.poolSize,
      progress: new Map([...this.voters, ...this.learners].map(match)),
      lastIndex: 1000,
    };
  }

  applyEvent({ host: number, what }: HostEvent): void {
    const host = this.hosts[number % this.hosts.length] as Host;
    const last = this.hosts.filter(({ present }) => present).length === 1;
    if (what === "elect") this.youngestLeads = !this.youngestLeads;
    if (what === "die") host.life = "dead";
    if (what === "fall_silent" && host.life === "alive") host.life = "silent";
    if (what === "come_back") host.life = "alive";
    if (what === "fail") host.failed = true;
    if (what === "recover") host.failed = false;
    if (what === "join") host.joining = false;
    if (what === "leave") host.leaving = !host.leaving;
    if (what === "remove" && !last) host.present = false;
    if (what === "replace" && host.present && host.life === "dead" && this.hosts.length < 15) {
      host.present = false;
      const peer = `h${this.hosts.length + 1}`;
      this.hosts.push({
        ...host,
        peer,
        joining: true,
        isReplacement: true,
        present: true,
        failed: false,
        life: "alive",
      });
    }
  }

  /** Voters whose hosts have been removed from the cluster. */
  get vacant(): readonly string[] {
    return this.voters.filter((peer) => this.hosts.some((host) => host.peer === peer && !host.present));
  }

  get pendingReplacements(): number {
    return this.hosts.filter(
      ({ peer, present, joining, isReplacement }) =>
        present && joining && isReplacement && !this.voters.includes(peer),
    ).length;
  }

  /** Returns how many more voters may fail without losing the quorum. Pending departures are ignored. */
  faultTolerance(voters: readonly string[], leader: Host): number {
    const healthy = this.hosts.filter(
      (host) =>
        voters.includes(host.peer) &&
        host.present &&
        host.life !== "dead" &&
        (!host.failed || host === leader),
    );
    return healthy.length - (voters.length + 1) / 2;
  }

  #life(peer: string): Host["life"] | undefined {
    return this.hosts.find((host) => host.peer === peer)?.life;
  }
}

/** Asserts that a voter plan is safe, independently of the planner's logic. */
function checkPlan(simulation: Simulation, leader: Host, plan: VoterPlan): void {
  expect(simulation.hasMajority(simulation.voters)).toBe(true);
  expect(simulation.hasMajority(plan.voters)).toBe(true);
  const staysOdd = plan.voters.length % 2 === 1;
  expect(staysOdd).toBe(true);
  const changed =
    plan.voters.some((peer) => !simulation.voters.includes(peer)) ||
    plan.voters.length !== simulation.voters.length;
  if (!changed) return;
  expect(plan.voters.length).toBeLessThanOrEqual(Math.min(5, simulation.poolSize));
  expect(plan.learners).toEqual([]);
  const held = plan.voters.filter((peer) => simulation.vacant.includes(peer));
  expect(held.length).toBeLessThanOrEqual(simulation.pendingReplacements);
  const calm =
    simulation.vacant.length <= simulation.pendingReplacements &&
    simulation.poolSize >= 5 &&
    simulation.hosts.every(
      (host) => !(host.leaving || (host.joining && simulation.voters.includes(host.peer))),
    );
  if (calm && plan.voters.length < simulation.voters.length) {
    expect(simulation.faultTolerance(plan.voters, leader)).toBeGreaterThan(
      simulation.faultTolerance(simulation.voters, leader),
    );
  }
  for (const peer of plan.voters) {
    if (held.includes(peer)) continue;
    const host = simulation.hosts.find((one) => one.peer === peer) as Host;
    expect(host.present && !host.joining && !host.leaving).toBe(true);
    if (simulation.voters.includes(peer)) continue;
    expect(host.life === "alive" && !host.failed).toBe(true);
    expect(simulation.learners).toContain(peer); // A new voter must first catch up as a learner.
  }
  if (leader.present && !leader.leaving) expect(plan.voters).toContain(leader.peer);
}

/** Applies voter plans until the planner returns none. */
function settle(simulation: Simulation): void {
  for (let step = 0; ; step += 1) {
    expect(step).toBeLessThan(20);
    const { leader } = simulation;
    if (leader === undefined || !simulation.hasMajority(simulation.voters)) return;
    const plan = planVoters(simulation.view(leader));
    if (plan === null) return;
    checkPlan(simulation, leader, plan);
    [simulation.voters, simulation.learners] = [[...plan.voters], [...plan.learners]];
  }
}

test("plans converge, keep a live quorum of an odd number of voters up to five, and promote only learners", () => {
  fc.assert(
    fc.property(
      fc.array(arbitraryHost, { minLength: 1, maxLength: 9 }),
      fc.integer({ min: 1, max: 10 }),
      fc.array(fc.tuple(arbitraryMove, fc.boolean(), fc.option(fc.integer({ min: 1, max: 10 }))), {
        maxLength: 30,
      }),
      (hosts, poolSize, moves) => {
        const simulation = new Simulation(hosts, poolSize);
        settle(simulation);
        for (const [move, quiet, pool] of moves) {
          simulation.applyEvent(move);
          if (pool !== null) simulation.poolSize = pool;
          if (quiet) settle(simulation);
        }
        settle(simulation);
      },
    ),
    { numRuns: 2000 },
  );
});

test("the voter count never drops while a dead voter is replaced", () => {
  fc.assert(
    fc.property(fc.constantFrom(3, 5), fc.nat(), fc.nat({ max: 3 }), (count, which, standbys) => {
      const simulation = new Simulation(
        Array.from({ length: count + standbys }, () => ({ zone: null, joining: false })),
        10,
      );
      settle(simulation);
      const votes = simulation.voters.length;
      const host = simulation.hosts.findIndex(
        ({ peer }) =>
          peer === simulation.voters.filter((one) => one !== simulation.leader?.peer)[which % (votes - 1)],
      );
      simulation.applyEvent({ host, what: "die" });
      simulation.applyEvent({ host, what: "replace" });
      settle(simulation);
      expect(simulation.voters).toHaveLength(votes);
      simulation.applyEvent({ host: simulation.hosts.length - 1, what: "join" });
      settle(simulation);
      expect(simulation.voters).toHaveLength(votes);
      expect(simulation.faultTolerance(simulation.voters, simulation.leader as Host)).toBe((votes - 1) / 2);
    }),
  );
});

test("a healthy cluster gets the largest allowed odd voter count, optimally spread across zones", () => {
  fc.assert(
    fc.property(
      fc.array(fc.constantFrom(...ZONES), { minLength: 1, maxLength: 8 }),
      fc.integer({ min: 1, max: 10 }),
      fc.array(arbitraryMove, { maxLength: 15 }),
      (zones, poolSize, moves) => {
        const simulation = new Simulation(
          zones.map((zone) => ({ zone, joining: false })),
          poolSize,
        );
        for (const move of moves) {
          if (move.what === "remove" || move.what === "replace") continue;
          simulation.applyEvent(move);
          settle(simulation);
        }
        for (const host of simulation.hosts)
          Object.assign(host, { joining: false, failed: false, life: "alive", leaving: false });
        const { leader } = simulation;
        settle(simulation);
        const most = Math.min(5, poolSize, zones.length);
        expect(simulation.voters).toHaveLength(most % 2 === 1 ? most : most - 1);
        const voting = simulation.hosts.filter(({ peer }) => simulation.voters.includes(peer));
        expect(sameZonePairs(voting)).toBe(minSameZonePairs(simulation.hosts, voting.length, leader as Host));
      },
    ),
    { numRuns: 1000 },
  );
});

function sameZonePairs(hosts: readonly Host[]): number {
  let pairs = 0;
  for (const a of hosts) for (const b of hosts) if (a.uid < b.uid && a.zone === b.zone) pairs += 1;
  return pairs;
}

/** Returns the fewest same-zone pairs among any `count` hosts that include the leader, by brute force. */
function minSameZonePairs(hosts: readonly Host[], count: number, leader: Host): number {
  let least = Number.POSITIVE_INFINITY;
  for (let mask = 0; mask < 1 << hosts.length; mask += 1) {
    const chosen = hosts.filter((_, i) => (mask >> i) % 2 === 1);
    if (chosen.length === count && chosen.includes(leader)) least = Math.min(least, sameZonePairs(chosen));
  }
  return least;
}
