import { formCluster, type AgentProcess, type TestFleet } from "#test/support/fleet/agent-processes.ts";
import { read } from "#test/tidy/repository-files.ts";
import { INSPECTABLE } from "#test/bench/inspector.ts";

/**
 * Returns the environment set by systemd/muster.service, which affects startup time and memory use.
 *
 * @param compiled Directory of Node's compile cache.
 */
export function systemdUnitEnv(compiled: string): Record<string, string> {
  const env = environmentOf(read("systemd/muster.service"));
  return { ...env, NODE_OPTIONS: `${env["NODE_OPTIONS"]} ${INSPECTABLE}`, NODE_COMPILE_CACHE: compiled };
}

/** Parses a systemd unit's `Environment=` lines. Assumes that no value contains a space. */
function environmentOf(unit: string): Record<string, string> {
  const variables = [...unit.matchAll(/^Environment=(.*)$/gm)].flatMap(([, line = ""]) => line.split(" "));
  return Object.fromEntries(
    variables.map((variable) => {
      const at = variable.indexOf("=");
      return [variable.slice(0, at), variable.slice(at + 1)];
    }),
  );
}

/** Number of agents started in parallel. More would only compete for CPU cores. */
const START_CONCURRENCY = 4;

/** Starts `size` agents in small batches, without forming a cluster. */
export async function startAgents(fleet: TestFleet, size: number): Promise<AgentProcess[]> {
  const agents: AgentProcess[] = [];
  for (let n = 0; n < size; n += 1) agents.push(await fleet.add());
  for (let n = 0; n < size; n += START_CONCURRENCY) {
    await Promise.all(agents.slice(n, n + START_CONCURRENCY).map((agent) => agent.start()));
  }
  return agents;
}

/** Starts `size` agents and joins them into one cluster. */
export async function formLargeCluster(fleet: TestFleet, size: number): Promise<AgentProcess[]> {
  const agents = await startAgents(fleet, size);
  const first = agents.slice(0, 5);
  await formCluster(first);
  for (let n = first.length; n < size; n += START_CONCURRENCY) {
    const some = agents.slice(n, n + START_CONCURRENCY);
    await Promise.all(some.map((agent) => agent.join(first)));
    await Promise.all(some.map((agent) => agent.untilState("completed")));
  }
  return agents;
}
