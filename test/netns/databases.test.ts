import { test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { KINDS, type Kind } from "#test/support/databases.ts";

import { drawSteps, type Step } from "./databases/faults.ts";
import { trial } from "./databases/trial.ts";
import type { SetPromise } from "./databases/world.ts";
import { guardEnd, sweep } from "./leftovers.ts";
import { whyNot } from "./requirements.ts";

// Tests replica sets under load while hosts, processes, links and disks fail. `npm run test:databases -- --seeds 100`
// injects random faults.
//
// Each of three hosts runs Redis, Tarantool and a client that writes to the primary and records which writes were
// acknowledged and where they were read. After all faults are healed, writes must resume, all replicas must be equal,
// no primary may have written after its successor, and no replicated write may be lost unless no disk had time to sync
// it. With `-- --promise safe`, no acknowledged write may be lost.
//
// Uses the first Redis in PATH, which may be Valkey. A failure reports its seed and a directory with the timeline and
// all logs.

const reason = whyNot();
if (reason === null) {
  sweep();
  guardEnd();
}

const PROMISES: readonly SetPromise[] = ["fast", "safe"];
const chosen = process.env["DATABASES_PROMISE"] as SetPromise | undefined;
const engine = process.env["DATABASES_ENGINE"] as Kind | undefined;
const kinds = engine === undefined ? KINDS : [engine];
/** Each seed takes minutes, so seeded runs are opt-in. */
const asked = process.env["DATABASES_SEEDS"];
const seeds = (asked ?? "1").split(",").map(Number);

test.skipIf(reason !== null || asked === undefined).each(seeds)(
  "replica sets keep one primary and their data under random faults (seed %i)",
  (seed) => {
    const random = new Prng(seed);
    const promise = chosen ?? random.pick(PROMISES);
    return trial(`seed-${seed}`, random, { kinds, promise, steps: drawSteps(random, kinds) });
  },
);

const LASTS_MS = 2500;

/** Common host faults, injected one after another on the primary's host. */
const EXPECTED = [
  "stop of the agent",
  "frozen host",
  "host cut off",
  "end of the database",
  "full disk",
  "power cut of all",
] as const;

test.skipIf(reason !== null || asked !== undefined).each(PROMISES)(
  "replica sets in %s mode survive each common fault on the primary's host",
  (promise) => {
    const steps = EXPECTED.map((fault, i): Step => ({
      fault,
      kind: KINDS[i % KINDS.length] as Kind,
      waits: true,
      afterMs: LASTS_MS, // Keeps the faults from overlapping.
      role: 0,
      lastsMs: LASTS_MS,
    }));
    return trial(`common-faults-${promise}`, new Prng(1), { kinds: KINDS, promise, steps });
  },
);
