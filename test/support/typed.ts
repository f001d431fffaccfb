import { execFile } from "node:child_process";
import { promisify } from "node:util";

import { expect } from "vitest";

import { COMPILED, MUSTER, type AgentProcess } from "#test/support/agents.ts";
import { Terminal } from "#test/support/terminal.ts";

const withMuster = (script: string): string =>
  `muster() { '${process.execPath}' '${MUSTER}' "$@"; }\n${script}`;

const variablesOn = ({ socketPath }: AgentProcess): NodeJS.ProcessEnv => ({
  ...process.env,
  ...COMPILED,
  MUSTER_URL: `unix:${socketPath}`,
  no_proxy: "*",
});

/** Runs a shell script as if on the agent's host and returns its stdout. Rejects if any command fails. */
export async function typedOn(host: AgentProcess, script: string, cwd = "/"): Promise<string> {
  const env = variablesOn(host);
  const { stdout } = await promisify(execFile)("sh", ["-euc", withMuster(script)], { env, cwd });
  return stdout;
}

/** Starts a script in a pseudo-terminal as if on the agent's host. */
export function terminalOn(host: AgentProcess, script: string, cwd = "/"): Terminal {
  return new Terminal(withMuster(script), { env: variablesOn(host), cwd });
}

/** Runs a command, enters the password at its prompt and returns the remaining output. */
export async function typedWithPassword(
  host: AgentProcess,
  command: string,
  { password, cwd }: { readonly password: string; readonly cwd: string },
): Promise<string> {
  const question = /(?:Enter host )?password (?:of|for) [^:]+: ?/;
  await using terminal = terminalOn(host, command, cwd);
  await terminal.shows(question);
  terminal.type(`${password}\n`);
  expect(await terminal.ended, terminal.said).toBe(0);
  // curl prompts before it disables echo, so the password may appear in the output.
  return terminal.said.replace(question, "").replace(password, "").trim();
}
