import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";

// A database with TLS has two legs. Clients reach a proxy, which serves its host's API certificate. The proxy and the
// replicas reach Redis, whose certificate names the replica set but no host: a compromised Redis cannot pose as the API.
// With the trait `relayedTls` there is one leg, and clients see the replica's certificate.

/** What the certificates of a set's replicas must satisfy. */
export interface ReplicaTrust {
  /** The cluster CA's certificate chain, in PEM. */
  readonly ca: string;
  readonly commonName: string;
}

/** Returns null if the set does not use TLS. */
export function replicaTrustOf(
  { cluster }: Pick<RegistryState, "cluster">,
  { uuid, tls }: ReplicaSet,
): ReplicaTrust | null {
  return tls === undefined
    ? null
    : { ca: cluster?.authority?.certificate ?? "", commonName: `database ${uuid}` };
}

/** Returns the options that a replica accepts only if it can switch to TLS while it runs. Only Redis may be too old. */
export function tlsProbeOptionsOf(engine: EngineKind): Readonly<Record<string, string>> {
  return ENGINES[engine].protocol === "resp" ? { "tls-replication": "yes" } : {};
}
