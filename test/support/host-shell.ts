import { execFile } from "node:child_process";
import { promisify } from "node:util";

import { expect } from "vitest";

import { COMPILE_CACHE_ENV, MUSTER, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { Terminal } from "#test/support/clients/pseudo-terminal.ts";

const withMuster = (script: string): string =>
  `muster() { '${process.execPath}' '${MUSTER}' "$@"; }\n${script}`;

const envFor = ({ socketPath }: AgentProcess): NodeJS.ProcessEnv => ({
  ...process.env,
  ...COMPILE_CACHE_ENV,
  MUSTER_URL: `unix:${socketPath}`,
  no_proxy: "*",
});

/** Runs a shell script as if on the agent's host and returns its stdout. Rejects if any command fails. */
export async function runShellOn(host: AgentProcess, script: string, cwd = "/"): Promise<string> {
  const env = envFor(host);
  const { stdout } = await promisify(execFile)("sh", ["-euc", withMuster(script)], { env, cwd });
  return stdout;
}

/** Starts a script in a pseudo-terminal as if on the agent's host. */
export function terminalOn(host: AgentProcess, script: string, cwd = "/"): Terminal {
  return new Terminal(withMuster(script), { env: envFor(host), cwd });
}

/** Types a command into an interactive shell as if on the agent's host. The shell then exits with its code. */
export function typeOn(host: AgentProcess, command: string): Terminal {
  const terminal = terminalOn(host, "sh -i");
  terminal.type(`${withMuster(command)}; exit\n`);
  return terminal;
}

/** Runs a command, enters the password at its prompt and returns the remaining output. */
export async function runWithPassword(
  host: AgentProcess,
  command: string,
  { password, cwd }: { readonly password: string; readonly cwd: string },
): Promise<string> {
  const passwordPrompt = /(?:Enter host )?password (?:of|for) [^:]+: ?/;
  await using terminal = terminalOn(host, command, cwd);
  await terminal.waitForOutput(passwordPrompt);
  terminal.type(`${password}\n`);
  expect(await terminal.ended, terminal.output).toBe(0);
  // curl prompts before it disables echo, so the password may appear in the output.
  return terminal.output.replace(passwordPrompt, "").replace(password, "").trim();
}
