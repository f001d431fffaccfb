import { readFileSync, rmSync } from "node:fs";
import { rm } from "node:fs/promises";

import { currentBoot } from "#agent/host/supervision/process-identity.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { ProxyConfig } from "#shared/databases/proxy/control-messages.ts";
import type { KnownPrimary } from "#shared/databases/proxy/known-primaries.ts";

/** In the proxy's directory. It contains logins and keys. */
export const ROUTES_FILE = "routes.json";

/** What a proxy needs to serve its ports without an agent. Later versions must keep reading it. */
export interface ProxyState {
  readonly config: ProxyConfig;
  readonly primaries: readonly KnownPrimary[];
}

/** Returns what an earlier proxy stored since the host booted. Anything may have changed while the host was off. */
export function readStoredRoutes(): ProxyState {
  try {
    const { boot, ...state } = JSON.parse(readFileSync(ROUTES_FILE, "utf8")) as ProxyState & { boot: string };
    if (boot === currentBoot()) return state;
    rmSync(ROUTES_FILE);
  } catch {
    // The proxy waits for its agent.
  }
  return { config: { listen: [], routes: [], key: null, hasQuorum: false }, primaries: [] };
}

/** Stores the proxy's latest state in the background. */
export class RouteStore {
  #unsaved: ProxyState | null = null;
  #isWriting = false;

  save(state: ProxyState): void {
    this.#unsaved = state;
    this.flush();
  }

  /** Starts writing what is unsaved, for example after the disk was full. */
  flush(): void {
    if (!this.#isWriting) void this.#write();
  }

  async #write(): Promise<void> {
    this.#isWriting = true;
    try {
      for (let state = this.#unsaved; state !== null; state = this.#unsaved) {
        if (state.config.routes.length === 0) await rm(ROUTES_FILE, { force: true });
        else await writeFileAtomic(ROUTES_FILE, JSON.stringify({ boot: currentBoot(), ...state }), 0o600);
        if (this.#unsaved === state) this.#unsaved = null;
      }
    } catch {
      // Outdated routes could confirm a write with too few replicas, or skip TLS.
      await rm(ROUTES_FILE, { force: true }).catch(() => undefined);
    }
    this.#isWriting = false;
  }
}
