import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Balancer } from "./balancer.ts";

const CHECK_EVERY_MS = 5000;
/** Connections outlast a shorter outage of the network. */
const SILENT_MS = 7500;
/** How long an address that no member has any more is still looked for. */
const FORGET_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "isAlive">;
  readonly clock: Clock;
  readonly log: Log;
  readonly balancers: ReadonlyMap<string, Pick<Balancer, "closeLostConnections">>;
}

/**
 * Closes the load balancers' connections to hosts that are gone, on which the kernel would retransmit for 15 minutes.
 * TCP_USER_TIMEOUT would do that too, but it also closes connections to a live server that is slow to read.
 */
export function watchLostBackends({ registry, membership, clock, log, balancers }: Deps): Loop {
  const aliveMs = new Map<string, number>();
  const check = async (): Promise<void> => {
    if (balancers.size === 0) return aliveMs.clear();
    const nowMs = clock.monotonicMs();
    for (const [address, ms] of aliveMs) if (nowMs - ms > FORGET_MS) aliveMs.delete(address);
    for (const { peer, addr } of registry.state.members.values())
      if (membership.isAlive(peer) || !aliveMs.has(addr)) aliveMs.set(addr, nowMs);
    const silent = new Set([...aliveMs].flatMap(([address, ms]) => (nowMs - ms > SILENT_MS ? address : [])));
    if (silent.size > 0)
      await Promise.all([...balancers.values()].map((one) => one.closeLostConnections(silent)));
  };
  const onError = (err: unknown): void => log.warn({ err }, "failed to close connections to a lost host");
  return new Loop({ clock }, check, { everyMs: CHECK_EVERY_MS, onError }).start();
}
