import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { probePort } from "#agent/lib/probe-port.ts";
import type { Backend } from "#shared/scaling-groups/balancer-backends.ts";
import { keyOfSlot } from "#shared/scaling-groups/haproxy/replies.ts";
import type { BusySlots } from "./haproxy-sockets.ts";
import type { Haproxy } from "./haproxy.ts";

const CHECK_EVERY_MS = 5000;
/** Connections outlast a shorter outage of the network. */
const SILENT_MS = 7500;
/** How long an address that no member has any more is still looked for. */
const FORGET_MS = 60_000;
/** Allows for two lost SYNs. */
const PROBE_TIMEOUT_MS = 4000;
const UNREACHABLE = new Set(["ETIMEDOUT", "EHOSTUNREACH", "ENETUNREACH"]);

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "isAlive">;
  readonly clock: Clock;
  readonly log: Log;
  readonly haproxy: Pick<Haproxy, "busySlots">;
}

/**
 * Closes the load balancer's connections to hosts that are gone, on which the kernel would retransmit for 15 minutes.
 * TCP_USER_TIMEOUT would do that too, but it also closes connections to a live server that is slow to read.
 */
export function watchLostBackends({ registry, membership, clock, log, haproxy }: Deps): Loop {
  const aliveMs = new Map<string, number>();
  const check = async (): Promise<void> => {
    const nowMs = clock.monotonicMs();
    for (const [address, ms] of aliveMs) if (nowMs - ms > FORGET_MS) aliveMs.delete(address);
    for (const { peer, addr } of registry.state.members.values())
      if (membership.isAlive(peer) || !aliveMs.has(addr)) aliveMs.set(addr, nowMs);
    const silent = new Set([...aliveMs].flatMap(([address, ms]) => (nowMs - ms > SILENT_MS ? address : [])));
    if (silent.size === 0) return;
    // An HAProxy that is reloading is asked again later.
    const busy = await haproxy.busySlots(({ address }) => silent.has(address)).catch(() => []);
    const slots = (await Promise.all(busy.map((one) => closeLostConnections(one).catch(() => [])))).flat();
    if (slots.length > 0) log.warn({ backends: slots }, "closed the connections to a lost host");
  };
  const onError = (err: unknown): void => log.warn({ err }, "failed to close connections to a lost host");
  return new Loop({ clock }, check, { everyMs: CHECK_EVERY_MS, onError }).start();
}

/** Closes a worker's connections to these slots, unless their host still responds. Returns the backends that had some. */
async function closeLostConnections({ worker, slots }: BusySlots): Promise<readonly Backend[]> {
  if (slots.length === 0) return [];
  const used = new Set((await worker.sessions()).map(({ slot }) => slot));
  const probed = await Promise.all(
    slots.map(async (slot) => (used.has(keyOfSlot(slot)) && (await isLost(slot)) ? [slot] : [])),
  );
  if (probed.flat().length === 0) return [];
  // A slot may have got another backend during the probes.
  const now = new Map((await worker.slots()).map((slot) => [keyOfSlot(slot), slot.address]));
  const lost = probed.flat().filter((slot) => now.get(keyOfSlot(slot)) === slot.address);
  const keys = new Set(lost.map(keyOfSlot));
  await worker.closeSessions((key) => keys.has(key));
  return lost.map(({ address, port }) => ({ address, port }));
}

/** A host that refuses a connection also resets those that it has lost. */
async function isLost({ address: host, port }: Backend): Promise<boolean> {
  const error = await probePort({ host, port }, PROBE_TIMEOUT_MS);
  return error !== null && UNREACHABLE.has(error);
}
