import type { MemberId } from "#shared/lib/ids.ts";
import { FAILSAFE_LEASE_MS } from "#shared/lib/limits.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { nodeLocationsOf } from "./set-replicas.ts";

// Failsafe lease: a primary that cannot reach a quorum keeps running while every other replica grants it a lease. A
// grantor blocks writes on its own database for the lease's duration, and refuses if it has seen a later primary term.
// Only grantors can replace a primary that has not confirmed its release (`Primary.among`), so there are never two
// primaries, whatever the quorum decides. Agents grant it over the mesh, and their watchdogs without them (failsafe-renewer.ts).

export interface FailsafeGrantor {
  readonly node: string;
  readonly peer: MemberId;
}

/**
 * Returns the replicas that must grant a failsafe lease, or null if they or their hosts are unknown.
 *
 * @param announced Nodes that may already be replicas although the local registry does not show it yet.
 */
export function failsafeGrantorsOf(
  state: Readonly<RegistryState>,
  {
    replicaset,
    node,
    announced,
  }: { readonly replicaset: string; readonly node: string; readonly announced: Iterable<string> },
): readonly FailsafeGrantor[] | null {
  const among = state.masters.get(replicaset)?.among;
  const set = appliedConfiguration(state)?.replicaSets.find(({ uuid }) => uuid === replicaset);
  if (among === undefined || set === undefined) return null;
  const present = set.nodes.filter(({ off }) => !off).map(({ uuid }) => uuid);
  const locations = nodeLocationsOf(state);
  const grantors: FailsafeGrantor[] = [];
  for (const other of new Set([...among, ...present, ...announced])) {
    if (other === node) continue;
    const peer = locations.get(other)?.peer;
    if (peer === undefined) return null;
    grantors.push({ node: other, peer });
  }
  return grantors;
}

/** A failsafe lease granted by one database, which accepts no writes meanwhile, regardless of the registry. */
export class FailsafeGrant {
  #untilMs: number;

  /** @param untilMs Latest possible expiry of a lease granted by the agent's previous run. */
  constructor(untilMs = -Infinity) {
    this.#untilMs = untilMs;
  }

  /** Grants a failsafe lease to the primary of `term`. Returns false if this host has seen a later term. */
  grant(known: Primary | undefined, term: number, nowMs: number): boolean {
    if ((known?.term ?? 0) > term) return false;
    this.#untilMs = Math.max(this.#untilMs, nowMs + FAILSAFE_LEASE_MS);
    return true;
  }

  isActive(nowMs: number): boolean {
    return nowMs < this.#untilMs;
  }
}
