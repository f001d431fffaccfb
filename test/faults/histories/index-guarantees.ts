import type { Call } from "./history-format.ts";

/** A completed call with the log index of its response. */
interface Indexed {
  readonly call: Call;
  readonly index: number;
}

/**
 * Checks the `X-Muster-Index` guarantees on every response:
 * - within one process lifetime, an agent's indexes never decrease, across all clients;
 * - a read with `min_index` returns at least that index;
 * - a linearizable read is no older than any response, from any agent, that preceded it.
 */
export function findIndexViolations(calls: readonly Call[]): string[] {
  const completed = calls.flatMap((call): Indexed[] => {
    const { outcome } = call;
    return outcome.type === "answered" && outcome.index !== null ? [{ call, index: outcome.index }] : [];
  });
  const reads = completed.filter(({ call }) => call.read !== null);
  return [
    ...reads
      .filter(({ call, index }) => index < (call.read?.min_index ?? 0))
      .map((read) => `${formatCall(read)}: below its min_index ${read.call.read?.min_index}`),
    ...[...Map.groupBy(completed, ({ call }) => `${call.agent} ${call.life}`).values()].flatMap((own) =>
      own.flatMap((later) =>
        newerPriorResponse(later, own).map((newer) => `${formatCall(later)}: after ${formatCall(newer)}`),
      ),
    ),
    ...reads
      .filter(({ call }) => call.read?.consistency === "linearizable")
      .flatMap((read) =>
        newerPriorResponse(read, completed).map(
          (newer) => `stale: ${formatCall(read)} linearizably, after ${formatCall(newer)}`,
        ),
      ),
  ];
}

/** Returns the highest-index response received before the call started, if the call's own index is lower. */
function newerPriorResponse({ call, index }: Indexed, others: readonly Indexed[]): Indexed[] {
  let newest: Indexed | null = null;
  for (const other of others) {
    if (other.call.ended_ms < call.invoked_ms && other.index > (newest?.index ?? index)) newest = other;
  }
  return newest === null ? [] : [newest];
}

function formatCall({ call, index }: Indexed): string {
  const { agent, life, client, action, invoked_ms, ended_ms } = call;
  const span = `${invoked_ms.toFixed(1)}–${ended_ms.toFixed(1)} ms`;
  return `${span} client ${client}, ${action.type} at ${agent}/${life}, index ${index}`;
}
