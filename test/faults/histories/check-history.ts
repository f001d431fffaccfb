import { formatCounterexample } from "./format-counterexample.ts";
import type { Action, Call, History, Result } from "./history-format.ts";
import { linearize, partition, type Model, type Operation } from "./linearizability-checker.ts";
import { duplicatedWrites, isAcknowledged, lostWrites } from "./lost-writes.ts";
import { counterModel, nodeModel, placementModel, zonesModel } from "./registry-models.ts";
import type { RunResult } from "./run-result.ts";
import { findIndexViolations } from "./index-guarantees.ts";
import { findVisibilityViolations } from "./read-visibility.ts";

/** Maximum number of violations reported per kind. */
const REPORTED_VIOLATIONS_MAX = 5;

interface HistoryCheck {
  /** Descriptions of the violated guarantees, empty if all held. An inconclusive search also counts. */
  readonly problems: readonly string[];
  readonly result: RunResult;
}

/**
 * Checks a client history: writes and linearizable reads against the registry models, all reads against the index and
 * visibility guarantees, and the final state against the acknowledged writes.
 */
export function checkHistory({ scenario, seed, calls }: History): HistoryCheck {
  const lost = lostWrites(calls);
  const doubled = duplicatedWrites(calls);
  const problems = [
    ...lost.map((write) => `lost: ${write}`),
    ...doubled.map((write) => `doubled: ${write}`),
    ...calls.filter(isUnexpectedResponse).map((call) => `a defect: ${JSON.stringify(call).slice(0, 400)}`),
    ...summarize("index", findIndexViolations(calls)),
    ...summarize("view", findVisibilityViolations(calls)),
    ...findLinearizabilityViolations(calls),
  ];
  const writes = calls.filter(({ read }) => read === null);
  const ended = (type: Call["outcome"]["type"]): Call[] =>
    writes.filter(({ outcome }) => outcome.type === type);
  const acknowledged = ended("answered").filter(isAcknowledged);
  return {
    problems,
    result: {
      scenario,
      seed,
      acknowledged: acknowledged.length,
      refused: ended("refused").length,
      unknown: ended("unknown").length,
      lost: lost.length,
      doubled: doubled.length,
      unavailable_ms: longestGapMs(acknowledged),
      notes: `${calls.length} operations of ${new Set(calls.map(({ client }) => client)).size} clients; ${problems.length} problems`,
    },
  };
}

function findLinearizabilityViolations(calls: readonly Call[]): string[] {
  const operations = calls
    .filter(({ read }) => read === null || read.consistency === "linearizable")
    .flatMap(toOperation);
  const ofTypes = (...types: Action["type"][]): Operation<Action, Result>[] =>
    operations.filter(({ input }) => types.includes(input.type));
  const ofNodes = ofTypes("register_node", "unregister_node", "move_node", "set_uri", "read_node");
  const perNode = partition(ofNodes, (action) => ("node" in action ? action.node : ""));
  return [
    ...checkModel("zone ids", counterModel, ofTypes("create_zone").filter(mayConsumeId)),
    ...checkModel("zones", zonesModel, ofTypes("create_zone", "delete_zone", "read_zones")),
    ...[...perNode].flatMap(([node, own]) => checkModel(`node ${node}`, nodeModel, own)),
    ...checkModel(
      "zones and nodes",
      placementModel,
      operations.filter(({ input }) => input.type !== "set_uri").map(withoutUri),
    ),
  ];
}

function checkModel<State>(
  what: string,
  model: Model<State, Action, Result>,
  operations: readonly Operation<Action, Result>[],
): string[] {
  const verdict = linearize(model, operations);
  switch (verdict.kind) {
    case "linearizable":
      return [];
    case "undecided":
      return [`${what}: undecided after ${verdict.configurations} configurations; use fewer operations`];
    case "not_linearizable":
      return [`${what}: not linearizable\n${formatCounterexample(model, verdict.counterexample)}`];
  }
}

/** Converts a call for the checker, omitting calls without effect and reads without a response. */
function toOperation(call: Call): Operation<Action, Result>[] {
  const { client, agent, action, read, invoked_ms, ended_ms, outcome } = call;
  const operation = { who: `client ${client} at ${agent}`, input: action, invokedMs: invoked_ms };
  if (outcome.type === "answered") {
    return [{ ...operation, completed: { atMs: ended_ms, output: outcome.result } }];
  }
  return outcome.type === "unknown" && read === null ? [{ ...operation, completed: null }] : [];
}

/** A zone creation that is rejected for a duplicate name consumes no id. */
function mayConsumeId({ completed }: Operation<Action, Result>): boolean {
  return completed === null || completed.output.type === "id";
}

/** Clears the URI, which the per-node model checks and which would only slow down the placement check. */
function withoutUri(operation: Operation<Action, Result>): Operation<Action, Result> {
  const { completed } = operation;
  if (completed?.output.type !== "node" || completed.output.node === null) return operation;
  const node = { ...completed.output.node, uri: "" };
  return { ...operation, completed: { ...completed, output: { type: "node", node } } };
}

/** Returns whether the agent sent a 500 or another response that no client should receive. */
function isUnexpectedResponse({ outcome }: Call): boolean {
  return outcome.type === "unknown" && outcome.reason.startsWith("unexpected");
}

/** Returns the longest interval between two consecutive acknowledged writes. */
function longestGapMs(acknowledged: readonly Call[]): number {
  const moments = acknowledged.map(({ ended_ms }) => ended_ms).toSorted((a, b) => a - b);
  return Math.round(Math.max(0, ...moments.map((moment, place) => moment - (moments[place - 1] ?? moment))));
}

function summarize(what: string, found: readonly string[]): string[] {
  const more = found.length - REPORTED_VIOLATIONS_MAX;
  return [
    ...found.slice(0, REPORTED_VIOLATIONS_MAX).map((one) => `${what}: ${one}`),
    ...(more > 0 ? [`${what}: ${more} more`] : []),
  ];
}
