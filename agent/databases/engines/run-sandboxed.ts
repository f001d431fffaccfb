import { runInSandbox, type SandboxOptions } from "#agent/host/supervision/sandbox.ts";

/** Runs an engine's program on a database's files, in a sandbox. Resolves with its output; rejects with its last lines. */
export async function runEngine(command: readonly string[], options: SandboxOptions): Promise<string> {
  const { succeeded, output } = await runInSandbox(command, options);
  if (succeeded) return output.trim();
  const reason = output.trim().split(/\n+/).slice(-3).join("; ").slice(-300);
  throw new Error(`the backup cannot be opened: ${reason || "the engine failed without a message"}`);
}
