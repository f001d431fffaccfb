import { spawn } from "node:child_process";
import { once } from "node:events";
import { text } from "node:stream/consumers";

import { expect } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { COMPILE_CACHE_ENV, MUSTER, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

/** Runs the `muster` CLI as a child process against an agent's Unix socket. */
export class MusterCommand {
  readonly #agent: AgentProcess;
  readonly #program: string;

  constructor(agent: AgentProcess, program = MUSTER) {
    this.#agent = agent;
    this.#program = program;
  }

  async run(...argv: readonly string[]) {
    const at = ["--url", `unix:${this.#agent.socketPath}`];
    const child = spawn(process.execPath, [this.#program, ...argv, ...at], {
      stdio: ["ignore", "pipe", "pipe"],
      env: { ...process.env, ...COMPILE_CACHE_ENV },
    });
    const [out, err, [code]] = await Promise.all([
      text(child.stdout),
      text(child.stderr),
      once(child, "close"),
    ]);
    return { code: code as number, out, err };
  }

  /** Runs a command with `--json`, asserts success and returns the parsed output. */
  async runJson(...argv: readonly string[]): Promise<unknown> {
    const { code, out, err } = await this.run(...argv, "--json");
    expect({ argv, code, err }).toEqual({ argv, code: 0, err: "" });
    return JSON.parse(out);
  }

  /** Runs a `muster databases` subcommand that prints a database's connection details. */
  async databases(...argv: readonly string[]): Promise<DatabaseAccess> {
    return (await this.runJson("databases", ...argv)) as DatabaseAccess;
  }
}
