import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { rank, whyExcluded, whyIneligible } from "./promotion-candidates.ts";
import {
  holdsData,
  isFailoverCandidate,
  isUp,
  canBecomePrimary,
  setReplicaOf,
  type PrimaryStep,
  type SetView,
} from "./replica-set-view.ts";
import { grantAfterRestore, electPrimary } from "./election.ts";
import { STABLE_MS, STALL_MS } from "./timing.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";

/** How long an unresponsive primary may still accept writes after its release: its lease plus clock drift. */
export const RELEASE_MS_MAX = ENGINE_LEASE_MS + 100;

/** Returns how long a released primary may still write, including any lease extension while its agent is away. */
export function releaseMsOf(primary: Primary | null): number {
  return RELEASE_MS_MAX + Math.max(0, (primary?.leaseMs ?? 0) - ENGINE_LEASE_MS);
}

export function nextStep(view: SetView): PrimaryStep {
  const { master } = view;
  if (master?.restore?.awaited === true)
    return view.vacantMs < 0 ? null : grantAfterRestore(view, master.restore.node);
  if (master === null || master.node === null) return view.vacantMs < 0 ? null : electPrimary(view);
  return reviewPrimary(view, master, master.node);
}

/** Releases a primary that is lost or due for a switchover. */
function reviewPrimary(view: SetView, master: Primary, node: string): PrimaryStep {
  const { configuredPrimary } = view;
  const { version } = master;
  const replica = setReplicaOf(view, node);
  // The primary was removed from the set or moved to another host.
  const isGone = replica === undefined || (replica.peer !== null && replica.peer !== master.host);
  if (isGone) return release(master, null, version, "it left the replica set or its host");
  // An agent that stopped deliberately does not count as dead. Its extended lease sets the grace period.
  const isLost = replica.peer === null || (master.leaseMs === undefined && view.isDown(replica.peer));
  // A configuration version that names this primary is fulfilled. One that names another node stays pending.
  const isExtended = view.isLeaseExpired && mayHaveFailsafeLease(view, master);
  const isLapsed = view.isLeaseExpired && !isExtended && hasLiveCandidate(view, master);
  // Without another live replica, a release would only cut clients off from a primary whose agent alone is down.
  const isReplaceable =
    replica.peer === null || view.replicas.some((one) => one !== replica && isUp(view, one));
  const failure =
    (isLost && isReplaceable && "its host is down") ||
    (isLapsed && "its host did not renew the lease") ||
    (isStuck(view, master, node) && "it has stopped accepting writes");
  if (view.failover && failure)
    return release(master, null, configuredPrimary === node ? view.version : version, failure);
  const named = setReplicaOf(view, configuredPrimary);
  const isRequested = configuredPrimary !== node && view.version > version;
  if (isRequested && named !== undefined && canBecomePrimary(view, named)) {
    const primary = { node, report: view.reportOf(node) };
    const candidate = { ...named, report: view.reportOf(configuredPrimary) };
    const others = followersOf(view, node);
    // A lost primary cannot report, so do not wait for it.
    const isReady =
      (isLost || hasBegun(view, master, node)) &&
      !others.some((one) => view.isPending(one.node)) &&
      whyIneligible(candidate, { type: "version", primary, others }) === null;
    return isReady
      ? release(master, configuredPrimary, view.version, "the topology names another primary")
      : { type: "ask", nodes: [...new Set([configuredPrimary, node, ...others.map((one) => one.node)])] };
  }
  if (isExtended) return { type: "ask", nodes: master.among ?? [] };
  const isOutOfService = isUp(view, replica) && !canBecomePrimary(view, replica);
  return isOutOfService && view.recordAgeMs >= STABLE_MS ? drain(view, master, node) : null;
}

/**
 * Whether the replicas may be renewing the long lease of a primary whose agent is slow to return. `isStuck` ends the
 * wait for that agent.
 */
function mayHaveFailsafeLease(view: SetView, { isRestarting, among = [] }: Primary): boolean {
  const mayGrant = (node: string): boolean => {
    const replica = setReplicaOf(view, node);
    return (
      replica !== undefined &&
      isUp(view, replica) &&
      (view.isPending(node) || view.reportOf(node)?.agreed === true)
    );
  };
  return isRestarting === true && among.length > 0 && among.every(mayGrant);
}

/** Moves the primary off a host that is out of service. */
function drain(view: SetView, master: Primary, node: string): PrimaryStep {
  const others = view.replicas.filter((replica) => isUp(view, replica) && whyExcluded(replica) === null);
  if (others.length === 0) return null;
  const candidates = others.map((replica) => ({ ...replica, report: view.reportOf(replica.node) }));
  const ranked = rank(candidates, view, node);
  const primary = { node, report: view.reportOf(node) };
  const followers = followersOf(view, node);
  const best = ranked.find(
    (one) =>
      view.isPending(one.node) || whyIneligible(one, { type: "drain", primary, others: followers }) === null,
  );
  if (!best?.report || followers.some((one) => view.isPending(one.node)) || !hasBegun(view, master, node))
    return { type: "ask", nodes: [...new Set([...ranked, ...followers].map((one) => one.node)), node] };
  return release(master, best.node, master.version, "its host is out of service");
}

/** The live replicas whose versions limit the choice of a successor. */
function followersOf(view: SetView, primary: string) {
  return view.replicas
    .filter(
      (replica) =>
        ENGINES[replica.engine].replicatesInOwnFormat && replica.node !== primary && isUp(view, replica),
    )
    .map(({ node }) => ({ node, report: view.reportOf(node) }));
}

function release(
  { replicaset, term }: Primary,
  next: string | null,
  version: number,
  reason: string,
): PrimaryStep {
  return { type: "master.release", replicaset, term, next, version, reason };
}

/** Returns whether the primary's host is alive but partitioned or unhealthy, and a replica could take over. */
function isStuck(view: SetView, primary: Primary, node: string): boolean {
  if (view.idleMs < (primary.leaseMs === undefined ? STALL_MS : STABLE_MS)) return false;
  // A set that was never written to needs no failover.
  const hasWritten = primary.begun === true || hasData(view, node) === true;
  return hasWritten && hasLiveCandidate(view, primary);
}

function hasLiveCandidate(view: SetView, primary: Primary): boolean {
  return view.replicas.some(
    (replica) =>
      replica.node !== primary.node && isUp(view, replica) && isFailoverCandidate(view, primary, replica),
  );
}

/** Whether the primary has all of the set's earlier data, and so can give a successor a position to wait for. */
function hasBegun(view: SetView, primary: Primary, node: string): boolean {
  const isFirst = primary.begun !== true || primary.former === null;
  return isFirst || view.reportOf(node)?.takesWrites === true;
}

/** Returns whether the node has data, or null if it is unresponsive. */
function hasData(view: SetView, node: string): boolean | null {
  const replica = setReplicaOf(view, node);
  const report = view.reportOf(node);
  return replica === undefined || report === null ? null : holdsData(report, replica.engine);
}
