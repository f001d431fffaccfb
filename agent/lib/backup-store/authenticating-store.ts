import { setImmediate } from "node:timers/promises";

import type { Clock } from "#agent/ports/clock.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { manifestVerifier } from "./authentication.ts";
import type { BackupStore } from "./store-interface.ts";

/** Verifying this many manifests blocks the event loop for some milliseconds. */
const MANIFESTS_PER_SLICE = 200;
/** How far another host's clock may be ahead. */
const CLOCK_SKEW_MS_MAX = 3_600_000;

/** Wraps a store so that its listings say which manifests the backup keys vouch for. */
export function authenticatingStore<M extends StoredBackup>(
  { clock }: { readonly clock: Pick<Clock, "now"> },
  store: BackupStore<M>,
  readKeys: () => Promise<readonly string[]>,
): BackupStore<M> {
  let known = { keys: "", verdicts: new WeakMap<M, boolean>() };
  const list = async (signal: AbortSignal): Promise<M[]> => {
    // Without a readable key file, nothing is vouched for. Backups and restores report the reason.
    const [listed, keys] = await Promise.all([store.list(signal), readKeys().catch(() => [])]);
    if (known.keys !== keys.join()) known = { keys: keys.join(), verdicts: new WeakMap() };
    const [{ verdicts }, verify, checked] = [known, manifestVerifier(keys), [] as M[]];
    for (const manifest of listed) {
      const authenticated = verdicts.get(manifest) ?? verify(manifest);
      verdicts.set(manifest, authenticated);
      // A forged time in the future would postpone scheduled backups until then.
      const isPostdated = !authenticated && manifest.at > clock.now() + CLOCK_SKEW_MS_MAX;
      checked.push({ ...manifest, authenticated, ...(isPostdated && { problem: "is dated in the future" }) });
      if (checked.length % MANIFESTS_PER_SLICE === 0) await setImmediate();
    }
    return checked;
  };
  return {
    location: store.location,
    list,
    listIds: (...args) => store.listIds(...args),
    readChunk: (...args) => store.readChunk(...args),
    save: (...args) => store.save(...args),
    remove: (...args) => store.remove(...args),
    sweep: (...args) => store.sweep(...args),
    missingBytesFor: (bytes) => store.missingBytesFor(bytes),
  };
}
