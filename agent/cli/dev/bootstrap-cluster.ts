import {
  call,
  CliError,
  type ApiResponse,
  type Credentials,
  type Target,
} from "#agent/cli/client/api-client.ts";

import { DevClusterError, type DevAgent } from "./agent-setup.ts";

/** Timeout for bootstrapping the whole development cluster, which takes a few seconds on an idle machine. */
const BOOTSTRAP_MS_MAX = 90_000;
const POLL_MS = 100;

interface BootstrapStatus {
  readonly state: string;
  readonly reason: string;
}

/** Bootstraps the cluster through the public API unless it already exists. Returns whether it is new. */
export async function bootstrapDevCluster(
  agents: readonly DevAgent[],
  credentials: Credentials,
  signal: AbortSignal,
): Promise<{ readonly isNew: boolean }> {
  const limit = AbortSignal.any([signal, AbortSignal.timeout(BOOTSTRAP_MS_MAX)]);
  const states = await Promise.all(agents.map((agent) => waitForState(agent, limit, isSettled)));
  const isNew = states.every((status) => status.state !== "completed");
  const members = agents.filter((_, index) => states[index]?.state === "completed");
  let nonMembers = agents.filter((_, index) => states[index]?.state !== "completed");

  if (members.length === 0) {
    const [first, ...others] = nonMembers as [DevAgent, ...DevAgent[]];
    await post(first, "create_cluster", {
      action: "create_cluster",
      cluster: { nodes: [], name: "dev.muster.local" },
      credentials,
    });
    await waitForState(first, limit, ({ state }) => state === "completed");
    members.push(first);
    nonMembers = others;
  }
  const nodes = members.map(({ address, apiPort }) => `${address}:${apiPort}`);
  // Join sequentially, so that a new cluster assigns member uids in name order.
  for (const agent of nonMembers) {
    await post(agent, "join_cluster", { action: "join_cluster", cluster: { nodes }, credentials });
    await waitForState(agent, limit, ({ state }) => state === "completed");
  }
  return { isNew };
}

/** Polls until the agent's bootstrap status satisfies `isExpected`. `signal` aborts if an agent process exits. */
async function waitForState(
  agent: DevAgent,
  signal: AbortSignal,
  isExpected: (status: BootstrapStatus) => boolean,
): Promise<BootstrapStatus> {
  let last = "the agent is not responding";
  while (!signal.aborted) {
    const status = await bootstrapStatus(agent);
    if (status !== null) {
      if (isExpected(status)) return status;
      if (status.state === "error")
        throw new DevClusterError(`${agent.name} could not join: ${status.reason}`);
      last = `the bootstrap state is still ${status.state}`;
    }
    await new Promise((go) => setTimeout(go, POLL_MS));
  }
  throw signal.reason instanceof DevClusterError
    ? signal.reason
    : new DevClusterError(`${agent.name}: ${last}; see ${agent.logFile}`);
}

/** Returns the agent's bootstrap status, or null if it does not respond yet. */
async function bootstrapStatus(agent: DevAgent): Promise<BootstrapStatus | null> {
  let response: ApiResponse;
  try {
    response = await call(targetOf(agent), "GET", "/v1/bootstrap");
  } catch (error) {
    if (error instanceof CliError) return null;
    throw error;
  }
  const body = response.json as {
    bootstrap_status?: { state?: unknown; error_details?: { message?: unknown } };
  } | null;
  const status = body?.bootstrap_status;
  if (typeof status?.state !== "string") return null;
  const message = status.error_details?.message;
  return { state: status.state, reason: typeof message === "string" ? message : "no reason given" };
}

async function post(agent: DevAgent, action: string, body: object): Promise<void> {
  const { status, text } = await call(targetOf(agent), "POST", `/v1/bootstrap/${action}`, body);
  if (status !== 200) throw new DevClusterError(`${agent.name} refused ${action}: ${text.slice(0, 500)}`);
}

/** Returns true if no bootstrap is in progress: the agent will accept one or is already a member. */
function isSettled({ state }: BootstrapStatus): boolean {
  return state === "idle" || state === "error" || state === "completed";
}

/** Returns the agent's socket, which needs no login. */
export function targetOf({ socket }: Pick<DevAgent, "socket">): Target {
  return { url: `unix:${socket}`, credentials: null, insecure: false };
}
