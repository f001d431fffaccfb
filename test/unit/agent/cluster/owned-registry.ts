import { LocalRegistry } from "#test/support/local-registry.ts";

/** Returns a `LocalRegistry` with no-op lifecycle methods. */
export function ownedRegistry() {
  const nothing = (): Promise<void> => Promise.resolve();
  const entered = { found: nothing, follow: nothing, resume: nothing, stop: nothing, forget: nothing };
  const recover = (_cluster: unknown, _state: unknown, onDurable: () => void): Promise<void> => {
    onDurable();
    return Promise.resolve();
  };
  const onVoters = (): Disposable => ({ [Symbol.dispose]: () => undefined });
  return Object.assign(new LocalRegistry(), {
    ...entered,
    recover,
    onVoters,
    copy: () => Promise.resolve(null),
  });
}
