import type { StoredBackup } from "#shared/model/stored-backups.ts";
import type { BackupStore } from "./store-interface.ts";

/** Wraps a store so that every change is rejected with `reason`. It names each method, so a new one must be decided here. */
export function readOnlyStore<M extends StoredBackup>(store: BackupStore<M>, reason: string): BackupStore<M> {
  const refuse = (): Promise<never> => Promise.reject(new Error(reason));
  return {
    location: store.location,
    list: (...args) => store.list(...args),
    listIds: (...args) => store.listIds(...args),
    readChunk: (...args) => store.readChunk(...args),
    save: refuse,
    remove: refuse,
    sweep: refuse,
    missingBytesFor: refuse,
  };
}
