import type { Action, Call } from "./history-format.ts";

// Finds acknowledged writes that are provably lost, and writes that were applied more than once. The linearizability
// models also detect both, but this module counts and names the affected writes.

/** One field of a node's record; null while the node is not registered. */
type Value = string | number | null;

/** The writes and linearizable reads of one field of one node. */
interface Field {
  readonly writes: readonly { readonly call: Call; readonly value: Value }[];
  readonly reads: readonly { readonly call: Call; readonly value: Value }[];
}

/** Describes each acknowledged write that is provably missing from the final linearizable reads. */
export function lostWrites(calls: readonly Call[]): string[] {
  return [...lostZones(calls), ...[...fieldsOf(calls)].flatMap(([name, field]) => lostValues(name, field))];
}

/** Describes each write that provably took effect more than once. */
export function duplicatedWrites(calls: readonly Call[]): string[] {
  return [
    ...duplicatedZones(calls),
    ...[...fieldsOf(calls)].flatMap(([name, field]) => duplicatedValues(name, field)),
  ];
}

export function isAcknowledged({ outcome }: Call): boolean {
  return outcome.type === "answered" && outcome.result.type !== "error";
}

/**
 * Returns acknowledged zone creations and deletions that the final linearizable read does not reflect. Ignores the
 * creation of a zone that a client may have deleted.
 */
function lostZones(calls: readonly Call[]): string[] {
  const last = calls
    .filter(({ read, action }) => read?.consistency === "linearizable" && action.type === "read_zones")
    .findLast(({ outcome }) => outcome.type === "answered");
  if (last?.outcome.type !== "answered" || last.outcome.result.type !== "zones") return [];
  const ids = new Set(last.outcome.result.zones.map(({ id }) => id));
  const deletes = calls.flatMap((call) =>
    call.action.type === "delete_zone" && mayHaveEffect(call) ? [call.action.zone] : [],
  );
  return calls
    .filter((call) => isAcknowledged(call) && call.ended_ms < last.invoked_ms)
    .flatMap(({ action, outcome }) => {
      if (outcome.type !== "answered") return [];
      const { result } = outcome;
      if (result.type === "id" && !ids.has(result.id) && !deletes.includes(result.id))
        return [`zone ${result.id}`];
      if (action.type === "delete_zone" && ids.has(action.zone)) return [`the delete of zone ${action.zone}`];
      return [];
    });
}

/**
 * Finds zone ids assigned twice, and creations rejected for a name that no other call used, which must have conflicted
 * with their own retry.
 */
function duplicatedZones(calls: readonly Call[]): string[] {
  const creates = calls.filter(({ action }) => action.type === "create_zone");
  const ids = creates.flatMap(({ outcome }) =>
    outcome.type === "answered" && outcome.result.type === "id" ? [outcome.result.id] : [],
  );
  const names = Map.groupBy(creates, ({ action }) => (action.type === "create_zone" ? action.name : ""));
  return [
    ...ids.filter((id, place) => ids.indexOf(id) !== place).map((id) => `id ${id}`),
    ...[...names].flatMap(([name, [only, ...others]]) =>
      others.length === 0 && only?.outcome.type === "answered" && only.outcome.result.type === "error"
        ? [`the zone ${name}`]
        : [],
    ),
  ];
}

function fieldsOf(calls: readonly Call[]): Map<string, Field> {
  const nodes = Map.groupBy(calls, ({ action }) => ("node" in action ? action.node : ""));
  nodes.delete("");
  const fields = new Map<string, Field>();
  for (const [node, own] of nodes) {
    for (const field of ["uri", "zone"] as const) {
      fields.set(`the ${field} of node ${node}`, {
        writes: own.filter(mayHaveEffect).flatMap((call) => {
          const value = valueWritten(field, call.action);
          return value === undefined ? [] : [{ call, value }];
        }),
        reads: own.flatMap((call) => {
          const value = valueSeen(field, call);
          return value === undefined ? [] : [{ call, value }];
        }),
      });
    }
  }
  return fields;
}

/**
 * Returns a field's newest acknowledged writes if the final read shows a value that only older writes produced. The
 * loss of a write that another acknowledged write overwrote is undetectable.
 */
function lostValues(name: string, { writes, reads }: Field): string[] {
  const last = reads.at(-1);
  if (last === undefined) return [];
  const acknowledged = writes.filter(
    ({ call }) => isAcknowledged(call) && call.ended_ms < last.call.invoked_ms,
  );
  const newest = acknowledged.filter(
    ({ call }) => !acknowledged.some((later) => later.call.invoked_ms > call.ended_ms),
  );
  return newest
    .filter(({ call }) => {
      const writers = writes.filter((other) => other.value === last.value);
      return writers.every((writer) => isAcknowledged(writer.call) && writer.call.ended_ms < call.invoked_ms);
    })
    .map(({ value, call }) => `${name}: ${call.action.type}, ${value}; it is ${last.value}`);
}

/**
 * Finds URIs that are read, disappear and then reappear. Each URI is written once, so its write was applied twice.
 * Reads whose index shows them to be stale are ignored.
 */
function duplicatedValues(name: string, { reads }: Field): string[] {
  const before = (call: Call, value: Value, is: boolean): Call[] =>
    reads
      .filter((read) => (read.value === value) === is && read.call.ended_ms < call.invoked_ms)
      .filter((read) => responseIndex(read.call) <= responseIndex(call))
      .map((read) => read.call);
  const back = reads.filter(
    ({ call, value }) =>
      typeof value === "string" &&
      before(call, value, false).some((gone) => before(gone, value, true).length > 0),
  );
  return [...new Set(back.map(({ value }) => `${name}: ${value}`))];
}

/** Returns the value that the action writes to the field, or undefined if it leaves the field unchanged. */
function valueWritten(field: "uri" | "zone", action: Action): Value | undefined {
  switch (action.type) {
    case "register_node":
      return action[field];
    case "unregister_node":
      return null;
    case "move_node":
      return field === "zone" ? action.zone : undefined;
    case "set_uri":
      return field === "uri" ? action.uri : undefined;
    case "create_zone":
    case "delete_zone":
    case "read_zones":
    case "read_node":
      return undefined;
  }
}

/** Returns the field's value in a linearizable read, or undefined for any other call. */
function valueSeen(field: "uri" | "zone", { read, outcome }: Call): Value | undefined {
  if (read?.consistency !== "linearizable" || outcome.type !== "answered") return undefined;
  const { result } = outcome;
  if (result.type !== "node") return undefined;
  return result.node === null ? null : result.node[field];
}

function responseIndex({ outcome }: Call): number {
  return outcome.type === "answered" ? (outcome.index ?? 0) : 0;
}

function mayHaveEffect(call: Call): boolean {
  return isAcknowledged(call) || call.outcome.type === "unknown";
}
