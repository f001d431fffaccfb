import { expect, test } from "vitest";

import {
  after,
  decide,
  INITIAL_STATE,
  isRestarting,
  modeOf,
  taskOf,
  type Command,
  type MachineState,
  type Mode,
} from "#agent/databases/engines/postgres/guard/state-machine.ts";

const COMMANDS: { readonly [Type in Command["type"]]: Extract<Command, { type: Type }> } = {
  start: { type: "start" },
  begin: { type: "begin", task: { type: "initialize", major: null } },
  promote: { type: "promote", lease: { term: 3, untilMs: 1000 }, timeline: 4 },
  demote: { type: "demote" },
  restartStandby: { type: "restartStandby" },
  restartPrimary: { type: "restartPrimary", overrides: {} },
};

type Input = Command["type"] | "stepEnded" | "terminated";

function stateAfter(isPromoted: boolean, inputs: readonly Input[], from = INITIAL_STATE): MachineState {
  return inputs.reduce(
    (state, type) =>
      type === "stepEnded" || type === "terminated"
        ? after(state, { type })
        : decide(state, isPromoted, COMMANDS[type]).state,
    from,
  );
}

test.each<[Mode, boolean, Input[], string]>([
  ["standby", false, [], "start begin promote restartStandby restartPrimary"],
  ["standby", false, ["start"], "start begin promote restartStandby restartPrimary"],
  ["standby", false, ["begin", "stepEnded"], "start begin promote restartStandby restartPrimary"],
  ["working", false, ["begin"], ""],
  ["working", false, ["restartStandby", "begin"], ""],
  ["restartingStandby", false, ["restartStandby"], "begin"],
  ["restartingStandby", false, ["restartStandby", "stepEnded"], "begin"],
  ["promoting", false, ["start", "promote"], "start promote demote restartPrimary"],
  ["primary", true, [], "start promote demote restartPrimary"],
  ["restartingPrimary", true, ["restartPrimary"], "demote"],
  ["demoting", true, ["demote"], ""],
  ["demoting", true, ["restartPrimary", "demote"], ""],
  ["demoting", false, ["promote", "demote"], ""],
])("the mode is %s (promoted: %s) after %j, and queues steps for: %s", (mode, isPromoted, inputs, types) => {
  const state = stateAfter(isPromoted, inputs);
  const queued = Object.values(COMMANDS).filter((one) => decide(state, isPromoted, one).added.length > 0);
  expect([modeOf(state, isPromoted), queued.map(({ type }) => type).join(" ")]).toEqual([mode, types]);
});

test.each<[boolean, Input[], boolean]>([
  [true, [], true],
  [true, ["restartPrimary"], true],
  [true, ["demote"], true],
  [false, ["promote"], true],
  [false, [], false],
  [false, ["begin"], false],
])("a demotion fences at once only a server that may be writable: %s, %j", (isPromoted, inputs, fences) => {
  expect(decide(stateAfter(isPromoted, inputs), isPromoted, COMMANDS.demote).fences).toBe(fences);
});

test("a demotion that overtakes a promotion restarts the server after it", () => {
  const { queue } = stateAfter(false, ["promote", "demote", "demote"]);
  expect(queue).toEqual([COMMANDS.promote, { type: "stop" }, { type: "startAgain" }]);
});

test("a restart is reported until the server has started again, and so is the guard's exit", () => {
  const histories: Input[][] = [
    ["demote", "stepEnded"],
    ["demote", "stepEnded", "stepEnded"],
    ["terminated"],
  ];
  expect(histories.map((inputs) => isRestarting(stateAfter(true, inputs)))).toEqual([true, false, true]);
});

test("a task reports its progress, and its failure lasts until the next task", () => {
  const working = after(stateAfter(false, ["begin"]), { type: "progress", bytes: 1, totalBytes: 9 });
  expect(taskOf(working)).toEqual({ type: "initialize", bytes: 1, totalBytes: 9 });
  const failure = { message: "no space", isFinal: false };
  const failed = stateAfter(false, ["stepEnded", "start"], after(working, { type: "taskFailed", failure }));
  expect([taskOf(failed), failed.failure]).toEqual([null, failure]);
  expect(stateAfter(false, ["begin"], failed).failure).toBeNull();
});
