import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Master } from "#shared/registry/records/master.ts";
import { rank, whyExcluded, whyIneligible } from "./candidates.ts";
import { holdsData, isHeir, isUp, mayBegin, seatOf, type MasterStep, type SetView } from "./set-view.ts";
import { restored, successor } from "./succession.ts";

/**
 * How long after its release a master that says nothing may still take writes: its lease, and what clocks may differ in that time.
 * Milliseconds.
 */
export const RELEASE_MS_MAX = ENGINE_LEASE_MS + 100;

/** The same of this one, which may have a longer lease while its agent is away. */
export function releaseMsOf(master: Master | null): number {
  return RELEASE_MS_MAX + Math.max(0, (master?.leaseMs ?? 0) - ENGINE_LEASE_MS);
}

/** A master gives up by itself when it cannot take writes. One that cannot even do that is replaced after this time. Milliseconds. */
export const IDLE_MS_MAX = 20_000;

/** A master has to have lasted this long before it is relieved: one after the other might fail. Milliseconds. */
export const RELIEVED_AFTER_MS = 60_000;

export function nextStep(view: SetView): MasterStep {
  const { master } = view;
  if (master?.restore?.awaited === true) return view.freeMs < 0 ? null : restored(view, master.restore.node);
  if (master === null || master.node === null) return view.freeMs < 0 ? null : successor(view);
  return review(view, master, master.node);
}

/** Releases a master that is lost, or that another one is to follow. */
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
  // It was taken out of the set, or has moved to another host.
  const isGone = seat === undefined || (seat.peer !== null && seat.peer !== master.host);
  if (isGone) return release(null, version);
  // An agent that is away on purpose is not dead: its lease tells how long it is waited for.
  const isLost = seat.peer === null || (master.leaseMs === undefined && view.isDown(seat.peer));
  // The version that names it was followed. Another wish stays open until it can be.
  const isLapsed = view.isLapsed && hasOthers(view, master);
  const isReplaced = view.failover && (isLost || isLapsed || isStuck(view, master, node));
  if (isReplaced) return release(null, wish === node ? view.version : version);
  const named = seatOf(view, wish);
  if (wish !== node && view.version > version && named !== undefined && mayBegin(view, named)) {
    const primary = { node, report: view.reportOf(node) };
    const candidate = { ...named, report: view.reportOf(wish) };
    // One that is lost tells nothing any more.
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

/** Whether its host is alive, but cut off from the registry or not well, while another one could go on. */
function isStuck(view: SetView, master: Master, node: string): boolean {
  if (view.idleMs < IDLE_MS_MAX) return false;
  // Where nobody has written yet, there is nothing to go on with.
  const hasWritten = master.begun === true || hasData(view, node) === true;
  return hasWritten && hasOthers(view, master);
}

/** Whether the host of another one is up that could go on. */
function hasOthers(view: SetView, master: Master): boolean {
  return view.seats.some(
    (seat) => seat.node !== master.node && isUp(view, seat) && isHeir(view, master, seat),
  );
}

/** Whether a master has all that its set had before. One that still waits for that could not tell the next one what to wait for. */
function hasBegun(view: SetView, master: Master, node: string): boolean {
  const isFirst = master.begun !== true || master.former === null;
  return isFirst || view.reportOf(node)?.takesWrites === true;
}

/** Null while it does not answer. */
function hasData(view: SetView, node: string): boolean | null {
  const seat = seatOf(view, node);
  const report = view.reportOf(node);
  return seat === undefined || report === null ? null : holdsData(report, seat.engine);
}
