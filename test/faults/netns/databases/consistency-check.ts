import type { DatabaseFaultHarness } from "./harness.ts";
import { lateWrites, readPrimaryTerms, type PrimaryTerm } from "./primary-terms.ts";
import type { Acknowledged, ReplicaSetLoad } from "./replica-set-load.ts";

/** Consistency violations found in a replica set. All lists are empty on success. */
interface Verdict {
  /** Acknowledged writes that were lost despite being replicated or written in `safe` mode. */
  readonly lost: readonly string[];
  /** Writes accepted by a former primary after its successor had accepted one (split brain). */
  readonly late: readonly string[];
  /** Keys that exist although their write was rejected, or that hold a value no client wrote. */
  readonly untrue: readonly string[];
}

export interface SetCheckResult {
  readonly verdict: Verdict;
  readonly acknowledged: number;
  /** Number of acknowledged writes lost before they reached a replica. */
  readonly unseen: number;
  /** Number of acknowledged writes lost because every host that had them lost power before syncing. */
  readonly unsynced: number;
}

/** Maximum time for a write to reach disk. Databases sync once a second, but a busy disk takes longer. */
const SYNC_MS_MAX = 3000;

/** Waits for recovery, then checks each replica set against its clients' history. Stops all agents. */
export async function checkReplicaSets(
  world: DatabaseFaultHarness,
): Promise<ReadonlyMap<string, SetCheckResult>> {
  const sets = [...world.sets];
  for (const [, set] of sets) await set.untilMore(20);
  world.record("all sets take writes again");
  const data = new Map<ReplicaSetLoad, ReadonlyMap<string, string>>();
  for (const [, set] of sets) data.set(set, await set.settle());
  world.record("all databases of each set have the same data");
  const primaryTerms = await stopAndReadPrimaryTerms(world);
  return new Map(
    sets.map(([kind, set]) => {
      const names = new Map(set.members.map(({ uuid, name }) => [uuid, name]));
      const own = primaryTerms.flatMap(({ node, fromMs }) => {
        const name = names.get(node);
        return name === undefined ? [] : [{ node: name, fromMs }];
      });
      for (const { node, fromMs } of own) world.record(`the registry names ${node} as master`, fromMs);
      return [kind, checkSet(world, set, own, data.get(set) ?? new Map())] as const;
    }),
  );
}

function checkSet(
  world: DatabaseFaultHarness,
  set: ReplicaSetLoad,
  primaryTerms: readonly Pick<PrimaryTerm, "node" | "fromMs">[],
  data: ReadonlyMap<string, string>,
): SetCheckResult {
  const gone = set.acknowledged.filter(({ key }) => !data.has(key));
  const seen = gone.filter((write) => wasSeenInTime(write, primaryTerms));
  const lost = set.promise === "safe" ? gone : seen.filter((write) => !wasUnsynced(write, set, world));
  return {
    verdict: {
      lost: lost.map(({ key, by, seenAt }) => `${key}: by ${by}, read at ${[...seenAt.keys()].join(", ")}`),
      late: lateWrites(set.acknowledged, primaryTerms),
      untrue: [
        ...set.refused
          .filter(({ key }) => data.has(key))
          .map(({ key, message }) => `${key} is there: ${message}`),
        ...[...data].filter(([key, value]) => key !== value).map(([key, value]) => `${key} is ${value}`),
      ],
    },
    acknowledged: set.acknowledged.length,
    unseen: set.promise === "safe" ? 0 : gone.length - seen.length,
    unsynced: set.promise === "safe" ? 0 : seen.length - lost.length,
  };
}

/**
 * Returns whether a replica had the write before the next primary was elected. Data that arrives later from a
 * partitioned primary is too late for its successor.
 */
function wasSeenInTime(
  { by, toMs, seenAt }: Acknowledged,
  primaryTerms: readonly Pick<PrimaryTerm, "node" | "fromMs">[],
): boolean {
  const chosenMs = primaryTerms.find(({ node, fromMs }) => node !== by && fromMs > toMs)?.fromMs ?? Infinity;
  return [...seenAt.values()].some((ms) => ms <= chosenMs);
}

/** Returns whether every host that had the write lost power before its disk sync was due. */
function wasUnsynced(
  write: Acknowledged,
  { members }: ReplicaSetLoad,
  { hosts }: DatabaseFaultHarness,
): boolean {
  return [write.by, ...write.seenAt.keys()].every((name) => {
    const agent = members.find((member) => member.name === name)?.host;
    const cutsMs = hosts.find((host) => host.agent === agent)?.powerCutsMs ?? [];
    return cutsMs.some((ms) => ms >= write.fromMs && ms <= write.toMs + SYNC_MS_MAX);
  });
}

async function stopAndReadPrimaryTerms(world: DatabaseFaultHarness): Promise<readonly PrimaryTerm[]> {
  for (const host of world.hosts) await host.end();
  const primaryTerms = await readPrimaryTerms(world.agents);
  if (primaryTerms !== null) return primaryTerms;
  throw new Error("no agent has its whole log any more: the run was too long to be judged");
}
