import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import { portOfNode } from "./database-claims.ts";

/**
 * Returns why each `safe` replica set of a configuration would acknowledge writes that no other replica has, by UUID. An
 * engine without a write quorum of its own needs the proxy for that.
 */
export function safeSetsWithoutProxy(
  { replicaSets, nodes }: Pick<Configuration, "replicaSets" | "nodes">,
  engines: ReadonlyMap<string, EngineKind>,
): Map<string, string> {
  const nodePorts = new Set(nodes.map(portOfNode));
  const reasons = new Map<string, string>();
  for (const { uuid, promise: durability, master, port, nodes: replicas } of replicaSets) {
    const engine = engines.get(master);
    if (durability !== "safe" || replicas.length < 2 || engine === undefined || ENGINES[engine].hasQuorum)
      continue;
    if (port === undefined)
      reasons.set(
        uuid,
        `cannot be safe without a proxy port; apply it as fast, then run \`muster databases change ${uuid} --port PORT --durability safe\``,
      );
    else if (nodePorts.has(port))
      reasons.set(uuid, `cannot be safe while a node has its proxy port ${port}; change either port`);
  }
  return reasons;
}
