import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { ENGINE_LEASE_MS, ENGINE_SEAL_MS } from "#shared/lib/limits.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** All database and instance leases on a host renew together, at multiples of this interval since boot. */
export const LEASE_BEAT_MS = 500;
/**
 * Renewals within this window share one read barrier. The window covers only one tick, so that a lost response does not
 * block later renewals.
 */
const TOGETHER_MS = 50;
/** Tolerance for waking before a tick, since system uptime has a resolution of 10 ms. */
const EARLY_MS = 20;

interface Deps {
  readonly registry: Pick<Registry, "readBarrier" | "state" | "status">;
  /** Returns the time since host boot. */
  readonly uptimeMs: () => number;
}

interface Question {
  readonly fromMs: number;
  /** The state that the barrier applies to. It proves nothing about a state installed from a snapshot. */
  readonly state: WeakRef<Readonly<RegistryState>>;
  readonly answered: Promise<unknown>;
}

/**
 * Renews the leases that let this host's databases accept writes and its instances run. A successor waits a full lease
 * period after the registry requests a release, and a read barrier proves that none was requested before it began. One
 * barrier serves all leases, since the registry records their holders.
 */
export class LeaseOffice {
  readonly #deps: Deps;
  #last: Question | null = null;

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
    const isFresh = last !== null && uptimeMs() - last.fromMs < TOGETHER_MS;
    const question = isFresh && last.state.deref() === registry.state ? last : this.#ask();
    await question.answered;
    if (registry.status().quarantined)
      throw new AppError("overloaded", { what: "a damaged copy of the registry" });
    return question.fromMs + leaseMs - ENGINE_SEAL_MS;
  }

  /** Returns the delay until the renewal after the one at `fromMs`, aligned so that all leases renew together. */
  restMs(fromMs: number, everyMs = LEASE_BEAT_MS): number {
    const beats = Math.floor((fromMs + everyMs + EARLY_MS) / LEASE_BEAT_MS);
    return Math.max(0, beats * LEASE_BEAT_MS - this.#deps.uptimeMs());
  }

  #ask(): Question {
    const { registry, uptimeMs } = this.#deps;
    const [fromMs, state] = [uptimeMs(), new WeakRef(registry.state)];
    const answered = registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS });
    const question = { fromMs, state, answered };
    this.#last = question;
    // Do not reuse a failed barrier.
    answered.catch(() => {
      if (this.#last === question) this.#last = null;
    });
    return question;
  }
}
