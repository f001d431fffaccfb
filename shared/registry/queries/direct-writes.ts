import { byText } from "#shared/lib/canonical-json.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";
import { appliedConfiguration } from "./database-config.ts";
import { enginesByUuid } from "./database-nodes.ts";
import { traitsOf } from "#shared/model/engine-kinds.ts";

// Rules level 4 makes every `safe` Redis refuse writes that bypass its proxy port, which applications of level 3 may
// send. A cluster with such a database skips level 4, and the step to level 5 records an exemption for it.

/** Returns the UUIDs of the replica sets, staged or applied, that need an exemption when the rules level rises. */
export function setsToExempt(state: Readonly<RegistryState>): string[] {
  if (state.level + 1 !== SINCE.portUsers) return [];
  const engines = enginesByUuid(state);
  const sets = [...state.replicaSets.values(), ...(appliedConfiguration(state)?.replicaSets ?? [])].filter(
    ({ promise: durability, nodes }) =>
      durability === "safe" && nodes.every(({ uuid }) => traitsOf(engines.get(uuid))?.hasQuorum !== true),
  );
  return [...new Set(sets.map(({ uuid }) => uuid))].toSorted(byText);
}

/** Whether a replica set is exempt: in `safe` mode, it still accepts writes at its primary's own address. */
export function keepsDirectWrites({ cluster }: Pick<RegistryState, "cluster">, replicaset: string): boolean {
  return cluster?.directWriteSets?.includes(replicaset) === true;
}
