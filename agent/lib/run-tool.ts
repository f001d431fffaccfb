import { execFile, type ExecFileOptions, type PromiseWithChild } from "node:child_process";
import { promisify } from "node:util";

import { OUTPUT_BYTES_MAX, childEnvironment } from "./child-environment.ts";

const run = promisify(execFile);

interface Options extends Pick<ExecFileOptions, "cwd" | "killSignal" | "signal" | "timeout"> {
  /** Additional environment variables for the system tool. */
  readonly env?: Readonly<Record<string, string>>;
}

/** Runs a system tool to completion and returns its output. On failure, the error has `stdout` and `stderr`. */
export function runTool(
  [program, ...args]: readonly [string, ...string[]],
  { env, ...options }: Options = {},
): PromiseWithChild<{ stdout: string; stderr: string }> {
  return run(program, args, {
    ...options,
    encoding: "utf8" as const,
    env: childEnvironment("tool", env),
    maxBuffer: OUTPUT_BYTES_MAX.tool,
  });
}

export function toolErrorMessage(error: unknown): string {
  const { stderr = "", message } = error as { readonly stderr?: string; readonly message: string };
  return stderr.trim() || message;
}
