import { rm } from "node:fs/promises";

import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { AUTH, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

/** A member as returned by `GET /muster/v1/members`. */
export interface MemberView {
  readonly name: string;
  readonly peer: string;
  readonly uuid: string;
  readonly uid: number;
  readonly rack_id: string | null;
  readonly role: string;
  readonly liveness: string;
  readonly failed_since_ms: number | null;
}

export async function membersOf(agent: AgentProcess): Promise<MemberView[]> {
  return ((await agent.get("/muster/v1/members")).json?.members ?? []) as MemberView[];
}

/** Returns an agent's bootstrap state and the names of the steps started so far, in order. */
export async function stepsOf(agent: AgentProcess): Promise<{ state: string; steps: string[] }> {
  const { bootstrap_status: status } = (await agent.get("/v1/bootstrap")).json ?? {};
  const steps = (status?.steps ?? []) as { name: string }[];
  return { state: String(status?.state), steps: steps.map(({ name }) => name) };
}

/** Waits until the agent reports `size` live members, a leader, and the expected number of voters. */
export async function untilClusterHealthy(agent: AgentProcess, size: number): Promise<void> {
  const voters = size >= 5 ? 5 : size >= 3 ? 3 : 1;
  await agent.until(`sees a whole cluster of ${size}`, async () => {
    const members = await membersOf(agent);
    const voting = members.filter(({ role }) => role === "leader" || role === "voter");
    return (
      members.length === size &&
      members.every(({ liveness, failed_since_ms }) => liveness === "alive" && failed_since_ms === null) &&
      voting.length === voters &&
      voting.some(({ role }) => role === "leader")
    );
  });
}

/** Waits until all members report a healthy cluster at the newest level and serve linearizable reads. */
export async function untilSettled(members: readonly AgentProcess[]): Promise<void> {
  for (const agent of members) {
    await agent.until("is up to date", async () => {
      if ((await agent.get("/api/v1/zone?consistency=linearizable")).status !== 200) return false;
      return (await agent.get("/muster/v1/status")).json?.cluster?.level === SUPPORTED_LEVEL;
    });
    await untilClusterHealthy(agent, members.length);
  }
}

const CREDENTIALS = { username: "admin@example.com", password: "correct horse battery" };

/** Posts a bootstrap request with the administrator's credentials. Throws unless it is accepted. */
export async function postBootstrap(
  agent: AgentProcess,
  action: "create_cluster" | "join_cluster" | "recover_cluster",
  body: object,
): Promise<void> {
  const path = `/v1/bootstrap/${action}`;
  const { status, text } = await agent.post(path, { action, credentials: CREDENTIALS, ...body });
  if (status !== 200) throw new Error(`${agent.name} ${path}: ${status} ${text}`);
}

/** Posts a bootstrap request, waits for it to complete or fail, and returns the final status. */
export async function runBootstrap(
  agent: AgentProcess,
  action: Parameters<typeof postBootstrap>[1],
  body: object,
): Promise<BootstrapStatus> {
  await postBootstrap(agent, action, body);
  const isFinished = (state: string): boolean => state === "completed" || state === "error";
  await agent.until(`${action} is over`, async () => isFinished(await agent.bootstrapState()));
  return statusOf(agent);
}

/** `bootstrap_status` of GET /v1/bootstrap. */
export interface BootstrapStatus {
  readonly state: string;
  readonly reason?: string;
  readonly error_code?: string;
  readonly error_details?: { readonly message: string; readonly [key: string]: unknown };
}

async function statusOf(agent: AgentProcess): Promise<BootstrapStatus> {
  return (await agent.get("/v1/bootstrap")).json.bootstrap_status as BootstrapStatus;
}

/** Returns the agents' API addresses in the format of a bootstrap request's `cluster.nodes`. */
export function nodesOf(...agents: readonly AgentProcess[]): { readonly nodes: string[] } {
  return { nodes: agents.map(({ address, apiPort }) => `${address}:${apiPort}`) };
}

export async function configure(agent: AgentProcess, settings: object): Promise<void> {
  const { status, text } = await agent.call("/muster/v1/cluster", {
    method: "PATCH",
    auth: AUTH,
    body: { settings },
  });
  if (status !== 200) throw new Error(`${agent.name}: ${status} ${text}`);
}

/** Simulates the loss of a host: kills the agent and deletes its data directory. */
export async function destroyHost(agent: AgentProcess): Promise<void> {
  await agent.stop("SIGKILL");
  await rm(agent.dir, { recursive: true, force: true });
}

/** Waits until the agent has left its cluster and is idle with a new peer id. Returns the reported reason. */
export async function untilRemoved(agent: AgentProcess, formerPeer: string): Promise<string> {
  let reason = "";
  await agent.until("is idle under another peer id", async () => {
    const { status, json } = await agent.call("/muster/v1/mesh");
    if (status !== 200 || json.peer_id === formerPeer) return false;
    const now = await statusOf(agent);
    reason = now.reason ?? "";
    return now.state === "idle";
  });
  return reason;
}
