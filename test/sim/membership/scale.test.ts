import { describe, expect, test } from "vitest";

import { measure, lossy, type Crash } from "./measurements.ts";
import { PlainSwim } from "./plain-swim.ts";
import { MembershipSimulation, type MembershipProtocol } from "./simulation.ts";

// Checks bounds on failure detection time and false positives in virtual time, for clusters too large to run as
// processes. `node test/sim/membership/scale.ts` reports fuller measurements.

const SEEDS = [1, 2, 3, 4];

describe("a host failure in a cluster of 100", () => {
  test.each(SEEDS)("is detected by all within 10 s, or 3 s if connections close (SIM_SEED=%i)", (seed) => {
    const { silent, closed } = measure({ seed, size: 100, lossRatio: 0 });
    expect(silent.allMs).toBeLessThanOrEqual(10_000);
    expect(closed.allMs).toBeLessThanOrEqual(3000);
  });

  test.each(SEEDS)(
    "reaches 99 % of members within 3 s of first detection when a tenth of messages are lost (SIM_SEED=%i)",
    (seed) => {
      const measured = measure({ seed, size: 100, lossRatio: 0.1 });
      const spread = ({ mostMs, firstDeadMs }: Crash): number => mostMs - firstDeadMs;
      expect(spread(measured.silent)).toBeLessThanOrEqual(3000);
      expect(spread(measured.closed)).toBeLessThanOrEqual(3000);
      expect(measured.falseDeaths).toBe(0);
    },
  );
});

test("an idle agent sends only probes and acks, regardless of cluster size", () => {
  const idle = [10, 40, 160].map((size) => measure({ seed: 1, size, lossRatio: 0 }));
  for (const { idleMessages, idleBytes } of idle) {
    expect(Math.abs(idleMessages - 2)).toBeLessThan(0.05);
    expect(idleBytes).toBeLessThan(250);
  }
});

test.each([1, 2, 3])(
  "none of 20 agents is marked dead in ten minutes of stalls up to 1.5 s (SIM_SEED=%i)",
  (seed) => {
    const sim = new MembershipSimulation(seed, 20, { ...lossy(0), delayMsMax: 200 });
    sim.converge();
    let [deaths, stalls] = [0, 0];
    sim.onChanged = (host, about) => {
      if (sim.statusAt(host, about) === "dead") deaths += 1;
    };
    const nextMs = new Map(sim.hosts.map((host) => [host, sim.prng.below(2000)]));
    while (sim.nowMs < 600_000) {
      sim.runUntil(sim.nowMs + 50);
      for (const [host, atMs] of nextMs) {
        if (sim.nowMs < atMs) continue;
        stalls += 1;
        host.stalledUntilMs = sim.nowMs + sim.prng.between(50, 1500);
        nextMs.set(host, host.stalledUntilMs + sim.prng.between(50, 1500));
      }
    }
    expect(stalls).toBeGreaterThan(5000);
    expect(deaths).toBe(0);
  },
);

describe("slow members (Lifeguard, section V)", () => {
  const SIZE = 100;
  const RUN_MS = 50_000;

  /** Counts how often a healthy host marks another healthy host dead while `slow` of 100 hosts are mostly blocked. */
  function falseDeaths(
    seed: number,
    slow: number,
    create?: (options: Options) => MembershipProtocol,
  ): number {
    const sim = new MembershipSimulation(seed, SIZE, lossy(0), create === undefined ? {} : { create });
    if (create === undefined) sim.converge();
    const sick = new Set(sim.hosts.slice(0, slow));
    let count = 0;
    sim.onChanged = (host, about) => {
      if (!sick.has(host) && !sick.has(about) && sim.statusAt(host, about) === "dead") count += 1;
    };
    const nextMs = new Map([...sick].map((host) => [host, sim.prng.between(5000, 15_000)]));
    while (sim.nowMs < RUN_MS) {
      sim.runUntil(sim.nowMs + 100);
      for (const [host, atMs] of nextMs) {
        if (sim.nowMs < atMs) continue;
        host.blockedUntilMs = sim.nowMs + sim.prng.between(4000, 24_000);
        nextMs.set(host, host.blockedUntilMs + sim.prng.between(100, 1000));
      }
    }
    return count;
  }

  test.each([5, 20])("%i slow members of 100 cause at most 1/50 of plain SWIM's false positives", (slow) => {
    const plain = falseDeaths(slow, slow, (options) => new PlainSwim(options));
    expect(plain).toBeGreaterThan(100);
    expect(falseDeaths(slow, slow)).toBeLessThanOrEqual(plain / 50);
  });
});

type Options = ConstructorParameters<typeof PlainSwim>[0];
