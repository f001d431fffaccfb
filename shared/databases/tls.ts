import { overlappingChainsOf } from "#shared/registry/queries/trusted-authorities.ts";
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
  /** The chains of the CAs that are trusted besides. Absent unless a renewal overlaps. */
  readonly alsoTrusted?: readonly string[];
  readonly commonName: string;
}

/** Returns null if the set does not use TLS. */
export function replicaTrustOf(
  { cluster }: Pick<RegistryState, "cluster">,
  { uuid, tls }: ReplicaSet,
): ReplicaTrust | null {
  if (tls === undefined) return null;
  const alsoTrusted = overlappingChainsOf({ cluster });
  return {
    ca: cluster?.authority?.certificate ?? "",
    ...(alsoTrusted.length > 0 && { alsoTrusted }),
    commonName: `database ${uuid}`,
  };
}

/** Whether `after` still trusts the CA that issued certificates under `before`, so that open connections may stay. */
export function keepsTrust(before: ReplicaTrust | undefined, after: ReplicaTrust | undefined): boolean {
  if (before === undefined || after === undefined) return before === after;
  return (
    before.commonName === after.commonName && [after.ca, ...(after.alsoTrusted ?? [])].includes(before.ca)
  );
}

/** Returns the options that a replica accepts only if it can switch to TLS while it runs. Only Redis may be too old. */
export function tlsProbeOptionsOf(engine: EngineKind): Readonly<Record<string, string>> {
  return ENGINES[engine].protocol === "resp" ? { "tls-replication": "yes" } : {};
}
