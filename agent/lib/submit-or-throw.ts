import type { Registry, SubmitOptions } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Command } from "#shared/registry/command-catalog.ts";

/** Submits a command, by default as the agent, and returns its log index. Rejects if the registry refuses it. */
export async function submitOrThrow(
  registry: Pick<Registry, "submit">,
  command: Command,
  options: Partial<SubmitOptions>,
): Promise<number> {
  const { index, result } = await registry.submit(command, { by: "agent", ...options });
  if (!result.ok) throw AppError.of(result.refusal);
  return index;
}
