import { execFileSync } from "node:child_process";
import { mkdir } from "node:fs/promises";

import { killProcessesUnder, type AgentProcess } from "./agent-processes.ts";

/** Puts the directory of an agent that has yet to start on a file system of its own. Needs root. */
export async function mountAgentDisk(
  stack: AsyncDisposableStack,
  agent: AgentProcess,
  mib: number,
): Promise<void> {
  await mkdir(agent.dir);
  execFileSync("mount", ["-t", "tmpfs", "-o", `size=${mib}m,mode=700`, "tmpfs", agent.dir]);
  stack.defer(async () => {
    await agent.stop("SIGKILL");
    await killProcessesUnder(agent.dir);
    execFileSync("umount", ["--lazy", agent.dir]);
  });
}
