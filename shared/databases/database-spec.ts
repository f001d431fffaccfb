import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { parseMemorySize } from "#shared/model/memory-size.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";

type Cfg = RegisteredNode["cfg"];

export interface DatabaseSpec {
  /** Undefined if no host runs the database, and it has no memory limit to infer it from. */
  readonly engine: EngineKind | undefined;
  /** Each replica's memory limit in bytes; null for the engine's default. */
  readonly memory: number | null;
  /** The engine options other than the memory limit. Secrets are not masked. */
  readonly options: Cfg;
}

/**
 * Returns a replica set's staged settings, which may not be applied yet. Each node stores its own, and the first one
 * stands for the set. An unknown set has none.
 *
 * @param locations Saves a scan of all hosts, if the caller has them.
 */
export function databaseSpec(
  state: Readonly<RegistryState>,
  id: string,
  locations = nodeLocationsOf(state),
): DatabaseSpec {
  const nodes = state.replicaSets.get(id)?.nodes ?? [];
  const cfg = state.nodes.get(nodes[0]?.uuid ?? "")?.cfg ?? {};
  const engine = nodes.flatMap(({ uuid }) => locations.get(uuid)?.engine ?? [])[0] ?? engineOfCfg(cfg);
  if (engine === undefined) return { engine, memory: null, options: cfg };
  const { [ENGINES[engine].memory.option]: limit, ...options } = cfg;
  return { engine, memory: parseMemorySize(limit) || null, options };
}

/** Infers a node's engine from the name of its memory limit, since only its host records the engine. */
export function engineOfCfg(cfg: Cfg): EngineKind | undefined {
  return EngineKind.enum.find((engine) => ENGINES[engine].memory.option in cfg);
}
