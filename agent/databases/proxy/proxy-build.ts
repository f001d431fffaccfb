import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";

import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

/**
 * Runs Node.js for the proxy. Its young generation stays as small as with `SMALL_NODE`, but `--optimize-for-size` would
 * stop all ports for a full garbage collection after every 200 MB of traffic.
 */
export const PROXY_NODE = [process.execPath, "--max-semi-space-size=1", "--single-threaded"] as const;

/** Identifies the proxy's code. A bundled script covers its imports, because their names contain their hashes. */
export function buildOf(script: string): string {
  const hash = createHash("sha256").update(readFileSync(script)).digest("hex");
  return `${SOFTWARE_VERSION} (${hash.slice(0, 12)}, Node.js ${process.version})`;
}
