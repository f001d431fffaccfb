// oxlint-disable-next-line no-restricted-imports -- reads only root's configuration directory
import { lstatSync, watch } from "node:fs";
import { dirname } from "node:path";

import { IMAGES_OPT_IN_FILE } from "#shared/model/images.ts";

export function hasRootAllowedImages(): boolean {
  try {
    return lstatSync(IMAGES_OPT_IN_FILE).uid === 0;
  } catch {
    return false;
  }
}

/** Calls back when root adds, touches or removes an opt-in file. Returns null if the directory cannot be watched. */
export function watchOptIns(listener: () => void): Disposable | null {
  try {
    const watcher = watch(dirname(IMAGES_OPT_IN_FILE), { persistent: false }, (_, name) => {
      if (name?.startsWith("allow-") === true) listener();
    });
    watcher.on("error", () => watcher.close());
    return { [Symbol.dispose]: () => watcher.close() };
  } catch {
    return null;
  }
}
