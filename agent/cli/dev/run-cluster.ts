import { X509Certificate } from "node:crypto";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";

import { listMembers } from "#agent/cli/client/members-client.ts";
import { printLine } from "#agent/cli/output/terminal-output.ts";

import { DevAgentProcesses, DevPidFile, type ExitDescription } from "./agent-processes.ts";
import { bootstrapDevCluster, targetOf } from "./bootstrap-cluster.ts";
import {
  CA_FILE,
  makeSocketDir,
  requireNoForeignFiles,
  requireFreePorts,
  DevClusterError,
  planDevAgents,
  loadCredentials,
  prepareDevAgent,
  type DevAgent,
} from "./agent-setup.ts";
import { instructions, restartCommand, shortPath, writeInstructionFiles } from "./instructions.ts";

export interface DevOptions {
  readonly dir: string;
  readonly agents: number;
  readonly basePort: number;
}

/** npm and the terminal both forward a Ctrl-C, so signals within this interval count as one. */
const DUPLICATE_SIGNAL_MS = 1000;
/** Maximum wait for the members, and for their certificates. */
const READY_MS_MAX = 20_000;
const POLL_MS = 100;

/**
 * Runs a local development cluster until Ctrl-C, with one process per agent, bootstrapped through the public API.
 * Returns the exit code. Throws `DevClusterError` for errors that the user can fix.
 */
export async function runDev(options: DevOptions): Promise<number> {
  const dir = resolve(options.dir);
  const planned = planDevAgents(options);
  requireNoForeignFiles(dir, planned);
  const pidFile = new DevPidFile(dir);
  await mkdir(dir, { recursive: true, mode: 0o700 });
  await pidFile.takeOver(printLine);
  await requireFreePorts(planned);
  const credentials = await loadCredentials(dir);
  await writeInstructionFiles(dir, credentials);
  await using socketDir = await makeSocketDir(planned);
  const agents = planDevAgents(options, socketDir?.path);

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
    printLine(`Starting ${agents.length} agents; their data and logs are in ${shortPath(dir)}`);
    for (const agent of agents) {
      await prepareDevAgent(agent);
      await children.start(agent, (ending) => onEnd(agent, ending));
    }
    await pidFile.save(
      agents.flatMap(({ name }) => children.pid(name) ?? []),
      agents.map(({ socket }) => socket),
    );
    const { isNew } = await bootstrapDevCluster(agents, credentials, forming.signal);
    const isWhole = await waitForMembers(agents, forming.signal);
    await writeCaFile(agents, join(dir, CA_FILE), { isNew, signal: forming.signal });
    phase = "running";
    const state = isWhole ? "is ready" : "has started, but not all hosts are ready; see its status";
    printLine(`${isNew ? "A new cluster" : "The same cluster as before"} ${state}.\n`);
    printLine(instructions(dir, agents, credentials, children.pid(agents.at(-1)?.name ?? "")));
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

/** Waits for a leader and for the facts of all members. Returns false on timeout. */
async function waitForMembers(agents: readonly DevAgent[], signal: AbortSignal): Promise<boolean> {
  const [first] = agents as [DevAgent, ...DevAgent[]];
  const deadline = Date.now() + READY_MS_MAX;
  for (;;) {
    signal.throwIfAborted();
    const members = await listMembers(targetOf(first));
    const hasLeader = members.some(({ role }) => role === "leader");
    const known = members.filter(({ cores, liveness }) => cores !== null && liveness === "alive").length;
    if (hasLeader && known >= agents.length) return true;
    if (Date.now() > deadline) return false;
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
  const deadline = Date.now() + (isNew ? READY_MS_MAX : 0);
  for (;;) {
    signal.throwIfAborted();
    const chains = await Promise.all(
      agents.map((agent) => readFile(join(agent.dataDir, "api-certificate.pem"), "utf8")),
    );
    const areIssued = chains
      .map((chain) => new X509Certificate(chain))
      .every(({ issuer, subject }) => issuer !== subject);
    if (areIssued || Date.now() >= deadline) return writeFile(path, chains.join(""));
    await new Promise((go) => setTimeout(go, POLL_MS));
  }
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
