const nothing = async (): Promise<void> => undefined;

/** No-op storage dependencies for the reconciler of a diskless instance. */
export const WITHOUT_DISKS = {
  storage: {
    make: async () => ({ home: "/", disks: [] }),
    change: async () => ({ home: "/", disks: [] }),
    retire: nothing,
    removeRetired: nothing,
    remove: nothing,
    folderOf: () => "/",
  },
  transfers: { fetch: nothing },
  primary: {
    guard: nothing,
    follow: (): void => undefined,
    untilCaughtUp: nothing,
    letGo: nothing,
    [Symbol.asyncDispose]: nothing,
  },
};
