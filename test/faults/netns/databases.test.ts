import { expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { KINDS, type Kind } from "#test/support/database-hosts.ts";

import { randomSteps, type Step } from "./databases/faults.ts";
import { runFaultScenario } from "./databases/fault-scenario.ts";
import type { DurabilityMode } from "./databases/harness.ts";
import { cleanUpOnExit, removeOrphans } from "./cleanup.ts";
import { netnsSkipReason } from "./requirements.ts";
import type { TrialKind } from "./databases/trial-engines.ts";

// Tests replica sets under load while hosts, processes, links and disks fail. `npm run test:databases -- --seeds 100`
// injects random faults.
//
// Each of three hosts runs Redis, Tarantool and a client that writes to the primary and records which writes were
// acknowledged and where they were read. After all faults are healed, writes must resume, all replicas must be equal,
// no primary may have written after its successor, and no replicated write may be lost unless no disk had time to sync
// it. With `-- --promise safe`, no acknowledged write may be lost. `-- --engine postgres` runs PostgreSQL instead.
//
// Meanwhile every agent's status is compared with what clients get: see databases/status-check.ts.
//
// Uses the first Redis in PATH, which may be Valkey. A failure reports its seed and a directory with the timeline and
// all logs.

const reason = netnsSkipReason();
if (reason === null) {
  removeOrphans();
  cleanUpOnExit();
}

const DURABILITY_MODES: readonly DurabilityMode[] = ["fast", "safe"];
const chosen = process.env["DATABASES_PROMISE"] as DurabilityMode | undefined;
const engine = process.env["DATABASES_ENGINE"] as TrialKind | undefined;
const kinds = engine === undefined ? KINDS : [engine];
/** Each seed takes minutes, so seeded runs are opt-in. */
const requestedSeeds = process.env["DATABASES_SEEDS"];
const seeds = (requestedSeeds ?? "1").split(",").map(Number);

test.skipIf(reason !== null || requestedSeeds === undefined).each(seeds)(
  "replica sets keep one primary and their data under random faults (seed %i)",
  async (seed) => {
    const random = new Prng(seed);
    const durability = chosen ?? random.pick(DURABILITY_MODES);
    await runFaultScenario(`seed-${seed}`, random, {
      kinds,
      promise: durability,
      steps: randomSteps(random, kinds),
    });
  },
);

const FAULT_DURATION_MS = 2500;

/** Common host faults, injected one after another on the primary's host. */
const COMMON_FAULTS = [
  "stop of the agent",
  "frozen host",
  "host cut off",
  "end of the database",
  "full disk",
  "power cut of all",
] as const;

test.skipIf(reason !== null || requestedSeeds !== undefined).each(DURABILITY_MODES)(
  "replica sets in %s mode survive each common fault on the primary's host",
  async (durability) => {
    const steps = COMMON_FAULTS.map((fault, i): Step => ({
      fault,
      kind: KINDS[i % KINDS.length] as Kind,
      waits: true,
      afterMs: FAULT_DURATION_MS, // Keeps the faults from overlapping.
      role: 0,
      lastsMs: FAULT_DURATION_MS,
    }));
    await runFaultScenario(`common-faults-${durability}`, new Prng(1), {
      kinds: KINDS,
      promise: durability,
      steps,
    });
  },
);

test.skipIf(reason !== null || requestedSeeds !== undefined)(
  "a safe PostgreSQL survives each common fault on the primary's host",
  async () => {
    const step = {
      kind: "postgres",
      waits: true,
      afterMs: FAULT_DURATION_MS,
      role: 0,
      lastsMs: FAULT_DURATION_MS,
    } as const;
    const steps = COMMON_FAULTS.map((fault): Step => ({ ...step, fault }));
    await runFaultScenario("common-faults-postgres", new Prng(1), {
      kinds: ["postgres"],
      promise: "safe",
      steps,
    });
  },
);

test.skipIf(reason !== null || requestedSeeds !== undefined).each([
  ["fast", KINDS],
  ["safe", KINDS],
  ["safe", ["postgres"]],
] as const)(
  "replica sets in %s mode (%j) and a scaling group keep serving without agents and without quorum",
  async (durability, engines) => {
    const step = {
      kind: engines[0],
      waits: true,
      afterMs: 0,
      role: 0,
      lastsMs: 20_000,
    } as const;
    const steps: Step[] = [
      { ...step, fault: "all agents down" },
      { ...step, fault: "quorum lost", role: durability === "safe" ? 0 : 1 },
    ];
    await runFaultScenario(`control-plane-${durability}-${step.kind}`, new Prng(1), {
      kinds: engines,
      promise: durability,
      steps,
    });
  },
);

test.skipIf(reason !== null || requestedSeeds !== undefined)(
  "status names each database and application that fails while all hosts are up, and while two are off",
  async () => {
    const step = { kind: "redis", waits: false, afterMs: 0, role: 0, lastsMs: 20_000 } as const;
    const steps: Step[] = [
      // Each primary stays up, and loses its write quorum.
      ...KINDS.flatMap((kind) =>
        ([1, 2] as const).map((role): Step => ({ ...step, fault: "frozen database", kind, role })),
      ),
      { ...step, fault: "hung scaling group" },
      { ...step, fault: "crashing instance" },
      { ...step, fault: "power cut of two", afterMs: step.lastsMs - 1000, lastsMs: 12_000 },
    ];
    expect(await runFaultScenario("status", new Prng(1), { kinds: KINDS, promise: "safe", steps })).toBe(4);
  },
);
