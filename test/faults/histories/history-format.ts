import { readFile, writeFile } from "node:fs/promises";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

// File format for the requests and responses of concurrent clients. JSON lines: a header about the run, then one line
// per call in completion order. Times are milliseconds since the start of the run.

const Zone = Type.Object({ id: Type.Integer(), name: Type.String() });
const Node = Type.Object({ zone: Type.Integer(), uri: Type.String() });

/** One call of the orchestrator's API. */
export type Action = Static<typeof Action>;
const Action = Type.Union([
  Type.Object({ type: Type.Literal("create_zone"), name: Type.String() }),
  Type.Object({ type: Type.Literal("delete_zone"), zone: Type.Integer() }),
  Type.Object({ type: Type.Literal("read_zones") }),
  Type.Object({
    type: Type.Literal("register_node"),
    node: Type.String(),
    zone: Type.Integer(),
    uri: Type.String(),
  }),
  Type.Object({ type: Type.Literal("unregister_node"), node: Type.String() }),
  Type.Object({ type: Type.Literal("move_node"), node: Type.String(), zone: Type.Integer() }),
  Type.Object({ type: Type.Literal("set_uri"), node: Type.String(), uri: Type.String() }),
  Type.Object({ type: Type.Literal("read_node"), node: Type.String() }),
]);

/** The registry's result for a call: a success, or a definite error such as `zone_exists`. */
export type Result = Static<typeof Result>;
const Result = Type.Union([
  Type.Object({ type: Type.Literal("done") }),
  Type.Object({ type: Type.Literal("id"), id: Type.Integer() }),
  /** Zones are sorted by id. */
  Type.Object({ type: Type.Literal("zones"), zones: Type.Array(Zone) }),
  /** `node` is null if the node is not registered. */
  Type.Object({ type: Type.Literal("node"), node: Type.Union([Node, Type.Null()]) }),
  Type.Object({ type: Type.Literal("error"), error: Type.String() }),
]);

const Outcome = Type.Union([
  /** `index` is the response's `X-Muster-Index` header. */
  Type.Object({
    type: Type.Literal("answered"),
    index: Type.Union([Type.Integer(), Type.Null()]),
    result: Result,
  }),
  /** The call definitely had no effect. */
  Type.Object({ type: Type.Literal("refused"), reason: Type.String() }),
  /** The call may have taken effect, or may still do so. */
  Type.Object({ type: Type.Literal("unknown"), reason: Type.String() }),
]);

/** Consistency options of a read, or null for a write. */
const Read = Type.Union([
  Type.Object({
    consistency: Type.Union([Type.Literal("linearizable"), Type.Literal("default"), Type.Literal("stale")]),
    min_index: Type.Integer(),
  }),
  Type.Null(),
]);

export type Call = Static<typeof Call>;
const Call = Type.Object({
  client: Type.Integer(),
  /** The agent that received the last attempt. `life` is how many times it had been started by then. */
  agent: Type.String(),
  life: Type.Integer(),
  action: Action,
  read: Read,
  invoked_ms: Type.Number(),
  ended_ms: Type.Number(),
  outcome: Outcome,
});

const Run = Type.Object({ scenario: Type.String(), seed: Type.Integer() });

export interface History extends Static<typeof Run> {
  readonly calls: readonly Call[];
}

export async function saveHistory(path: string, { calls, ...run }: History): Promise<void> {
  await writeFile(path, [run, ...calls].map((line) => `${JSON.stringify(line)}\n`).join(""));
}

/** Reads a history file. Throws with the line number if a line is invalid. */
export async function loadHistory(path: string): Promise<History> {
  const [run = "", ...calls] = (await readFile(path, "utf8")).trimEnd().split("\n");
  return {
    ...parse(Run, run, 1),
    calls: calls.map((line, index) => parse(Call, line, index + 2)),
  };
}

function parse<T extends typeof Run | typeof Call>(schema: T, line: string, number: number): Static<T> {
  let value: unknown;
  try {
    value = JSON.parse(line);
  } catch {
    value = undefined;
  }
  if (!Value.Check(schema, value))
    throw new Error(`line ${number} is no part of a history: ${line.slice(0, 200)}`);
  return value;
}
