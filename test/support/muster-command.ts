import { spawn } from "node:child_process";
import { once } from "node:events";
import { text } from "node:stream/consumers";

import { expect } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { COMPILED, MUSTER, type AgentProcess } from "#test/support/agents.ts";

/** The `muster` command, as on an agent's host. */
export class MusterCommand {
  readonly #agent: AgentProcess;

  constructor(agent: AgentProcess) {
    this.#agent = agent;
  }

  async run(...argv: readonly string[]) {
    const at = ["--url", `unix:${this.#agent.socketPath}`];
    const child = spawn(process.execPath, [MUSTER, ...argv, ...at], {
      stdio: ["ignore", "pipe", "pipe"],
      env: { ...process.env, ...COMPILED },
    });
    const [out, err, [code]] = await Promise.all([
      text(child.stdout),
      text(child.stderr),
      once(child, "close"),
    ]);
    return { code: code as number, out, err };
  }

  /** Succeeds, and answers with what it says in JSON. */
  async must(...argv: readonly string[]): Promise<unknown> {
    const { code, out, err } = await this.run(...argv, "--json");
    expect({ argv, code, err }).toEqual({ argv, code: 0, err: "" });
    return JSON.parse(out);
  }

  /** `muster databases …`, where that tells of a database. */
  async databases(...argv: readonly string[]): Promise<DatabaseAccess> {
    return (await this.must("databases", ...argv)) as DatabaseAccess;
  }
}
