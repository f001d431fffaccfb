import type { HostTask } from "#agent/ports/jobs.ts";
import type { Logins } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { SetCommand } from "#shared/registry/reducers/replica-set-transaction.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";

export interface TransactionDeps {
  readonly registry: Registry;
  readonly logins: Pick<Logins, "open" | "submit" | "encrypt" | "status">;
}

/**
 * Commits a task's changes to a replica set atomically (one by one below rules level 4). The registry rejects them if
 * the job has changed, so they cannot take effect after a timeout or rollback.
 */
export async function commitSet(
  { registry, logins }: TransactionDeps,
  { job, signal }: HostTask,
  commands: SetCommand[],
): Promise<void> {
  const id = String(job);
  const isAtomic = registry.state.level >= SINCE.rollbackSteps;
  for (const command of isAtomic ? [{ type: "replicaset.transact", commands } as const] : commands) {
    signal.throwIfAborted();
    const expect = { topic: "jobs", id, version: versionOf(registry.state, "jobs", id) } as const;
    const { result } = await logins.submit(command, { by: "agent", signal, expect });
    if (!result.ok) throw AppError.of(result.refusal);
  }
}
