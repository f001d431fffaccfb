import { execFile } from "node:child_process";
import { promisify } from "node:util";

import { COMPILED, MUSTER, type AgentProcess } from "#test/support/agents.ts";

/** Types a script into a shell on an agent's host, and answers with what it prints. Rejects unless every command succeeds. */
export async function typedOn(host: AgentProcess, script: string, cwd = "/"): Promise<string> {
  const muster = `muster() { '${process.execPath}' '${MUSTER}' "$@"; }`;
  const env = { ...process.env, ...COMPILED, MUSTER_URL: `unix:${host.socketPath}` };
  const { stdout } = await promisify(execFile)("sh", ["-euc", `${muster}\n${script}`], { env, cwd });
  return stdout;
}
