import { describe, expect, test } from "vitest";

import { taskIssues } from "#shared/issues/tasks.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import { epochMs } from "#shared/lib/time.ts";
import { RUNS_KEPT } from "#shared/model/tasks.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { runsOf } from "#shared/registry/queries/tasks.ts";
import { cloneState } from "#shared/registry/state-transaction.ts";
import { selectSeeds } from "#test/sim/seeds.ts";
import { makeMember } from "#test/support/registry-log.ts";
import { TaskWorld } from "./task-world.ts";

// Goal: each occurrence starts at most once, runs never overlap, and no occurrence is dropped in silence.
// Method: the world records every start of a process, and throws for an overlap. SIM_SEED=k replays a seed.

const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];
const START = "2027-03-01T12:00:10Z";

function worldWith(more: Parameters<TaskWorld["define"]>[1] = {}, start = START, seed = 1): TaskWorld {
  const world = new TaskWorld(seed, start);
  world.define("job", more);
  return world;
}
const dueTimes = ({ starts }: TaskWorld): string[] =>
  starts.map(({ dueAt }) => new Date(dueAt ?? 0).toISOString().slice(5, 16));
const history = (world: TaskWorld) =>
  runsOf(world.state, "job")
    .toReversed()
    .map(({ status, missedCount, reason }) => [status, missedCount, reason].filter(Boolean).join(": "));
const issues = ({ state: registry }: TaskWorld) =>
  taskIssues({ registry } as IssueContext).map(({ summary }) => summary);

/** Does one random thing to the cluster. */
function disturb(world: TaskWorld, stepsClocks: boolean): void {
  const { prng, nowMs } = world;
  const peer = prng.pick(world.peers);
  const faults = [
    () => world.deposeLeader(),
    () => world.deposeLeader(),
    () => (world.down.size === 0 ? world.down.set(peer, nowMs) : world.down.clear()),
    () => (world.leaderlessUntilMs = nowMs + prng.below(150_000)),
    () => world.commit({ type: "run.request", kind: "task", owner: "job" }, "ann"),
    () => world.commit({ type: "run.stop", id: runsOf(world.state, "job")[0]?.id ?? 0 }, "ann"),
  ];
  const steps = [
    () => world.stepClocks(prng.below(10 * MINUTE) - 5 * MINUTE),
    () => world.stepClocks(prng.pick([0, 0, 400 * DAY, -DAY])),
    () => world.skews.set(peer, prng.below(8000) - 4000),
    () => world.skews.set(peer, DAY),
  ];
  prng.pick(stepsClocks ? [...faults, ...steps] : faults)();
}

async function underFaults(seed: number, stepsClocks: boolean): Promise<TaskWorld> {
  const world = worldWith({ timeoutS: 100 }, START, seed);
  const { prng } = world;
  world.define("other", { schedule: "*/2 * * * *" });
  world.nextProcess = () => ({ ms: prng.pick([0, 3000, 20_000, 70_000, 500_000]), code: prng.below(2) });
  await world.run(5000);
  for (const endMs = world.nowMs + 40 * MINUTE; world.nowMs < endMs; disturb(world, stepsClocks))
    await world.run(1000 + prng.below(40_000));
  world.down.clear();
  world.stepClocks(0);
  world.nextProcess = () => ({ ms: 1000, code: 0 });
  await world.run(20 * MINUTE);
  return world;
}

describe.each(selectSeeds(200, 4))("seed %i", (seed) => {
  test.each([false, true])(
    "no occurrence starts twice, and the schedule goes on (clock steps: %s)",
    async (steps) => {
      const world = await underFaults(seed, steps);
      const scheduled = world.starts.flatMap(({ task, dueAt }) => (dueAt === null ? [] : `${task} ${dueAt}`));
      expect(scheduled).toEqual([...new Set(scheduled)]);
      expect(new Set(world.starts.map(({ run }) => run)).size).toBe(world.starts.length);
      const recent = world.starts.filter(
        ({ task, atMs }) => task === "job" && atMs > world.nowMs - 5 * MINUTE,
      );
      expect(recent.length).toBeGreaterThanOrEqual(4);
      expect(runsOf(world.state, "job")).toHaveLength(RUNS_KEPT);
      expect(invariantViolations(world.state)).toEqual([]);
      expect(JSON.stringify([...world.runs.values()])).not.toContain("secret");
      // With true clocks, every minute has a run or is counted as missed.
      const records = [...world.runs.values()].filter(({ owner, by }) => owner.name === "job" && by === null);
      const counted = records.reduce((sum, { missedCount = 1 }) => sum + missedCount, 0);
      const minutes = Math.floor(world.nowMs / MINUTE) - Math.floor(Date.parse(START) / MINUTE);
      expect(steps ? minutes : counted).toBe(minutes);
    },
  );

  test("a task runs ten times in ten minutes, although the leader's host is lost twice", async () => {
    const world = worldWith({}, START, seed);
    world.nextProcess = () => ({ ms: 0, code: 0 });
    for (const untilMs of [
      3 * MINUTE - 13_000 + world.prng.below(8000),
      4 * MINUTE - 20_000 + world.prng.below(MINUTE),
    ]) {
      await world.run(untilMs);
      world.down.clear();
      world.down.set(world.leader, world.nowMs);
    }
    await world.run(Date.parse(START) + 10 * MINUTE + 40_000 - world.nowMs);
    expect(dueTimes(world)).toEqual(
      [1, 2, 3, 4, 5, 6, 7, 8, 9, 10].map((n) => `03-01T12:${String(n).padStart(2, "0")}`),
    );
  });
});

test.each([
  ["30 2 * * *", "2027-03-26T12:00Z", 3 * DAY, ["03-27T01:30", "03-28T01:00", "03-29T00:30"]],
  ["30 2 * * *", "2027-10-29T12:00Z", 3 * DAY, ["10-30T00:30", "10-31T00:30", "11-01T01:30"]],
  ["15 * * * *", "2027-10-30T23:00Z", 4 * HOUR, ["10-30T23:15", "10-31T00:15", "10-31T01:15", "10-31T02:15"]],
  ["15 * * * *", "2027-03-27T23:00Z", 3 * HOUR, ["03-27T23:15", "03-28T00:15", "03-28T01:15"]],
])(
  "%s in Berlin from %s runs once when daylight saving begins or ends",
  async (schedule, start, ms, expected) => {
    const world = worldWith({ schedule, timeZone: "Europe/Berlin" }, start);
    for (const endMs = world.nowMs + ms; world.nowMs < endMs - MINUTE; world.deposeLeader())
      await world.run(20 * MINUTE - 1000, MINUTE);
    expect(dueTimes(world)).toEqual(expected);
  },
);

test("a leader whose clock is a day ahead starts nothing early", async () => {
  const world = worldWith({ schedule: "0 13 * * *" });
  world.skews.set(world.leader, DAY + HOUR);
  await world.run(30 * MINUTE, MINUTE);
  expect(history(world)).toEqual([]);
  await world.run(HOUR, MINUTE);
  expect(dueTimes(world)).toEqual(["03-01T13:00"]);
});

test.each([0, 3 * MINUTE])(
  "a schedule goes on after a year's jump of all clocks, %i ms after its creation",
  async (ms) => {
    const world = worldWith();
    await world.run(ms);
    world.stepClocks(365 * DAY);
    await world.run(3 * MINUTE);
    world.stepClocks(0);
    const before = world.starts.length;
    await world.run(3 * MINUTE + 10_000);
    expect(world.starts.length - before).toBe(3);
  },
);

test("an occurrence starts up to an hour late; a later one is missed, which is an issue until a run succeeds", async () => {
  const world = worldWith({ schedule: "0 13 * * *" });
  await world.run(5000);
  world.leaderlessUntilMs = Date.parse("2027-03-01T13:50Z");
  await world.run(2 * HOUR, MINUTE);
  world.leaderlessUntilMs = Date.parse("2027-03-03T14:10Z");
  await world.run(2 * DAY + HOUR, 10 * MINUTE);
  expect(dueTimes(world)).toEqual(["03-01T13:00"]);
  expect(issues(world)).toEqual([
    "Task job missed 2 runs: the cluster had no leader then, or the clock jumped ahead",
  ]);
  world.commit({ type: "run.request", kind: "task", owner: "job" }, "ann");
  await world.run(MINUTE);
  expect(issues(world)).toEqual([]);
});

test("a long run makes occurrences wait or be missed, and is stopped at its timeout", async () => {
  const world = worldWith({ timeoutS: 200 });
  world.nextProcess = () => ({ ms: HOUR, code: 0 });
  await world.run(4 * MINUTE + 30_000);
  const refused = world.commit({ type: "run.request", kind: "task", owner: "job" }, "ann");
  expect(refused).toMatchObject({
    refusal: { facts: { reason: expect.stringContaining("run 3 has not ended") } },
  });
  expect(history(world).slice(0, 2)).toEqual([
    "failed: it did not finish within 200 s",
    "missed: 2: run 1 had not ended",
  ]);
});

test("a run whose host is lost fails, and is not repeated", async () => {
  const world = worldWith({ schedule: "1 12 * * *" });
  world.nextProcess = () => ({ ms: HOUR, code: 0 });
  await world.run(2 * MINUTE);
  world.down.set(runsOf(world.state, "job")[0]?.instance?.host ?? "", world.nowMs);
  await world.run(5 * MINUTE);
  expect(world.starts).toHaveLength(1);
  expect(issues(world)).toEqual([
    expect.stringMatching(/^Run 1 of task job failed: .* was lost during the run/),
  ]);
});

describe("a cluster that is recovered from an earlier copy", () => {
  async function recovered(copiedAfterMs: number, isRehearsal: boolean): Promise<TaskWorld> {
    const world = worldWith({ schedule: "1 * * * *" });
    await world.run(copiedAfterMs);
    const copy = cloneState(world.state);
    await world.run(10 * MINUTE);
    const recovery = {
      member: makeMember(isRehearsal ? 9 : 1),
      uid: 1,
      at: epochMs(world.nowMs),
      incarnation: 2,
    };
    Object.assign(world.state, recoverState(copy, { ...recovery, isRehearsal }));
    world.deposeLeader();
    await world.run(HOUR + 5 * MINUTE, 10_000);
    return world;
  }

  test.each([5000, 50_000, 51_000])(
    "repeats no occurrence that has run since (copied after %i ms)",
    async (ms) => {
      const world = await recovered(ms, false);
      expect(dueTimes(world)).toEqual(["03-01T12:01", "03-01T13:01"]);
      expect(history(world)[0]).toContain("recovered");
    },
  );

  test("starts nothing by itself in a rehearsal", async () => {
    expect(dueTimes(await recovered(5000, true))).toEqual(["03-01T12:01"]);
  });
});
