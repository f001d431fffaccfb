import { X509Certificate } from "node:crypto";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";

import { shellQuote } from "#shared/lib/human-readable-format.ts";

import type { Credentials } from "#agent/cli/api-client.ts";
import { listMembers, membersTable } from "#agent/cli/members-client.ts";
import { printLine } from "#agent/cli/terminal-output.ts";
import type { Member } from "#shared/contract/native-api.ts";

import { DevAgentProcesses, DevPidFile, type ExitDescription } from "./agent-processes.ts";
import { bootstrapDevCluster, targetOf } from "./bootstrap-cluster.ts";
import {
  requireFreePorts,
  DevClusterError,
  planDevAgents,
  loadCredentials,
  prepareDevAgent,
  type DevAgent,
} from "./agent-setup.ts";

export interface DevOptions {
  readonly dir: string;
  readonly agents: number;
  readonly basePort: number;
}

/** npm and the terminal both forward a Ctrl-C, so signals within this interval count as one. */
const DUPLICATE_SIGNAL_MS = 1000;
/** Maximum wait for agents to get their Raft roles before the member table is printed. */
const ROLES_MS_MAX = 20_000;
const POLL_MS = 100;
/** Certificate bundle with which curl can verify all agents. */
const CA_FILE = "ca.pem";

/**
 * Runs a local development cluster until Ctrl-C, with one process per agent, bootstrapped through the public API.
 * Returns the exit code. Throws `DevClusterError` for errors that the user can fix.
 */
export async function runDev(options: DevOptions): Promise<number> {
  const dir = resolve(options.dir);
  const agents = planDevAgents(options);
  const pidFile = new DevPidFile(dir);
  await mkdir(dir, { recursive: true, mode: 0o700 });
  await pidFile.takeOver(printLine);
  await requireFreePorts(agents);
  const credentials = await loadCredentials(dir);

  const children = new DevAgentProcesses();
  const ended = Promise.withResolvers<"stopped" | "all ended">();
  const forming = new AbortController();
  let phase: "forming" | "running" | "stopping" = "forming";
  onSignal(
    () => {
      phase = "stopping";
      forming.abort(new DevClusterError("stopped"));
      ended.resolve("stopped");
    },
    () => children.kill(),
  );
  const onEnd = (agent: DevAgent, ending: ExitDescription): void => {
    if (phase === "stopping") return;
    if (phase === "forming")
      forming.abort(new DevClusterError(`${agent.name} exited: ${ending}; see ${agent.logFile}`));
    else printLine(`\n${agent.name} has exited (${ending}). To start it again:\n  ${restartCommand(agent)}`);
    if (children.count === 0) ended.resolve("all ended");
  };

  try {
    printLine(`Starting ${agents.length} agents; their data and logs are in ${dir}`);
    for (const agent of agents) {
      await prepareDevAgent(agent);
      await children.start(agent, (ending) => onEnd(agent, ending));
    }
    await pidFile.save(agents.flatMap(({ name }) => children.pid(name) ?? []));
    const { isNew } = await bootstrapDevCluster(agents, credentials, forming.signal);
    const members = await waitForRoles(agents, credentials, forming.signal);
    await writeCaFile(agents, join(dir, CA_FILE), { isNew, signal: forming.signal });
    phase = "running";
    printLine(`${isNew ? "A new cluster" : "The same cluster as before"}:\n\n${membersTable(members)}\n`);
    printLine(instructions(agents, credentials, children, dir));
    if ((await ended.promise) === "stopped") return 0;
    printLine("All agents have exited.");
    return 1;
  } catch (error) {
    if (forming.signal.aborted && forming.signal.reason !== error) throw forming.signal.reason;
    throw error;
  } finally {
    printLine("\nStopping …");
    phase = "stopping";
    await children.stop();
    await pidFile.clear();
  }
}

function restartCommand(agent: DevAgent): string {
  return `npm run agent -- --config ${agent.configFile}`;
}

/** Returns the members once all have reported their facts and the expected number are voters, or on timeout. */
async function waitForRoles(
  agents: readonly DevAgent[],
  credentials: Credentials,
  signal: AbortSignal,
): Promise<readonly Member[]> {
  const [first] = agents as [DevAgent, ...DevAgent[]];
  const voters = agents.length >= 5 ? 5 : agents.length >= 3 ? 3 : 1;
  const deadline = Date.now() + ROLES_MS_MAX;
  for (;;) {
    signal.throwIfAborted();
    const members = await listMembers(targetOf(first, credentials));
    const hasLeader = members.some(({ role }) => role === "leader");
    const voting = members.filter(({ role }) => role === "leader" || role === "voter").length;
    const known = members.filter(({ cores, liveness }) => cores !== null && liveness === "alive").length;
    if ((hasLeader && voting >= voters && known >= agents.length) || Date.now() > deadline) return members;
    await new Promise((go) => setTimeout(go, POLL_MS));
  }
}

/**
 * Writes the agents' certificate chains, which include the CA's, to one file. For a new cluster, first waits for the CA
 * to issue them.
 */
async function writeCaFile(
  agents: readonly DevAgent[],
  path: string,
  { isNew, signal }: { readonly isNew: boolean; readonly signal: AbortSignal },
): Promise<void> {
  const deadline = Date.now() + (isNew ? ROLES_MS_MAX : 0);
  for (;;) {
    signal.throwIfAborted();
    const chains = await Promise.all(
      agents.map((agent) => readFile(join(agent.dir, "data", "api-certificate.pem"), "utf8")),
    );
    const areIssued = chains
      .map((chain) => new X509Certificate(chain))
      .every(({ issuer, subject }) => issuer !== subject);
    if (areIssued || Date.now() >= deadline) return writeFile(path, chains.join(""));
    await new Promise((go) => setTimeout(go, POLL_MS));
  }
}

function instructions(
  agents: readonly DevAgent[],
  { username, password }: Credentials,
  children: DevAgentProcesses,
  dir: string,
): string {
  const login = `--cacert ${shellQuote(join(dir, CA_FILE))} -u '${username}:${password}'`;
  const url = (index: number): string => (agents[index % agents.length] as DevAgent).url;
  const killed = agents[agents.length - 1] as DevAgent;
  return [
    `User ${username}, password ${password} (kept in ${dir}/credentials.json)`,
    "",
    "Create a zone through one agent, read it from another, list the members:",
    "",
    `  curl -s ${login} -X POST -d '{"name":"zone 1"}' ${url(0)}/api/v1/zone`,
    `  curl -s ${login} ${url(1)}/api/v1/zone`,
    `  curl -s ${login} ${url(2)}/muster/v1/members`,
    "",
    `To test a host failure, kill ${killed.name} with \`kill -9 ${String(children.pid(killed.name))}\` and send writes to the other agents.`,
    "Ctrl-C stops all agents. Start again with the same directory to resume this cluster.",
  ].join("\n");
}

/** Calls `first` on the first termination signal and `second` on later ones, ignoring duplicates from one key press. */
function onSignal(first: () => void, second: () => void): void {
  let firstAt: number | null = null;
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
    process.on(signal, () => {
      const now = performance.now();
      if (firstAt === null) {
        firstAt = now;
        first();
      } else if (now - firstAt > DUPLICATE_SIGNAL_MS) {
        second();
      }
    });
  }
}
