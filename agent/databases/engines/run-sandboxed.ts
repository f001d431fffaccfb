import { runInSandbox, type SandboxOptions } from "#agent/host/supervision/sandbox.ts";

/**
 * Runs an engine's program on a database's files, in a sandbox. Resolves with its output.
 *
 * @param explain Finds the cause of a failure in the output.
 */
export async function runEngine(
  command: readonly string[],
  options: SandboxOptions,
  explain = lastLinesOf,
): Promise<string> {
  const { succeeded, output } = await runInSandbox(command, options);
  if (succeeded) return output.trim();
  throw new Error(`the dump cannot be opened: ${explain(output) || "the engine failed without a message"}`);
}

export function lastLinesOf(output: string): string {
  return output.trim().split(/\n+/).slice(-3).join("; ").slice(-300);
}
