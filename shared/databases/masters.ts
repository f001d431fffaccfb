import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Master } from "#shared/registry/records/master.ts";
import { rank, whyExcluded, whyIneligible } from "./candidates.ts";
import { holdsData, isHeir, isUp, mayBegin, seatOf, type MasterStep, type SetView } from "./set-view.ts";
import { restored, successor } from "./succession.ts";

/** How long an unresponsive primary may still accept writes after its release: its lease plus clock drift. */
export const RELEASE_MS_MAX = ENGINE_LEASE_MS + 100;

/** Returns `RELEASE_MS_MAX` plus any lease extension that the primary has while its agent is away. */
export function releaseMsOf(master: Master | null): number {
  return RELEASE_MS_MAX + Math.max(0, (master?.leaseMs ?? 0) - ENGINE_LEASE_MS);
}

/** A primary that neither accepts writes nor steps down by itself is replaced after this time. */
export const IDLE_MS_MAX = 20_000;

/** Minimum time as primary before a drain moves the role, in case primaries fail one after another. */
export const RELIEVED_AFTER_MS = 60_000;

export function nextStep(view: SetView): MasterStep {
  const { master } = view;
  if (master?.restore?.awaited === true) return view.freeMs < 0 ? null : restored(view, master.restore.node);
  if (master === null || master.node === null) return view.freeMs < 0 ? null : successor(view);
  return review(view, master, master.node);
}

/** Releases a primary that is lost or due for a switchover. */
function review(view: SetView, master: Master, node: string): MasterStep {
  const { wish } = view;
  const { replicaset, term, version } = master;
  const release = (next: string | null, followed: number): MasterStep => ({
    type: "master.release",
    replicaset,
    term,
    next,
    version: followed,
  });
  const seat = seatOf(view, node);
  // The primary was removed from the set or moved to another host.
  const isGone = seat === undefined || (seat.peer !== null && seat.peer !== master.host);
  if (isGone) return release(null, version);
  // An agent that stopped deliberately does not count as dead. Its extended lease sets the grace period.
  const isLost = seat.peer === null || (master.leaseMs === undefined && view.isDown(seat.peer));
  // A version that names this primary counts as fulfilled. One that names another node stays pending.
  const isLapsed = view.isLapsed && hasOthers(view, master);
  const isReplaced = view.failover && (isLost || isLapsed || isStuck(view, master, node));
  if (isReplaced) return release(null, wish === node ? view.version : version);
  const named = seatOf(view, wish);
  if (wish !== node && view.version > version && named !== undefined && mayBegin(view, named)) {
    const primary = { node, report: view.reportOf(node) };
    const candidate = { ...named, report: view.reportOf(wish) };
    // A lost primary cannot report, so do not wait for it.
    const isReady =
      (isLost || hasBegun(view, master, node)) &&
      whyIneligible(candidate, { type: "version", primary }) === null;
    return isReady ? release(wish, view.version) : { type: "ask", nodes: [wish, node] };
  }
  const isOut = isUp(view, seat) && !mayBegin(view, seat);
  return isOut && view.lastsMs >= RELIEVED_AFTER_MS ? drain(view, master, node) : null;
}

/** Moves the primary off a host that is out of service. */
function drain(view: SetView, master: Master, node: string): MasterStep {
  const others = view.seats.filter((seat) => isUp(view, seat) && whyExcluded(seat) === null);
  if (others.length === 0) return null;
  const ranked = rank(
    others.map((seat) => ({ ...seat, report: view.reportOf(seat.node) })),
    view,
    node,
  );
  const primary = { node, report: view.reportOf(node) };
  const best = ranked.find(
    (one) => view.isPending(one.node) || whyIneligible(one, { type: "drain", primary }) === null,
  );
  if (best === undefined || best.report === null || !hasBegun(view, master, node))
    return { type: "ask", nodes: [...ranked.map((one) => one.node), node] };
  const { replicaset, term, version } = master;
  return { type: "master.release", replicaset, term, next: best.node, version };
}

/** Returns whether the primary's host is alive but partitioned or unhealthy, and a replica could take over. */
function isStuck(view: SetView, master: Master, node: string): boolean {
  if (view.idleMs < IDLE_MS_MAX) return false;
  // A set that was never written to needs no failover.
  const hasWritten = master.begun === true || hasData(view, node) === true;
  return hasWritten && hasOthers(view, master);
}

/** Returns whether another failover candidate's host is up. */
function hasOthers(view: SetView, master: Master): boolean {
  return view.seats.some(
    (seat) => seat.node !== master.node && isUp(view, seat) && isHeir(view, master, seat),
  );
}

/**
 * Returns whether the primary has all of the set's earlier data. Until then it cannot give a successor the position to
 * wait for.
 */
function hasBegun(view: SetView, master: Master, node: string): boolean {
  const isFirst = master.begun !== true || master.former === null;
  return isFirst || view.reportOf(node)?.takesWrites === true;
}

/** Returns whether the node has data, or null if it is unresponsive. */
function hasData(view: SetView, node: string): boolean | null {
  const seat = seatOf(view, node);
  const report = view.reportOf(node);
  return seat === undefined || report === null ? null : holdsData(report, seat.engine);
}
