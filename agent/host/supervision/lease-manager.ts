import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { ENGINE_LEASE_MS, ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** All database and instance leases on a host renew together, at multiples of this interval since boot. */
export const LEASE_TICK_MS = 500;
/**
 * Renewals within this window share one read barrier. The window covers only one tick, so that a lost response does not
 * block later renewals.
 */
const COALESCE_MS = 50;
/** Tolerance for waking before a lease renewal is due, since system uptime has a resolution of 10 ms. */
const EARLY_MS = 20;

interface Deps {
  readonly registry: Pick<Registry, "readBarrier" | "state" | "status">;
  readonly uptimeMs: () => number;
}

interface Barrier {
  readonly fromMs: number;
  /** The registry state that a read barrier applies to. It proves nothing about one installed from a snapshot. */
  readonly state: WeakRef<Readonly<RegistryState>>;
  readonly completed: Promise<unknown>;
}

/**
 * Renews the leases that let this host's databases accept writes and its instances run. A successor waits a full lease
 * period after the registry requests a release, and a read barrier proves that none was requested before it began. One
 * barrier serves all leases, since the registry records their holders.
 */
export class LeaseManager {
  readonly #deps: Deps;
  #last: Barrier | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * Returns the expiry of a lease taken now, in milliseconds since boot. The lease covers what the registry assigns to
   * this host at that moment. Rejects without quorum.
   *
   * @param leaseMs The caller's lease duration as recorded in the registry.
   */
  async renew(leaseMs = ENGINE_LEASE_MS): Promise<number> {
    const { registry, uptimeMs } = this.#deps;
    const last = this.#last;
    const isFresh = last !== null && uptimeMs() - last.fromMs < COALESCE_MS;
    const barrier = isFresh && last.state.deref() === registry.state ? last : this.#startBarrier();
    await barrier.completed;
    if (registry.status().quarantined)
      throw new AppError("overloaded", { what: "this agent" }, "this agent's registry is quarantined");
    return barrier.fromMs + leaseMs - ENGINE_FENCE_MS;
  }

  /** Returns the delay until the renewal after the one at `fromMs`, aligned so that all leases renew together. */
  nextRenewalInMs(fromMs: number, everyMs = LEASE_TICK_MS): number {
    const ticks = Math.floor((fromMs + everyMs + EARLY_MS) / LEASE_TICK_MS);
    return Math.max(0, ticks * LEASE_TICK_MS - this.#deps.uptimeMs());
  }

  #startBarrier(): Barrier {
    const { registry, uptimeMs } = this.#deps;
    const [fromMs, state] = [uptimeMs(), new WeakRef(registry.state)];
    const completed = registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS });
    const barrier = { fromMs, state, completed };
    this.#last = barrier;
    // Later lease renewals must not reuse a failed read barrier.
    completed.catch(() => {
      if (this.#last === barrier) this.#last = null;
    });
    return barrier;
  }
}
