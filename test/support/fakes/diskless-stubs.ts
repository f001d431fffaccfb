const noop = async (): Promise<void> => undefined;

/** No-op storage dependencies for the reconciler of a diskless instance. */
export const DISKLESS_STUBS = {
  storage: {
    ensure: async () => ({ home: "/", disks: [] }),
    ensureWhileRunning: async () => ({ home: "/", disks: [] }),
    retire: noop,
    retireIfSuperseded: noop,
    removeRetired: noop,
    remove: noop,
    directoryOf: () => "/",
  },
  transfers: { fetch: noop },
  primary: {
    detachIfNeeded: noop,
    resyncIfBehind: (): void => undefined,
    untilCaughtUp: noop,
    release: noop,
    [Symbol.asyncDispose]: noop,
  },
};
