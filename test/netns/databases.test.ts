import { test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { KINDS, type Kind } from "#test/support/databases.ts";

import { drawSteps, type Step } from "./databases/faults.ts";
import { trial } from "./databases/trial.ts";
import type { SetPromise } from "./databases/world.ts";
import { guardEnd, sweep } from "./leftovers.ts";
import { whyNot } from "./requirements.ts";

// Replica sets in use while hosts, processes, links and disks fail. `npm run test:databases -- --seeds 100` draws other faults.
//
// Three hosts have a Redis and a Tarantool each. An application on each writes to whoever takes writes, and notes what was acknowledged and
// where it was read. Once all is healed, writes must go on, all copies must be equal, no master may have written after its successor, and
// nothing may be gone that a replica had, but for what no disk had the time to sync. With `-- --promise safe` nothing acknowledged may be
// gone at all. The Redis is the first one in PATH, which may be a Valkey. A failure names its seed, and a folder with the story and all
// logs.

const reason = whyNot();
if (reason === null) {
  sweep();
  guardEnd();
}

const PROMISES: readonly SetPromise[] = ["fast", "safe"];
const chosen = process.env["DATABASES_PROMISE"] as SetPromise | undefined;
const engine = process.env["DATABASES_ENGINE"] as Kind | undefined;
const kinds = engine === undefined ? KINDS : [engine];
/** Each takes minutes, so they run only where they are asked for. */
const asked = process.env["DATABASES_SEEDS"];
const seeds = (asked ?? "1").split(",").map(Number);

test.skipIf(reason !== null || asked === undefined).each(seeds)(
  "whatever happens to replica sets, they have one master and all data (seed %i)",
  (seed) => {
    const random = new Prng(seed);
    const promise = chosen ?? random.pick(PROMISES);
    return trial(`seed-${seed}`, random, { kinds, promise, steps: drawSteps(random, kinds) });
  },
);

const LASTS_MS = 2500;

/** What an operator has to expect of any host, one after the other, each time at the one with the masters. */
const EXPECTED = [
  "stop of the agent",
  "frozen host",
  "host cut off",
  "end of the database",
  "full disk",
  "power cut of all",
] as const;

test.skipIf(reason !== null || asked !== undefined).each(PROMISES)(
  "replica sets that promise %s survive each common fault at the host of their masters",
  (promise) => {
    const steps = EXPECTED.map((fault, i): Step => ({
      fault,
      kind: KINDS[i % KINDS.length] as Kind,
      waits: true,
      afterMs: LASTS_MS, // One after the other.
      role: 0,
      lastsMs: LASTS_MS,
    }));
    return trial(`common-faults-${promise}`, new Prng(1), { kinds: KINDS, promise, steps });
  },
);
