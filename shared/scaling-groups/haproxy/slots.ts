import type { Backend } from "#shared/scaling-groups/balancer-backends.ts";
import type { Pool, Servers } from "./config.ts";
import { isForBackend, keyOfSlot, type Slot } from "./replies.ts";

// Which backend has which of a pool's server slots.

const keyOf = ({ address, port }: Backend): string => `${address} ${port}`;

/** During a release, each new instance needs a slot while the old one still has its own. */
const slotsNeeded = ({ size, routes }: Pool): number => 2 * Math.max(size, routes.backends.length) + 2;

/** Whether a pool needs a reload that gives it more slots. */
export const isOutgrown = (pool: Pool, slots: readonly Slot[]): boolean =>
  slots.filter(isForBackend).length < slotsNeeded(pool);

function backendsOf({ routes }: Pool, slots: readonly Slot[]): Map<string, Backend> {
  const open = slots.filter(({ isOpen }) => isOpen);
  const kept = open.filter(({ address }) => address === routes.unheard);
  // A backend that only may be ready must not end a wait. One that has a slot keeps it, since it may never have stopped.
  const isHolding = routes.isAwaited === true && !open.every(isForBackend);
  const backends = routes.backends.filter(
    (one) => !isHolding || open.some((slot) => keyOf(slot) === keyOf(one)),
  );
  return new Map(
    [...backends, ...kept].map(({ address, port }) => [keyOf({ address, port }), { address, port }]),
  );
}

/** Returns the commands that make a pool route to exactly its backends. A `busy` slot keeps its address. */
export function slotUpdateCommands(
  pool: Pool,
  all: readonly Slot[],
  busy: ReadonlySet<string> = new Set(),
): readonly string[] {
  const [missing, slots] = [backendsOf(pool, all), all.filter(isForBackend)];
  // The first open slot of a backend is kept, and any duplicate is closed.
  const closed = slots
    .filter((slot) => slot.isOpen && !missing.delete(keyOf(slot)))
    .map((slot) => `set server ${keyOfSlot(slot)} state maint`);
  const free = slots.filter((slot) => !slot.isOpen && !busy.has(keyOfSlot(slot)));
  const opened = [...missing.values()].flatMap(({ address, port }) => {
    const slot = free.shift();
    if (slot === undefined) return [];
    const server = `set server ${keyOfSlot(slot)}`;
    return [`${server} addr ${address} port ${port}`, `${server} state ready`];
  });
  const { isAwaited = false } = pool.routes;
  const hold = all
    .filter((slot) => !isForBackend(slot) && slot.isOpen !== isAwaited)
    .map((slot) => `set server ${keyOfSlot(slot)} state ${isAwaited ? "ready" : "maint"}`);
  // The pool is never without an open slot in between.
  return [...opened, ...hold, ...closed];
}

/**
 * Returns the servers of a new worker, with room to grow. Backends keep the slots that they have, because hashing by
 * source depends on the slot.
 */
export function serversOf(pools: readonly Pool[], running: ReadonlyMap<string, readonly Slot[]>): Servers {
  const entries = pools.map((pool) => {
    const slots = running.get(pool.name) ?? [];
    const missing = backendsOf(pool, slots);
    const kept = slots.filter(isForBackend).map((slot) => {
      const backend = slot.isOpen ? missing.get(keyOf(slot)) : undefined;
      return backend !== undefined && missing.delete(keyOf(slot)) ? backend : null;
    });
    const others = [...missing.values()];
    const length = Math.max(Math.ceil(1.25 * slotsNeeded(pool)) + 2, kept.findLastIndex(Boolean) + 1);
    return [pool.name, Array.from({ length }, (_, index) => kept[index] ?? others.shift() ?? null)] as const;
  });
  return new Map(entries);
}
