const nothing = async (): Promise<void> => undefined;

/** What the keeper of an instance without disks is given for them. */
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
