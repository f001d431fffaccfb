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

/** Types a script into a shell on an agent's host, and answers with what it prints. Rejects unless every command succeeds. */
export async function typedOn(host: AgentProcess, script: string, cwd = "/"): Promise<string> {
  const env = variablesOn(host);
  const { stdout } = await promisify(execFile)("sh", ["-euc", withMuster(script)], { env, cwd });
  return stdout;
}

/** The same at a terminal, for as long as the test wants. */
export function terminalOn(host: AgentProcess, script: string, cwd = "/"): Terminal {
  return new Terminal(withMuster(script), { env: variablesOn(host), cwd });
}

/** Types one command that asks for a password, and then that. Answers with what it prints afterwards. */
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
  // curl asks before it turns the echo off.
  return terminal.said.replace(question, "").replace(password, "").trim();
}
