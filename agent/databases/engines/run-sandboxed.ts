import { runInSandbox, type SandboxOptions } from "#agent/host/supervision/sandbox.ts";
import { explainRdbFailure } from "#shared/databases/engines/redis/rdb-failures.ts";

/** Runs an engine's program on a database's files, in a sandbox. Resolves with its output; rejects with the cause, or its last lines. */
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
  const cause = explainRdbFailure(output) ?? (reason || "the engine failed without a message");
  throw new Error(`the dump cannot be opened: ${cause}`);
}
