import type { LoadRequest } from "#test/bench/load-generator.ts";
import { AUTH, leaderOf, type AgentProcess, type TestFleet } from "#test/support/fleet/agent-processes.ts";

export const VALUE = "x".repeat(100);
export const BODY = JSON.stringify({ cfg: { value: VALUE } });

/** A request that overwrites one record at a cluster's leader. */
export interface WriteTarget {
  readonly request: LoadRequest;
  /** The cluster's processes, the leader's first. */
  readonly pids: readonly number[];
  /** The leader, if it is an agent. */
  readonly agent?: AgentProcess;
}

/** Starts three voters and registers a record. Returns a function that finds the current leader. */
export async function startVoters(fleet: TestFleet): Promise<() => Promise<Required<WriteTarget>>> {
  const agents = await fleet.startCluster(3);
  const uuid = await registerNode(await leaderOf(agents));
  const headers = [
    ":method: PUT",
    `authorization: Basic ${Buffer.from(AUTH).toString("base64")}`,
    "content-type: application/json",
  ];
  return async () => {
    const agent = await leaderOf(agents);
    return {
      request: { url: `${agent.plainUrl}/api/v1/registry/node/${uuid}`, http1: true, headers, body: BODY },
      pids: [...new Set([agent, ...agents])].map(({ pid }) => pid),
      agent,
    };
  };
}

async function registerNode(agent: AgentProcess): Promise<string> {
  const zone = (await agent.post("/api/v1/zone", { name: "bench" })).json.data.id as number;
  const [node] = (await agent.get("/api/v1/registry/nodes/new")).json.data as { uuid: string }[];
  const uuid = node?.uuid ?? "";
  const response = await agent.post("/api/v1/registry/node", {
    zone_id: zone,
    uuid,
    uri: "bench:3301",
    cfg: {},
  });
  if (response.status !== 200) throw new Error(response.text);
  return uuid;
}
