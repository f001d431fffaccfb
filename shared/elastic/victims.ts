import type { Prng } from "#shared/lib/prng.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Acting, Deletion } from "./acting.ts";
import { distributedAmong } from "./distribution.ts";

interface Options {
  readonly criteria: Deletion["criteria"];
  readonly policies: Pick<Acting, "regions" | "zones">;
  readonly random: Pick<Prng, "shuffle">;
}

/**
 * Selects nodes to remove: unhealthy ones first, then by the deletion policy's criteria from over-represented regions
 * and zones.
 */
export function victimsOf(
  { profiles }: Pick<RegistryState, "profiles">,
  nodes: readonly ElasticNode[],
  count: number,
  { criteria, policies: { regions, zones }, random }: Options,
): readonly ElasticNode[] {
  const madeAt = ({ createdAt, initAt }: ElasticNode): number => createdAt ?? initAt;
  const ages = {
    RANDOM: () => 0,
    OLDEST_FIRST: madeAt,
    YOUNGEST_FIRST: (node: ElasticNode) => -madeAt(node),
    OLDEST_PROFILE_FIRST: ({ profile }: ElasticNode) => profiles.get(profile)?.createdAt ?? 0,
  };
  // Nodes created at the same time are ordered by index.
  const sign = { RANDOM: 0, OLDEST_FIRST: 1, YOUNGEST_FIRST: -1, OLDEST_PROFILE_FIRST: 1 }[criteria];
  const order = random
    .shuffle(nodes)
    .sort(
      (a, b) => worth(a) - worth(b) || ages[criteria](a) - ages[criteria](b) || sign * (a.index - b.index),
    );
  const isBad = (node: ElasticNode): boolean => worth(node) < WELL;
  const bad = order.filter(isBad).slice(0, count);
  const well = order.filter((node) => !isBad(node));
  const left = count - bad.length;
  return [
    ...bad,
    ...surplus(well, left, [
      { zones: regions, of: ({ region }) => region },
      { zones, of: ({ zone }) => zone },
    ]),
  ];
}

interface Level {
  readonly zones: Acting["zones"];
  readonly of: (node: ElasticNode) => string | null;
}

/** Picks `count` nodes, taking the first ones of each over-represented region or zone. */
function surplus(
  nodes: readonly ElasticNode[],
  count: number,
  [level, ...finer]: readonly Level[],
): readonly ElasticNode[] {
  if (level === undefined || count === 0) return nodes.slice(0, count);
  const { zones, of } = level;
  if (zones === null) return surplus(nodes, count, finer);
  const plan = distributedAmong(zones, nodes.map(of), -count) ?? [];
  const chosen = [...plan].flatMap(([name, some]) =>
    surplus(
      nodes.filter((node) => of(node) === name),
      some,
      finer,
    ),
  );
  return [...chosen, ...nodes.filter((node) => !chosen.includes(node))].slice(0, count);
}

const WELL = 2;

function worth({ status, tainted, createdAt }: ElasticNode): number {
  if (status === "error" || status === "warning" || tainted) return 0;
  return createdAt === null ? 1 : WELL;
}
