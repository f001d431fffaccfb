import { dirname, relative } from "node:path";

import type { Config } from "./config.ts";

/**
 * Returns the directory of the agent's unix socket. It must be the same on all hosts so that local tools work on each
 * (bootstrap checks this: `socket_directory_mismatch`). Undefined if there is no socket, or if the directory is inside
 * or contains the data directory, as when several agents share a machine.
 */
export function socketDirectory({ api, dataDir }: Pick<Config, "api" | "dataDir">): string | undefined {
  return api.listen
    .flatMap((listen) => (listen.type === "unix" ? [dirname(listen.path)] : []))
    .find((directory) => !isWithin(directory, dataDir) && !isWithin(dataDir, directory));
}

function isWithin(inner: string, outer: string): boolean {
  const relativePath = relative(outer, inner);
  return relativePath !== ".." && !relativePath.startsWith("../");
}
