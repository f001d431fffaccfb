import { formCluster, type AgentProcess, type TestFleet } from "#test/support/agents.ts";
import { read } from "#test/tidy/files.ts";

/** What systemd/muster.service sets: it changes how fast an agent starts, and how much memory it keeps. `compiled`: the folder for compiled code. */
export function asTheUnit(compiled: string): Record<string, string> {
  return { ...environmentOf(read("systemd/muster.service")), NODE_COMPILE_CACHE: compiled };
}

/** The variables of a unit's `Environment=` lines; none of ours has a space in it. */
function environmentOf(unit: string): Record<string, string> {
  const variables = [...unit.matchAll(/^Environment=(.*)$/gm)].flatMap(([, line = ""]) => line.split(" "));
  return Object.fromEntries(
    variables.map((variable) => {
      const at = variable.indexOf("=");
      return [variable.slice(0, at), variable.slice(at + 1)];
    }),
  );
}

/** Agents that start at once: more would only wait for the machine's cores. */
const AT_ONCE = 4;

/** Many agents on a small machine, in no cluster yet. */
export async function startedIn(fleet: TestFleet, size: number): Promise<AgentProcess[]> {
  const agents: AgentProcess[] = [];
  for (let n = 0; n < size; n += 1) agents.push(await fleet.add());
  for (let n = 0; n < size; n += AT_ONCE) {
    await Promise.all(agents.slice(n, n + AT_ONCE).map((agent) => agent.start()));
  }
  return agents;
}

/** The same in one cluster. */
export async function largeCluster(fleet: TestFleet, size: number): Promise<AgentProcess[]> {
  const agents = await startedIn(fleet, size);
  const first = agents.slice(0, 5);
  await formCluster(first);
  for (let n = first.length; n < size; n += AT_ONCE) {
    const some = agents.slice(n, n + AT_ONCE);
    await Promise.all(some.map((agent) => agent.join(first)));
    await Promise.all(some.map((agent) => agent.untilState("completed")));
  }
  return agents;
}
