import { expect, test } from "vitest";

import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import { plansFor, prepareJob } from "#shared/planner/job-planner.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import {
  makeHostView,
  clusterViewOf,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";
import { selectSeeds } from "#test/sim/seeds.ts";

// Goal: concurrent instance creations succeed whenever capacity exists, regardless of which agent receives them.
// Method: two agents with the same state accept creations, and a leader plans them while other commands consume
// capacity. Capacity slightly exceeds the requests. SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const seeds = selectSeeds(60);

const REQUESTED = 20;
const SLOTS = 25;
const HOSTS = 6;
/** Maximum instances per host, limited by its CPU count. */
const SLOTS_MAX = 8;
const HOST_NUMBERS = Array.from({ length: HOSTS }, (_, i) => i + 1);
const MIB = 128;

test.each(seeds)(
  "places all concurrently requested instances without overcommitting a host (SIM_SEED=%i)",
  (seed) => {
    const prng = new Prng(seed);
    const log = withHosts(HOSTS);
    const { state } = log;
    const slots = Array.from({ length: HOSTS }, () => 0);
    for (let left = SLOTS; left > 0; left -= 1) {
      const host = prng.pick(HOST_NUMBERS.filter((n) => (slots[n - 1] ?? 0) < SLOTS_MAX)) - 1;
      slots[host] = (slots[host] ?? 0) + 1;
    }
    const hosts = slots.map((count) => makeHostView({}, { memory: count * MIB }));
    const planning = () => ({
      clusterView: clusterViewOf(log, hosts),
      random: prng,
      at: epochMs(log.state.at),
    });

    const countOn = (n: number): number =>
      [...state.instances.values()].filter(({ host }) => host === `peer-${n}`).length;
    let others = 0;

    // Both agents have read the registry before either has written.
    const submissions = Array.from({ length: REQUESTED }, (_, n) => {
      const work = planOnLeader({
        what: "create_instance",
        wish: makeInstanceSpec(n + 1),
        where: {},
        tells: "name",
      });
      const spec = prepareJob(planning(), {
        ops: [{ name: "TEST", params: {}, ...work }],
        locks: work.locks,
      });
      return jobCommand(spec, { name: "a" });
    });
    const work = prng.shuffle(submissions);

    for (let step = 0; step < 500 && (work.length > 0 || liveJobs(state).length > 0); step += 1) {
      const next = prng.chance(0.6) ? work.pop() : undefined;
      if (next !== undefined) log.must(next);
      const found = plansFor(planning());
      // Commit competing instances before the plans, consuming some of the capacity that the plans assumed.
      const hostsWithCapacity = HOST_NUMBERS.filter((n) => countOn(n) < (slots[n - 1] ?? 0));
      if (others < SLOTS - REQUESTED && hostsWithCapacity.length > 0 && prng.chance(0.3)) {
        others += 1;
        const { nics: _nics, ...spec } = makeInstanceSpec(REQUESTED + others);
        log.must({
          type: "instance.create",
          ...spec,
          nics: [],
          host: `peer-${prng.pick(hostsWithCapacity)}`,
        });
      }
      if (work.length > 0 && prng.chance(0.3)) log.must(work.pop() as (typeof submissions)[number]);
      if (found !== null) log.apply({ type: "job.plans", ...found });
      for (const job of liveJobs(state)) {
        const outcome = { ok: true, result: null } as const;
        if (awaitedStep(job)?.do === "hosts" && prng.chance(0.5))
          log.must({ type: "job.report", id: job.id, turn: job.turn, task: 0, outcome });
      }
    }

    expect([...state.jobs.values()].map(({ ops }) => ops[0]?.error ?? ops[0]?.status)).toEqual(
      Array.from({ length: REQUESTED }, () => "success"),
    );
    const taken = HOST_NUMBERS.map(countOn);
    expect(
      taken.every((count, i) => count <= (slots[i] ?? 0)),
      `${taken.join()} of ${slots.join()}`,
    ).toBe(true);
  },
);
