import type { Registry } from "#agent/ports/registry.ts";
import type { Topic } from "#shared/registry/tables.ts";

/** Resolves once `condition` holds in the local registry. On abort, rejects with the signal's reason. */
export async function untilSo(
  registry: Pick<Registry, "watch">,
  { topics, signal }: { readonly topics: readonly Topic[]; readonly signal: AbortSignal },
  isSo: () => boolean,
): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const look = (): void => {
    if (isSo()) resolve();
  };
  const stop = (): void => reject(signal.reason);
  using _ = registry.watch(topics, look);
  signal.addEventListener("abort", stop, { once: true });
  if (signal.aborted) stop();
  look();
  try {
    await promise;
  } finally {
    signal.removeEventListener("abort", stop);
  }
}
