import { beforeEach, expect, test } from "vitest";

import type { ClusterView } from "#agent/ports/controllers.ts";
import { ControllerRunner } from "#agent/cluster/registry/leading/controller-runner.ts";
import type { Consensus, CoreStatus, Role } from "#shared/cluster/consensus/raft-interface.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

let clock: FakeClock;
let log: RecordingLog;
let done: string[];
let loop: { status: CoreStatus; ended: boolean; do: (task: (core: Consensus) => void) => void };

function become(role: Role): void {
  loop.status = { role, progress: new Map() } as unknown as CoreStatus;
}

beforeEach(() => {
  clock = new FakeClock();
  log = new RecordingLog();
  done = [];
  loop = { status: undefined as unknown as CoreStatus, ended: false, do: () => {} };
  become("leader");
});

function makeRunner(run: (view: ClusterView) => void = () => undefined): ControllerRunner {
  const machine = { state: emptyState(), halted: null };
  const voterReconciler = { run: () => done.push("voters"), reset: () => done.push("reset voters") };
  const controllers = [
    { run, reset: () => done.push("reset first") },
    { run: () => done.push("second"), reset: () => done.push("reset second") },
  ];
  return new ControllerRunner(
    { loop, machine, clock, log, voterReconciler, controllers, isAlive: () => true },
    { self: "peer-1" },
  );
}

test("runs controllers five times a second regardless of the loop rate", async () => {
  const runner = makeRunner();
  for (let ms = 0; ms < 1000; ms += 10) {
    runner.onTurn();
    await clock.advance(10);
  }
  expect(done.filter((what) => what === "second")).toHaveLength(5);
});

test("a change of a primary brings a run without another turn of the loop", async () => {
  const views: ClusterView[] = [];
  const runner = makeRunner((view) => views.push(view));
  loop.do = () => runner.onTurn();
  runner.onTurn();
  runner.onTurn();
  await clock.advance(50);
  expect(views).toHaveLength(1);
  runner.view().state.topicVersions.masters += 1;
  runner.onTurn();
  await clock.advance(5000);
  expect(views).toHaveLength(2);
});

test("resets controllers once on losing leadership, and does not run them on a follower", () => {
  const runner = makeRunner();
  become("follower");
  runner.onTurn();
  expect(done).toEqual([]);
  become("leader");
  runner.onTurn();
  become("follower");
  runner.onTurn();
  runner.onTurn();
  expect(done).toEqual(["voters", "second", "reset voters", "reset first", "reset second"]);
});

test("resets controllers when stopped while leading", () => {
  const runner = makeRunner();
  runner.onTurn();
  done = [];
  runner.stop();
  expect(done).toEqual(["reset first", "reset second"]);
});

test("a throwing controller stops neither other controllers nor consensus", () => {
  const runner = makeRunner(() => {
    throw new Error("a defect");
  });
  runner.onTurn();
  expect(done).toContain("second");
  expect(log.matching("leader controller failed")).toHaveLength(1);
});

test("after a slow controller, the others run in the next turn", async () => {
  const startMs = clock.monotonicMs();
  const runner = makeRunner(() => {
    done.push("first");
    Object.assign(clock, { monotonicMs: () => startMs + 100 });
  });
  loop.do = () => runner.onTurn();
  runner.onTurn();
  expect(done).toEqual(["voters", "first"]);
  await clock.advance(1);
  expect(done).toEqual(["voters", "first", "voters", "second"]);
});

test("begins with the first controller after a stop in the middle of a run", () => {
  let nowMs = clock.monotonicMs();
  Object.assign(clock, { monotonicMs: () => nowMs });
  const runner = makeRunner(() => {
    done.push("first");
    nowMs += 1000;
  });
  runner.onTurn();
  runner.stop();
  done = [];
  runner.onTurn();
  expect(done).toEqual(["voters", "first"]);
});
