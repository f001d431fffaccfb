import type { Prng } from "#shared/lib/prng.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { EffectivePolicies, DeletionPolicy } from "./effective-policies.ts";
import { distributeFromPlacements } from "./zone-distribution.ts";

interface Options {
  readonly criteria: DeletionPolicy["criteria"];
  readonly policies: Pick<EffectivePolicies, "regions" | "zones">;
  readonly random: Pick<Prng, "shuffle">;
}

/**
 * Selects nodes to remove: unhealthy ones first, then by the deletion policy's criteria from over-represented regions
 * and zones.
 */
export function selectNodesToRemove(
  { profiles }: Pick<RegistryState, "profiles">,
  nodes: readonly GroupNode[],
  count: number,
  { criteria, policies: { regions, zones }, random }: Options,
): readonly GroupNode[] {
  const creationTime = ({ createdAt, initAt }: GroupNode): number => createdAt ?? initAt;
  const ages = {
    RANDOM: () => 0,
    OLDEST_FIRST: creationTime,
    YOUNGEST_FIRST: (node: GroupNode) => -creationTime(node),
    OLDEST_PROFILE_FIRST: ({ profile }: GroupNode) => profiles.get(profile)?.createdAt ?? 0,
  };
  // Nodes created at the same time are ordered by index.
  const sign = { RANDOM: 0, OLDEST_FIRST: 1, YOUNGEST_FIRST: -1, OLDEST_PROFILE_FIRST: 1 }[criteria];
  const order = random
    .shuffle(nodes)
    .sort(
      (a, b) =>
        healthRank(a) - healthRank(b) || ages[criteria](a) - ages[criteria](b) || sign * (a.index - b.index),
    );
  const isBad = (node: GroupNode): boolean => healthRank(node) < HEALTHY_RANK;
  const bad = order.filter(isBad).slice(0, count);
  const healthy = order.filter((node) => !isBad(node));
  const left = count - bad.length;
  return [
    ...bad,
    ...pickSurplus(healthy, left, [
      { zones: regions, of: ({ region }) => region },
      { zones, of: ({ zone }) => zone },
    ]),
  ];
}

interface Level {
  readonly zones: EffectivePolicies["zones"];
  readonly of: (node: GroupNode) => string | null;
}

/** Picks `count` nodes to remove, taking the first ones of each over-represented region or zone. */
function pickSurplus(
  nodes: readonly GroupNode[],
  count: number,
  [level, ...finer]: readonly Level[],
): readonly GroupNode[] {
  if (level === undefined || count === 0) return nodes.slice(0, count);
  const { zones, of } = level;
  if (zones === null) return pickSurplus(nodes, count, finer);
  const plan = distributeFromPlacements(zones, nodes.map(of), -count) ?? [];
  const chosen = [...plan].flatMap(([name, share]) =>
    pickSurplus(
      nodes.filter((node) => of(node) === name),
      share,
      finer,
    ),
  );
  return [...chosen, ...nodes.filter((node) => !chosen.includes(node))].slice(0, count);
}

const HEALTHY_RANK = 2;

function healthRank({ status, tainted, createdAt }: GroupNode): number {
  if (status === "error" || status === "warning" || tainted) return 0;
  return createdAt === null ? 1 : HEALTHY_RANK;
}
