import { runInSandbox, type SandboxOptions } from "#agent/host/supervision/sandbox.ts";

/** Runs an engine's program on a database's files, in a sandbox. Resolves with its output; rejects with its last lines. */
export async function runEngine(command: readonly string[], options: SandboxOptions): Promise<string> {
  const { succeeded, output } = await runInSandbox(command, options);
  if (succeeded) return output.trim();
  // redis-check-rdb ends with statistics, after its error.
  const reason = output
    .trim()
    .split(/\n+/)
    .filter((line) => !/^\[(?:additional )?info\]/.test(line))
    .slice(-3)
    .join("; ")
    .slice(-300);
  throw new Error(`the backup cannot be opened: ${reason || "the engine failed without a message"}`);
}
