import { spawn, type ChildProcessWithoutNullStreams } from "node:child_process";
import { once } from "node:events";
import { stripVTControlCharacters } from "node:util";

import { vi } from "vitest";

/** Generous timeout, to allow for a loaded machine. */
const SOON = { timeout: 60_000, interval: 20 };
/** Returns to the start of the line and erases it. */
const ERASE_LINE = "\r\u001B[K";

/** Runs a script in a pseudo-terminal, for commands that prompt or run until interrupted. */
export class Terminal implements AsyncDisposable {
  /** Resolves with the script's exit code. */
  readonly ended: Promise<number | null>;
  readonly #child: ChildProcessWithoutNullStreams;
  #output = "";

  constructor(script: string, { env, cwd }: { readonly env: NodeJS.ProcessEnv; readonly cwd: string }) {
    this.#child = spawn("script", ["--quiet", "--return", "--command", `set -eu\n${script}`, "/dev/null"], {
      env: { ...env, SHELL: "/bin/sh" },
      cwd,
    });
    for (const stream of [this.#child.stdout, this.#child.stderr])
      stream.setEncoding("utf8").on("data", (text: string) => (this.#output += text));
    this.ended = once(this.#child, "close").then(([code]) => code as number | null);
  }

  /** What the terminal has shown so far, without control characters and without erased text, such as a progress line. */
  get output(): string {
    const lines = this.#output.split("\n").map((line) => line.split(ERASE_LINE).at(-1));
    return stripVTControlCharacters(lines.join("\n")).replaceAll("\r", "");
  }

  async waitForOutput(pattern: RegExp): Promise<void> {
    await vi.waitFor(() => {
      if (!pattern.test(this.output))
        throw new Error(`the terminal does not show ${pattern}, but: ${this.output}`);
    }, SOON);
  }

  type(keys: string): void {
    this.#child.stdin.write(keys);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.ended;
  }
}
