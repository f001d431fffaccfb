import type { Registry } from "#agent/ports/registry.ts";
import type { Topic } from "#shared/registry/tables.ts";

/** Resolves once `condition` holds in the local registry. On abort, rejects with the signal's reason. */
export async function waitForRegistry(
  registry: Pick<Registry, "watch">,
  { topics, signal }: { readonly topics: readonly Topic[]; readonly signal: AbortSignal },
  condition: () => boolean,
): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const check = (): void => {
    if (condition()) resolve();
  };
  const stop = (): void => reject(signal.reason);
  using _ = registry.watch(topics, check);
  signal.addEventListener("abort", stop, { once: true });
  if (signal.aborted) stop();
  check();
  try {
    await promise;
  } finally {
    signal.removeEventListener("abort", stop);
  }
}
