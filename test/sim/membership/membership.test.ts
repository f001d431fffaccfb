import { describe, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { FULL_MESH_MEMBERS_MAX } from "#shared/cluster/membership/peer-topology.ts";
import { selectSeeds } from "#test/sim/seeds.ts";
import { lossy } from "./measurements.ts";
import { MembershipSimulation, type Faults, type Host } from "./simulation.ts";

// Goal: under any network or host fault, no member fabricates membership state, and all views converge once faults end.
// Method: runs the production state machine on a simulated network in virtual time. SIM_SEED replays a failure. The
// oracle tracks each host's real state and ranks statuses with its own table.
const seeds = selectSeeds(200);

const NO_FAULTS = lossy(0, 20);

const FAULTS_MS = 40_000;
/**
 * Fault-free time for hosts marked dead to be rediscovered, suspicions to expire, and gossip and a full sync to finish.
 */
const QUIET_MS = 120_000;
/** Minimum time from suspicion to death: half of the pause that two members tolerate from each other. */
const SUSPICION_MS_MIN = 1650;

const WEIGHT = { alive: 0, suspect: 1, dead: 2, left: 3 } as const;

/** Checks membership invariants after every step, independently of the code under test. */
class Oracle {
  /** The highest incarnation that each member has assigned itself. */
  readonly #own = new Map<string, number>();
  readonly #held = new Map<string, { life: number; incarnation: number; weight: number }>();
  readonly #suspectedMs = new Map<string, number>();
  readonly #sim: MembershipSimulation;

  constructor(sim: MembershipSimulation) {
    this.#sim = sim;
  }

  check(host: Host): void {
    const own = this.#own.get(host.id) ?? 0;
    if (host.swim.incarnation < own) throw new Error(`${host.id} went back behind itself`);
    this.#own.set(host.id, host.swim.incarnation);
    for (const { id } of this.#sim.hosts) {
      const view = host.swim.view(id);
      if (id === host.id || view === null) continue;
      const { incarnation, status } = view;
      if (incarnation > (this.#own.get(id) ?? 0))
        throw new Error(`${host.id} invented an incarnation of ${id}`);
      const weight = WEIGHT[status];
      const key = `${host.id} ${id}`;
      const before = this.#held.get(key);
      if (before?.life === host.life && before.incarnation === incarnation && before.weight === weight)
        continue;
      if (before !== undefined && before.life === host.life) {
        const forward =
          incarnation > before.incarnation || (incarnation === before.incarnation && weight > before.weight);
        if (!forward) throw new Error(`${host.id} went back on ${id} to ${status}`);
      }
      this.#held.set(key, { life: host.life, incarnation, weight });
      this.#checkSuspicionTime(`${id} ${incarnation}`, status);
    }
  }

  #checkSuspicionTime(key: string, status: keyof typeof WEIGHT): void {
    const { nowMs } = this.#sim;
    if (status === "suspect" && !this.#suspectedMs.has(key)) this.#suspectedMs.set(key, nowMs);
    if (status !== "dead") return;
    const suspectedMs = this.#suspectedMs.get(key);
    if (suspectedMs === undefined) throw new Error(`${key} is dead and was never suspected`);
    if (nowMs - suspectedMs < SUSPICION_MS_MIN)
      throw new Error(`${key} died after ${nowMs - suspectedMs} ms`);
  }
}

function attachOracle(sim: MembershipSimulation): void {
  const oracle = new Oracle(sim);
  sim.onStep = (host) => oracle.check(host);
}

function randomFaults(prng: Prng): Faults {
  return {
    lossRatio: prng.pick([0, 0.05, 0.2, 0.4]),
    delayMsMax: prng.pick([5, 100, 600]),
    duplicateRatio: prng.pick([0, 0.2]),
    partitions: prng.chance(0.5),
    crashes: prng.chance(0.5),
    restarts: prng.chance(0.7),
    stalls: prng.chance(0.4),
    leaves: prng.chance(0.3),
    noticeRatio: prng.pick([0, 0.5, 1]),
  };
}

function injectFault(sim: MembershipSimulation, prng: Prng, faults: Faults): void {
  const host = prng.pick(sim.hosts);
  const up = sim.hosts.filter(({ truth }) => truth === "up").length;
  switch (prng.below(6)) {
    case 0:
      if (faults.crashes && host.truth === "up" && up > 1) sim.crash(host);
      break;
    case 1:
      if (faults.restarts && host.truth === "down") sim.restart(host);
      break;
    case 2:
      if (faults.stalls) host.stalledUntilMs = sim.nowMs + prng.between(100, 12_000);
      break;
    case 3:
      if (faults.partitions) {
        const group = new Set(sim.hosts.filter(() => prng.chance(0.4)));
        sim.partition(group, prng.chance(0.4));
      }
      break;
    case 4:
      sim.heal();
      break;
    case 5:
      if (faults.leaves && host.truth === "up" && up > 2 && prng.chance(0.3)) sim.leave(host);
      break;
  }
}

test.each(seeds)("views stay valid under faults and converge to the real state (SIM_SEED=%i)", (seed) => {
  const prng = new Prng(seed ^ 0x5bd1e995);
  const faults = randomFaults(prng);
  // Every tenth cluster is too large for a full mesh, so members link only to neighbours.
  const size =
    seed % 10 === 0 ? prng.between(FULL_MESH_MEMBERS_MAX + 1, FULL_MESH_MEMBERS_MAX + 8) : prng.between(2, 7);
  const sim = new MembershipSimulation(seed, size, faults);
  attachOracle(sim);
  for (let atMs = 0; atMs < FAULTS_MS; atMs += prng.between(200, 4000)) {
    sim.runUntil(atMs);
    injectFault(sim, prng, faults);
  }
  sim.runUntil(FAULTS_MS);
  sim.faults = { ...NO_FAULTS };
  sim.heal();
  sim.runUntil(FAULTS_MS + QUIET_MS);

  const liveHosts = sim.hosts.filter(({ truth }) => truth === "up");
  for (const of of sim.hosts) {
    const beliefs = liveHosts.map((host) => host.swim.view(of.id));
    // A leave announcement may be lost entirely, but if it reaches one member, it must reach all.
    const leaveReceived = of.leaving && beliefs.some((view) => view?.status === "left");
    const status = of.truth === "up" && !of.leaving ? "alive" : leaveReceived ? "left" : "dead";
    expect(
      beliefs.map((view) => view?.status),
      `${of.id} as others see it`,
    ).toEqual(liveHosts.map(() => status));
    if (of.truth !== "up") continue;
    const incarnations = beliefs.map((view) => view?.incarnation);
    expect(incarnations, `incarnation of ${of.id}`).toEqual(liveHosts.map(() => of.swim.incarnation));
  }
});

describe("a healthy network", () => {
  test.each([2, 3, 8, 30])("none of %i hosts is ever suspected", (size) => {
    const sim = new MembershipSimulation(size, size, { ...NO_FAULTS, delayMsMax: 150 });
    let suspicions = 0;
    sim.onStep = (host) => {
      for (const other of sim.hosts) if (sim.statusAt(host, other) !== "alive") suspicions += 1;
    };
    sim.runUntil(60_000);
    expect(suspicions).toBe(0);
    expect(sim.hosts.map(({ swim }) => swim.health)).toEqual(sim.hosts.map(() => 0));
  });

  // Try many stall times: a false suspicion is possible only while a probe is in flight.
  test.each(Array.from({ length: 30 }, (_, i) => i + 1))(
    "a host that stalled for 10 s suspects no other host (%i)",
    (seed) => {
      const sim = new MembershipSimulation(seed, seed % 2 === 0 ? 3 : 8, { ...NO_FAULTS, delayMsMax: 150 });
      const [stalled] = sim.hosts as [Host];
      sim.runUntil(5000 + seed * 137);
      stalled.stalledUntilMs = sim.nowMs + 10_000;
      const accused = new Set<string>();
      sim.onStep = (host) => {
        for (const other of sim.hosts) if (sim.statusAt(host, other) !== "alive") accused.add(other.id);
      };
      sim.runUntil(60_000);
      expect([...accused]).toEqual([stalled.id]);
      for (const host of sim.hosts) expect(sim.statusAt(host, stalled)).toBe("alive");
    },
  );

  // These are upper bounds, not measurements: one probe round, the suspicion timeout and gossip propagation.
  test.each([
    { size: 3, noticeRatio: 1, boundMs: 3000 },
    { size: 3, noticeRatio: 0, boundMs: 7000 },
    { size: 20, noticeRatio: 1, boundMs: 3000 },
    { size: 20, noticeRatio: 0, boundMs: 12_000 },
  ])(
    "all hosts detect a crash in time (size $size, disconnect detection ratio $noticeRatio)",
    ({ size, noticeRatio, boundMs }) => {
      const sim = new MembershipSimulation(7, size, { ...NO_FAULTS, noticeRatio });
      sim.runUntil(20_000);
      const [victim, ...others] = sim.hosts as [Host, ...Host[]];
      sim.crash(victim);
      sim.runUntil(sim.nowMs + boundMs);
      expect(others.map((host) => sim.statusAt(host, victim))).toEqual(others.map(() => "dead"));
    },
  );
});
