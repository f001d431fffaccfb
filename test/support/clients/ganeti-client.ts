import { spawn, type ChildProcessByStdio } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";

import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

const SCRIPT = new URL("ganeti-client.py", import.meta.url).pathname;

interface Reply {
  readonly result?: unknown;
  readonly error?: string;
  readonly code?: number;
}

interface EndedJob {
  readonly status: string;
  readonly opresult: readonly unknown[];
}

/** Ganeti's own Python client (Debian: python3-ganeti-rapi), connected to one agent. */
export class GanetiClient implements AsyncDisposable {
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #lines: AsyncIterator<string>;

  constructor(
    { address, apiPort }: AgentProcess,
    login: { readonly user: string; readonly password: string },
  ) {
    const args = [SCRIPT, address, String(apiPort), login.user, login.password];
    // Use the system Python, which can import modules from Debian packages.
    this.#child = spawn("/usr/bin/python3", args, { stdio: ["pipe", "pipe", "inherit"] });
    this.#lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();
  }

  /** Calls a method of the Python client. Returns its result or rejects with its exception. */
  async call(method: string, args: readonly unknown[] = [], kwargs: object = {}): Promise<unknown> {
    this.#child.stdin.write(`${JSON.stringify([method, args, kwargs])}\n`);
    const { value, done } = await this.#lines.next();
    if (done === true) throw new Error(`the client ended in ${method}`);
    const reply = JSON.parse(value) as Reply;
    if (reply.error !== undefined) throw new Error(`${method}: ${reply.error}`);
    return reply.result;
  }

  /** Calls a method that submits a job, and returns the job once it has finished. */
  async job(method: string, args: readonly unknown[] = [], kwargs: object = {}): Promise<EndedJob> {
    const id = await this.call(method, args, kwargs);
    await this.call("WaitForJobCompletion", [id, 0.05]);
    return (await this.call("GetJobStatus", [id])) as EndedJob;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#child.exitCode !== null) return;
    const ended = once(this.#child, "exit");
    this.#child.stdin.end();
    await ended;
  }
}
