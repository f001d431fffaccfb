import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";

/** Undoes a bootstrap attempt's local changes. Never rejects: the next attempt or start retries a failed rollback. */
export async function rollBack({ runtime, log }: Pick<BootstrapDeps, "runtime" | "log">): Promise<void> {
  try {
    await runtime.forget();
  } catch (error) {
    log.error({ err: error }, "failed to roll back the bootstrap attempt");
  }
}
