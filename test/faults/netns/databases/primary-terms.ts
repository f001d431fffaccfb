import { join } from "node:path";

import { openStores } from "#agent/cluster/store/open-stores.ts";
import type { Entry } from "#shared/cluster/consensus/raft-messages.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

import type { Acknowledged } from "./replica-set-load.ts";

/** The period in which a node is its replica set's primary and may accept writes. Ends with the next promotion. */
export interface PrimaryTerm {
  readonly replicaset: string;
  /** UUID of the primary. */
  readonly node: string;
  readonly fromMs: number;
}

/** Reads the history of primaries from stopped agents' registry logs. Returns null if none has the log's start. */
export async function readPrimaryTerms(
  agents: readonly AgentProcess[],
): Promise<readonly PrimaryTerm[] | null> {
  const entries = commonLog(await Promise.all(agents.map(entriesOf)));
  if (entries[0]?.index !== 1) return null;
  const state = emptyState();
  const terms = new Map<string, number>();
  const primaryTerms: PrimaryTerm[] = [];
  for (const entry of entries) {
    const { envelope } = applyEntry(state, entry);
    for (const { replicaset, term, node } of state.masters.values()) {
      if (node === null || terms.get(replicaset) === term) continue;
      terms.set(replicaset, term);
      primaryTerms.push({ replicaset, node, fromMs: envelope?.at ?? 0 });
    }
  }
  return primaryTerms;
}

/**
 * Merges Raft logs into one with every committed entry. The log that would win an election has them all, even those not
 * yet known to be committed. Other logs supply entries that it has compacted.
 */
export function commonLog(logs: readonly (readonly Entry[])[]): readonly Entry[] {
  const lastOf = (log: readonly Entry[]) => log.at(-1) ?? { term: 0, index: 0 };
  const bestLast = logs.toSorted((one, other) => {
    const [a, b] = [lastOf(one), lastOf(other)];
    return a.term - b.term || a.index - b.index;
  });
  const end = lastOf(bestLast.at(-1) ?? []).index;
  const entries = new Map(bestLast.flat().map((entry) => [entry.index, entry]));
  return [...entries.values()].filter(({ index }) => index <= end).toSorted((a, b) => a.index - b.index);
}

async function entriesOf({ dir }: AgentProcess): Promise<readonly Entry[]> {
  await using stores = await openStores(join(dir, "store"), { log: new RecordingLog() });
  return (await stores.log.load()).entries;
}

/**
 * Returns writes accepted by a deposed primary: each started after its successor had acknowledged a write.
 *
 * @param primaryTerms Terms of the writes' replica set, with `node` set to the name used in the writes.
 */
export function lateWrites(
  acknowledged: readonly Acknowledged[],
  primaryTerms: readonly Pick<PrimaryTerm, "node" | "fromMs">[],
): readonly string[] {
  // If a node was promoted more than once, attribute the write to its latest term at that time.
  const termIndexOf = ({ by, toMs }: Acknowledged): number =>
    primaryTerms.findLastIndex(({ node, fromMs }) => node === by && fromMs <= toMs);
  const firstMs = primaryTerms.map(() => Infinity);
  const placed = acknowledged.map((write) => ({ write, at: termIndexOf(write) }));
  for (const { write, at } of placed) {
    if (at >= 0) firstMs[at] = Math.min(firstMs[at] ?? Infinity, write.toMs);
  }
  return placed.flatMap(({ write: { key, by, fromMs }, at }) => {
    if (at < 0) return [`${key}: ${by} was never named as master`];
    const next = firstMs.findIndex((ms, i) => i > at && primaryTerms[i]?.node !== by && ms < fromMs);
    if (next < 0) return [];
    const lateMs = fromMs - (firstMs[next] ?? 0);
    return [
      `${key}: taken by ${by} ${lateMs} ms after ${primaryTerms[next]?.node} had taken writes in its place`,
    ];
  });
}
