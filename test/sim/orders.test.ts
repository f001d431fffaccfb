import { expect, test } from "vitest";

import { ordered } from "#shared/instances/orders.ts";
import { jobCommand } from "#shared/jobs/wish.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import { plansFor, submitted } from "#shared/orders/planner.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import { offers, sceneOf, wantInstance, withHosts } from "#test/support/instances.ts";

// Goal: concurrent instance creations succeed whenever capacity exists, regardless of which agent receives them.
// Method: two agents with the same state accept creations, and a leader plans them while other commands consume
// capacity. Capacity slightly exceeds the requests. SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const one = process.env["SIM_SEED"];
const many = Number(process.env["SIM_SEEDS"] ?? 60);
const seeds = one === undefined ? Array.from({ length: many }, (_, i) => i + 1) : [Number(one)];

const WANTED = 20;
const PLACES = 25;
const HOSTS = 6;
/** Maximum instances per host, limited by its CPU count. */
const PLACES_MAX = 8;
const HOST_NUMBERS = Array.from({ length: HOSTS }, (_, i) => i + 1);
const MIB = 128;

test.each(seeds)(
  "places all concurrently requested instances without overcommitting a host (SIM_SEED=%i)",
  (seed) => {
    const prng = new Prng(seed);
    const log = withHosts(HOSTS, { level: 3 });
    const { state } = log;
    const places = Array.from({ length: HOSTS }, () => 0);
    for (let left = PLACES; left > 0; left -= 1) {
      const host = prng.pick(HOST_NUMBERS.filter((n) => (places[n - 1] ?? 0) < PLACES_MAX)) - 1;
      places[host] = (places[host] ?? 0) + 1;
    }
    const hosts = places.map((count) => offers({}, { memory: count * MIB }));
    const planning = () => ({ scene: sceneOf(log, hosts), random: prng, at: epochMs(log.state.at) });

    const countOn = (n: number): number =>
      [...state.instances.values()].filter(({ host }) => host === `peer-${n}`).length;
    let others = 0;

    // Both agents have read the registry before either has written.
    const asked = Array.from({ length: WANTED }, (_, n) => {
      const work = ordered({ what: "create_instance", wish: wantInstance(n + 1), where: {}, tells: "name" });
      const wish = submitted(planning(), { ops: [{ name: "TEST", params: {}, ...work }], locks: work.locks });
      return jobCommand(wish, { name: "a" });
    });
    const work = prng.shuffle(asked);

    for (let step = 0; step < 500 && (work.length > 0 || liveJobs(state).length > 0); step += 1) {
      const next = prng.chance(0.6) ? work.pop() : undefined;
      if (next !== undefined) log.must(next);
      const found = plansFor(planning());
      // Commit competing instances before the plans, consuming some of the capacity that the plans assumed.
      const room = HOST_NUMBERS.filter((n) => countOn(n) < (places[n - 1] ?? 0));
      if (others < PLACES - WANTED && room.length > 0 && prng.chance(0.3)) {
        others += 1;
        const { nics: _nics, ...wish } = wantInstance(WANTED + others);
        log.must({ type: "instance.create", ...wish, nics: [], host: `peer-${prng.pick(room)}` });
      }
      if (work.length > 0 && prng.chance(0.3)) log.must(work.pop() as (typeof asked)[number]);
      if (found !== null) log.apply({ type: "job.plans", ...found });
      for (const job of liveJobs(state)) {
        const outcome = { ok: true, result: null } as const;
        if (awaitedStep(job)?.do === "hosts" && prng.chance(0.5))
          log.must({ type: "job.report", id: job.id, turn: job.turn, task: 0, outcome });
      }
    }

    expect([...state.jobs.values()].map(({ ops }) => ops[0]?.error ?? ops[0]?.status)).toEqual(
      Array.from({ length: WANTED }, () => "success"),
    );
    const taken = HOST_NUMBERS.map(countOn);
    expect(
      taken.every((count, i) => count <= (places[i] ?? 0)),
      `${taken.join()} of ${places.join()}`,
    ).toBe(true);
  },
);
