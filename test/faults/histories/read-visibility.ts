import type { Call } from "./history-format.ts";

/** A write of a unique value. */
interface Write {
  readonly invokedMs: number;
  /** Completion time of the write, or Infinity if it was not acknowledged. */
  readonly endedMs: number;
  /** Log index from which the write is visible, or Infinity if unknown. */
  readonly index: number;
}

/** A completed read and the value it returned. */
interface Observation<T> {
  readonly agent: string;
  readonly invokedMs: number;
  readonly endedMs: number;
  readonly index: number;
  readonly value: T;
  readonly description: string;
}

/**
 * Checks the guarantees of reads at any consistency level. Each value (URI or zone name) is written once and so
 * identifies its write.
 * - A read never returns a value that has not been written yet.
 * - A read at or after a write's index never returns the value that the write replaced.
 * - Within one process lifetime, an agent never reverts to an older value or a deleted zone.
 */
export function findVisibilityViolations(calls: readonly Call[]): string[] {
  return [...findUriViolations(calls), ...findZoneListViolations(calls)];
}

function findUriViolations(calls: readonly Call[]): string[] {
  const writes = new Map<string, Write>();
  for (const call of calls) {
    const { action } = call;
    if (action.type === "set_uri" || action.type === "register_node") writes.set(action.uri, toWrite(call));
  }
  const observations = observationsOf(calls, ({ action, outcome }) =>
    action.type === "read_node" && outcome.type === "answered" && outcome.result.type === "node"
      ? outcome.result.node === null
        ? null
        : { node: action.node, uri: outcome.result.node.uri }
      : null,
  );
  const out: string[] = [];
  for (const [node, own] of Map.groupBy(observations, ({ value }) => value.node)) {
    const written = calls.flatMap(({ action }) =>
      (action.type === "set_uri" || action.type === "register_node") && action.node === node
        ? [[action.uri, writes.get(action.uri) as Write] as const]
        : [],
    );
    for (const observation of own) {
      const write = writes.get(observation.value.uri);
      if (write === undefined || write.invokedMs > observation.endedMs) {
        out.push(`${observation.description}: ${observation.value.uri} was not written by then`);
        continue;
      }
      const missed = written.find(
        ([, later]) => write.endedMs < later.invokedMs && later.index <= observation.index,
      );
      if (missed !== undefined) {
        out.push(
          `${observation.description}: ${observation.value.uri}, though ${missed[0]} replaced it at ${missed[1].index}`,
        );
      }
      const newer = own.find(
        (earlier) =>
          earlier.agent === observation.agent &&
          earlier.endedMs < observation.invokedMs &&
          write.endedMs < (writes.get(earlier.value.uri)?.invokedMs ?? 0),
      );
      if (newer !== undefined)
        out.push(
          `${observation.description}: ${observation.value.uri} after ${newer.value.uri} (${newer.description})`,
        );
    }
  }
  return out;
}

function findZoneListViolations(calls: readonly Call[]): string[] {
  const requestedNames = new Set(
    calls.flatMap(({ action }) => (action.type === "create_zone" ? [action.name] : [])),
  );
  const created = new Map<number, Write>();
  const deleted = new Map<number, Write>();
  const deleteTried = new Map<number, number>();
  for (const call of calls) {
    const { action, outcome } = call;
    const result = outcome.type === "answered" ? outcome.result : null;
    if (result?.type === "id") created.set(result.id, toWrite(call));
    if (action.type !== "delete_zone" || outcome.type === "refused" || result?.type === "error") continue;
    deleteTried.set(action.zone, Math.min(call.invoked_ms, deleteTried.get(action.zone) ?? Infinity));
    if (result?.type === "done") deleted.set(action.zone, toWrite(call));
  }
  const observations = observationsOf(calls, ({ outcome }) =>
    outcome.type === "answered" && outcome.result.type === "zones"
      ? new Map(outcome.result.zones.map(({ id, name }) => [id, name]))
      : null,
  );
  const out: string[] = [];
  for (const observation of observations) {
    const { value, description, index, endedMs } = observation;
    for (const [id, name] of value) {
      if (!requestedNames.has(name)) out.push(`${description}: zone ${id} ${name} was created by nobody`);
      if ((created.get(id)?.invokedMs ?? 0) > endedMs)
        out.push(`${description}: zone ${id} before it was created`);
      if ((deleted.get(id)?.index ?? Infinity) <= index)
        out.push(`${description}: zone ${id} though it was deleted`);
    }
    for (const [id, write] of created) {
      if (value.has(id) || write.index > index || (deleteTried.get(id) ?? Infinity) < endedMs) continue;
      out.push(`${description}: without zone ${id}, created at ${write.index}`);
    }
  }
  for (const own of Map.groupBy(observations, ({ agent }) => agent).values())
    out.push(...findReappearingZones(own));
  return out;
}

/** Finds zones that an agent lists after an earlier listing omitted them but included a higher id. */
function findReappearingZones(observations: readonly Observation<ReadonlyMap<number, string>>[]): string[] {
  const highest = new Map(
    observations.map((observation) => [observation, Math.max(0, ...observation.value.keys())]),
  );
  return observations.flatMap((observation) => {
    const before = observations.filter(({ endedMs }) => endedMs < observation.invokedMs);
    return [...observation.value.keys()].flatMap((id) => {
      const without = before.find((one) => !one.value.has(id) && (highest.get(one) ?? 0) > id);
      return without === undefined
        ? []
        : [`${observation.description}: zone ${id}, which was gone (${without.description})`];
    });
  });
}

function toWrite({ invoked_ms, ended_ms, outcome }: Call): Write {
  const done = outcome.type === "answered" && outcome.result.type !== "error";
  return {
    invokedMs: invoked_ms,
    endedMs: done ? ended_ms : Infinity,
    index: done ? (outcome.index ?? Infinity) : Infinity,
  };
}

function observationsOf<T>(calls: readonly Call[], extract: (call: Call) => T | null): Observation<T>[] {
  return calls.flatMap((call): Observation<T>[] => {
    const { agent, life, client, action, read, invoked_ms, ended_ms, outcome } = call;
    const value = extract(call);
    if (value === null || outcome.type !== "answered") return [];
    const span = `${invoked_ms.toFixed(1)}–${ended_ms.toFixed(1)} ms`;
    return [
      {
        agent: `${agent} ${life}`,
        invokedMs: invoked_ms,
        endedMs: ended_ms,
        index: outcome.index ?? 0,
        value,
        description: `${span} client ${client}, ${read?.consistency} ${action.type} at ${agent}/${life}, index ${outcome.index}`,
      },
    ];
  });
}
