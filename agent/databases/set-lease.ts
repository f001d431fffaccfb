import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LeaseOffice } from "#agent/supervision/lease.ts";
import { ENGINE_LEASE_MS, ENGINE_SEAL_MS } from "#shared/lib/limits.ts";
import { consentersOf } from "#shared/databases/consent.ts";
import type { MeshConsents } from "./consents.ts";

/** How long to wait for a quorum lease before also requesting a failsafe lease from the replicas. */
const MAJORITY_MS = 500;

interface Deps {
  readonly office: Pick<LeaseOffice, "renew">;
  readonly consents: Pick<MeshConsents, "ask">;
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly uptimeMs: () => number;
  /** The replicas reported to the registry in this term. See `consentersOf`. */
  readonly told: () => Iterable<string>;
}

/** The replica set and term in which a database already accepts writes. */
export interface Serving {
  readonly replicaset: string;
  readonly term: number;
}

/** Obtains a primary's leases from the cluster quorum or, as a failsafe, from all other set members. */
export class SetLease {
  readonly #deps: Deps;
  readonly #node: string;

  constructor(deps: Deps, { node }: { readonly node: string }) {
    this.#deps = deps;
    this.#node = node;
  }

  /** Renews the lease (see `LeaseOffice`). Only a primary that already accepts writes can get a failsafe lease. */
  async renew(serving: Serving | null, leaseMs?: number): Promise<number> {
    const granted = this.#deps.office.renew(leaseMs);
    if (serving === null) return granted;
    const over = new AbortController();
    const agreed = this.#deps.clock.sleep(MAJORITY_MS, over.signal).then(() => this.#agreed(serving));
    try {
      return await Promise.any([granted, agreed]);
    } catch (error) {
      const reasons = (error as AggregateError).errors.map((one: unknown) => (one as Error).message);
      throw new Error(reasons.join(", and "), { cause: error });
    } finally {
      over.abort();
    }
  }

  /** Requests approval from all other set members, and returns the failsafe lease's expiry. */
  async #agreed({ replicaset, term }: Serving): Promise<number> {
    const { consents, registry, told, uptimeMs } = this.#deps;
    const fromMs = uptimeMs();
    const others = consentersOf(registry.state, { replicaset, node: this.#node, told: told() });
    if (others === null) throw new Error("it is not known who has to agree");
    const answers = await Promise.all(
      others.map(({ peer, node }) => consents.ask(peer, { node, replicaset, term })),
    );
    if (answers.includes(false)) throw new Error("not all others of the set agree");
    return fromMs + ENGINE_LEASE_MS - ENGINE_SEAL_MS;
  }
}
