import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

import type { Load } from "./load-generator.ts";

interface Zone {
  readonly id: number;
  readonly name: string;
}

/** Consistency violations, by zone or agent name. All lists are empty on success. */
export interface Verdict {
  readonly lost: readonly string[];
  readonly doubled: readonly string[];
  /** Writes that were reported as rejected but were applied. */
  readonly untrue: readonly string[];
  /** Agents whose data differs from the first agent's. */
  readonly different: readonly string[];
}

/** Compares the clients' history with each agent's final state. All agents must be running and connected. */
export async function checkConsistency(load: Load, agents: readonly AgentProcess[]): Promise<Verdict> {
  const copies = await Promise.all(agents.map(zonesOf));
  const [first = []] = copies;
  const byName = Map.groupBy(first, ({ name }) => name);
  const ids = new Set(first.map(({ id }) => id));
  return {
    lost: load.acknowledged
      .filter(({ id, name }) => byName.get(name)?.[0]?.id !== id)
      .map(({ name }) => name),
    doubled: [
      ...load.doubled,
      ...[...byName].filter(([, zones]) => zones.length > 1).map(([name]) => name),
      ...(ids.size === first.length ? [] : ["an id was given twice"]),
    ],
    untrue: load.refused.filter(({ name }) => byName.has(name)).map(({ name }) => name),
    different: agents
      .filter((_, i) => JSON.stringify(copies[i]) !== JSON.stringify(first))
      .map(({ name }) => name),
  };
}

async function zonesOf(agent: AgentProcess): Promise<readonly Zone[]> {
  let zones: readonly Zone[] = [];
  await agent.until("reads linearizably in the end", async () => {
    const response = await agent.get("/api/v1/zone?consistency=linearizable");
    if (response.status === 200) zones = response.json.data as Zone[];
    return response.status === 200;
  });
  return zones;
}
