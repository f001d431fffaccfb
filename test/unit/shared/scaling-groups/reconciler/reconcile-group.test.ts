import { expect, test } from "vitest";

import {
  reconcileGroup,
  type GroupSpec,
  type NodeState,
  type Placement,
} from "#shared/scaling-groups/reconciler/reconcile-group.ts";

const SPEC: GroupSpec = {
  size: 2,
  batch: 1,
  stepSize: 100,
  surges: true,
  autoReplaces: true,
  recovery: null,
  healAfterMs: 5000,
  recoveryMs: null,
  gracePeriodMs: 0,
  rollout: null,
};
const IN_PLACE = { surges: false };
const SPOT = { region: null, zone: null, place: { host: "h", memory_room: 1 } };
const HOSTS: Placement = {
  place: (count) => Array.from({ length: count }, () => SPOT),
  placeInstead: (nodes) => nodes.map(() => SPOT),
  removalOrder: (nodes) => nodes.toReversed(),
  crowded: () => [],
};
const FULL = { place: () => "full" };

/** The words that describe a node, beyond being ready and in service. */
const WORDS: Readonly<Record<string, Partial<NodeState>>> = {
  ok: {},
  old: { due: "update" },
  restart: { due: "restart" },
  move: { due: "move" },
  spread: { due: "spread" },
  starting: { health: "starting" },
  unknown: { health: "unknown" },
  hung: { health: "failed", failedForMs: 5000 },
  crashed: { health: "failed", failedForMs: 5000, isRunning: false },
  recent: { failedForMs: 4999 },
  lost: { health: "lost", failedForMs: 5000 },
  stranded: { health: "stranded", failedForMs: 5000 },
  off: { health: "stopped" },
  draining: { phase: "draining" },
  drained: { phase: "drained" },
  stopped: { phase: "stopped" },
  deleting: { phase: "deleting" },
  unpacking: { nextImage: { failure: "" } },
  broken: { nextImage: { failure: "no layer" } },
  disks: { hasDisks: true },
  spare: { isSpare: true },
  awaited: { isAwaited: true },
};

function memberOf(words: string, index: number): NodeState {
  const id = "abcdef".charAt(index);
  const base: NodeState = {
    id,
    name: id,
    health: "ready",
    failedForMs: 0,
    failure: "bad",
    isRunning: true,
    phase: "serving",
    due: null,
    hasDisks: false,
    isSpare: false,
    isAwaited: false,
  };
  return Object.assign(base, ...words.split(" ").map((word) => WORDS[word])) as NodeState;
}

test.each<[string, string, string, Partial<GroupSpec>?, Partial<Placement>?]>([
  ["creates all instances at once", "", "scaling: create, create"],
  ["waits for them", "ok, starting", "scaling: "],
  ["is done", "ok, ok", "settled: "],
  ["fails with an awaited instance", "ok, hung awaited", "failure b: bad"],
  ["names missing capacity", "ok", "no_capacity: ", {}, FULL],
  ["shrinks by a drain", "ok, ok, ok", "scaling: drain c"],
  ["shrinks by the unhealthy first", "ok, off, ok", "healing: drain b"],
  ["deletes only what is drained", "ok, ok, draining, drained", "scaling: delete d"],
  ["takes back a draining instance", "ok, draining", "scaling: keep b"],

  ["starts a release beside the old one", "old, old", "rolling_out: create", { rollout: "rolling_out" }],
  ["stops nothing before it is ready", "old, old, starting", "rolling_out: ", { rollout: "rolling_out" }],
  ["then drains one", "old, old, ok", "rolling_out: drain a", { rollout: "rolling_out" }],
  [
    "counts a deleting instance as surplus",
    "old deleting, old, ok",
    "rolling_out: ",
    { rollout: "rolling_out" },
  ],
  [
    "does not count on an unknown instance",
    "old, old unknown, ok",
    "rolling_out: drain b",
    { rollout: "rolling_out" },
  ],
  [
    "drops an unready release at once",
    "ok, ok, old starting",
    "rolling_back: drain c",
    { rollout: "rolling_back" },
  ],
  [
    "goes one batch short on full hosts",
    "old, old",
    "rolling_out: drain a",
    { rollout: "rolling_out" },
    FULL,
  ],
  [
    "stops nothing whose successor cannot fit",
    "old, old",
    "no_capacity: ",
    {},
    { ...FULL, placeInstead: () => ["full"] },
  ],

  ["updates one batch in place", "old, old", "rolling_out: drain a", { ...IN_PLACE, rollout: "rolling_out" }],
  [
    "waits for its host to unpack the image",
    "old unpacking, old unpacking",
    "rolling_out: ",
    { ...IN_PLACE, rollout: "rolling_out" },
  ],
  [
    "takes one whose host has",
    "old unpacking, old",
    "rolling_out: drain b",
    { ...IN_PLACE, rollout: "rolling_out" },
  ],
  [
    "stops none for an image that fails",
    "old, old broken",
    "failure b: no layer",
    { ...IN_PLACE, rollout: "rolling_out" },
  ],
  ["stops it first", "old drained, old", "rolling_out: stop a", { ...IN_PLACE, rollout: "rolling_out" }],
  [
    "then recreates it",
    "old stopped, old",
    "rolling_out: recreate a",
    { ...IN_PLACE, rollout: "rolling_out" },
  ],
  [
    "restarts without recreating",
    "restart stopped, ok",
    "rolling_out: start a",
    { ...IN_PLACE, rollout: "rolling_out" },
  ],
  [
    "starts again what a rollback needs",
    "stopped, ok",
    "rolling_back: start a",
    { ...IN_PLACE, rollout: "rolling_back" },
  ],
  [
    "is not blocked by a stopped instance",
    "off, old",
    "rolling_out: drain b",
    { ...IN_PLACE, rollout: "rolling_out" },
  ],

  ["gives a failed instance time", "ok, hung recent", "healing: "],
  ["replaces a hung instance", "ok, hung", "healing: create, drain b to replace"],
  ["heals one batch at a time", "hung, hung", "healing: create, drain a to replace"],
  ["restarts a hung instance with disks", "ok, hung disks", "healing: drain b to restart", IN_PLACE],
  ["leaves a crashing one with disks to its host", "ok, crashed disks", "settled: ", IN_PLACE],
  [
    "unless a health policy says otherwise",
    "ok, crashed disks",
    "healing: drain b to replace",
    { ...IN_PLACE, recovery: "replace" },
  ],
  [
    "which discards no disk for a failing check",
    "ok, hung disks",
    "healing: drain b to restart",
    { ...IN_PLACE, recovery: "replace" },
  ],
  ["leaves a lost host to the failover", "ok, lost", "healing: "],
  ["keeps the disks of a lost host", "ok, stranded disks", "settled: ", IN_PLACE],
  ["does not wait for a lost host's deletion", "ok, ok, lost deleting", "scaling: forget c"],

  ["starts a spare for a move", "ok, move", "moving: create"],
  ["hands the instance over once that is ready", "ok, move, spare", "moving: drain b"],
  ["keeps the spare while the instance starts", "ok, starting, spare", "scaling: "],
  ["then removes it", "ok, spare, ok", "scaling: drain b"],
  [
    "spreads a crowded group",
    "ok, ok",
    "spreading: mark a to spread",
    {},
    { crowded: (nodes) => nodes.slice(0, 1) },
  ],
  ["gives that up rather than go short", "spread, ok", "spreading: keep a", {}, FULL],
])("%s: [%s] → %s", (_name, nodes, expected, spec, placement) => {
  const all = nodes === "" ? [] : nodes.split(", ").map(memberOf);
  const { commands, reason, failure } = reconcileGroup({ ...SPEC, ...spec }, all, { ...HOSTS, ...placement });
  const texts = commands.map((one) =>
    "node" in one ? [one.do, one.node, ...("due" in one ? ["to", one.due] : [])].join(" ") : one.do,
  );
  expect(failure === undefined ? `${reason}: ${texts.join(", ")}` : `failure ${failure}`).toBe(expected);
});
