import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { ENGINE_LEASE_MS, ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { failsafeGrantorsOf } from "#shared/databases/ha/failsafe-lease.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { FailsafeLeaseRpc } from "./failsafe-lease-rpc.ts";

/** How long to wait for a quorum lease before also requesting a failsafe lease from the replicas. */
const QUORUM_WAIT_MS = 500;

interface Deps {
  readonly leaseManager: Pick<LeaseManager, "renew">;
  readonly failsafeLeases: Pick<FailsafeLeaseRpc, "request">;
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly uptimeMs: () => number;
  /** The replicas reported to the registry as in sync in the primary's term. See `failsafeGrantorsOf`. */
  readonly reportedReplicas: () => Iterable<string>;
}

/** The replica set and term in which a database already accepts writes. */
export interface ServingTerm {
  readonly replicaset: string;
  readonly term: number;
}

/** Obtains a primary's leases from the cluster quorum or, as a failsafe, from all other set members. */
export class PrimaryLease {
  readonly #deps: Deps;
  readonly #node: string;

  constructor(deps: Deps, { node }: { readonly node: string }) {
    this.#deps = deps;
    this.#node = node;
  }

  /** Renews the lease (see `LeaseManager`). Only a primary that already accepts writes can get a failsafe lease. */
  async renew(serving: ServingTerm | null, leaseMs?: number): Promise<number> {
    const granted = this.#deps.leaseManager.renew(leaseMs);
    if (serving === null) return granted;
    const cancellation = new AbortController();
    const failsafe = this.#deps.clock
      .sleep(QUORUM_WAIT_MS, cancellation.signal)
      .then(() => this.#requestFailsafeLease(serving));
    try {
      return await Promise.any([granted, failsafe]);
    } catch (error) {
      const reasons = (error as AggregateError).errors.map(errorMessage);
      throw new Error(reasons.join(", and "), { cause: error });
    } finally {
      cancellation.abort();
    }
  }

  async #requestFailsafeLease({ replicaset, term }: ServingTerm): Promise<number> {
    const { failsafeLeases, registry, reportedReplicas, uptimeMs } = this.#deps;
    const fromMs = uptimeMs();
    const announced = reportedReplicas();
    const others = failsafeGrantorsOf(registry.state, { replicaset, node: this.#node, announced });
    if (others === null)
      throw new Error(
        "without cluster quorum, every replica must agree to extend the primary lease, but the list of replicas cannot be confirmed",
      );
    const responses = await Promise.all(
      others.map(({ peer, node }) => failsafeLeases.request(peer, { node, replicaset, term })),
    );
    if (responses.includes(false))
      throw new Error(
        "not all replicas agreed to extend the primary lease, which is required while the cluster has no quorum",
      );
    return fromMs + ENGINE_LEASE_MS - ENGINE_FENCE_MS;
  }
}
