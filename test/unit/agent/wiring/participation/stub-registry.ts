import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";

/** Returns a `LocalRegistry` with no-op lifecycle methods. */
export function stubRegistry() {
  const noop = (): Promise<void> => Promise.resolve();
  const lifecycle = { create: noop, follow: noop, resume: noop, stop: noop, forget: noop };
  const recover = (_cluster: unknown, _state: unknown, onDurable: () => void): Promise<void> => {
    onDurable();
    return Promise.resolve();
  };
  const onVoters = (): Disposable => ({ [Symbol.dispose]: () => undefined });
  return Object.assign(new LocalRegistry(), {
    ...lifecycle,
    recover,
    onVoters,
    copy: () => Promise.resolve(null),
  });
}
