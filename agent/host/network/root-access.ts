import { spawn } from "node:child_process";
import { once } from "node:events";

import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import { NO_TUNNEL, type HostNetwork, type TunnelState } from "#agent/ports/privileged.ts";
import { applyNetwork, RECONCILER_SCRIPT } from "#agent/privileged/network/apply.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";

/** Changes the kernel's network. */
export interface RootAccess {
  /** See agent/privileged/network/names.ts. */
  readonly tag: string;
  readonly apply: (to: HostNetwork | null) => Promise<TunnelState>;
}

/** Returns the root helper, or else the agent itself if it is root, with a reconciler in `directory`. Null if neither is. */
export function rootAccessOf(privileged: Privileged | null, directory: string): RootAccess | null {
  if (privileged !== null)
    return { tag: "", apply: async (to) => (await privileged({ do: "network", to })).tunnel ?? NO_TUNNEL };
  if (process.getuid?.() !== 0) return null;
  const tag = String(100 + (fnv1a52(directory) % 900));
  const start = async (): Promise<void> => {
    const reconciler = spawn("bash", [RECONCILER_SCRIPT, directory], {
      detached: true,
      stdio: "ignore",
      env: childEnvironment("hosted", { PATH: "/usr/sbin:/usr/bin:/sbin:/bin" }),
    });
    reconciler.unref();
    await once(reconciler, "spawn");
  };
  return { tag, apply: (to) => applyNetwork(to, { directory, tag, start }) };
}
