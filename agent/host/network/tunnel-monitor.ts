import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { leastMtuOf } from "#shared/cluster/network/peers.ts";
import type { NetworkPlan, TunnelPeer } from "#shared/model/network-plan.ts";
import { gatewayOf } from "#shared/model/network-range.ts";
import { TunnelProbes } from "./tunnel-probes.ts";

const PROBE_EVERY_MS = { working: 15_000, failing: 1000 };
/** WireGuard repeats a lost handshake after 5 s, and a restarted agent echoes no probe for a moment. */
const BLOCKED_AFTER_MS = 12_000;
/** Limits a burst of datagrams to what a socket's buffer holds. */
const PROBES_AT_ONCE = 32;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  /** The plan that is in force. */
  readonly plan: () => NetworkPlan | null;
  readonly isAlive: (key: string) => boolean;
  /** Receives each probe that has passed, and whether only a small one did. */
  readonly onPassed: (key: string, isNarrow: boolean) => void;
}

/** Probes the tunnel to each live peer, and finds the largest packets that pass. */
export class TunnelMonitor implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #probes: TunnelProbes;
  readonly #loop: Loop;
  /** By a peer's key: when its last probe passed, or since when they fail. */
  readonly #results = new Map<string, { readonly hasPassed: boolean; readonly ms: number }>();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#probes = new TunnelProbes(deps);
    this.#loop = new Loop(deps, (signal) => this.#run(signal), {
      onError: (err) => deps.log.debug({ err }, "failed to probe the tunnel"),
    });
  }

  /** Probes the live peers that have no result yet. */
  wake(): void {
    const { plan, isAlive } = this.#deps;
    const peers = plan()?.tunnel?.peers ?? [];
    if (peers.some(({ key }) => isAlive(key) !== this.#results.has(key))) this.restart();
  }

  /** Follows a new plan. */
  restart(): void {
    this.#loop.start().wake();
  }

  isBlocked(key: string): boolean {
    const { hasPassed = true, ms = 0 } = this.#results.get(key) ?? {};
    return !hasPassed && this.#deps.clock.monotonicMs() - ms >= BLOCKED_AFTER_MS;
  }

  /** Returns the size of the largest packet that passes, of the two that the tunnel uses. Null if none does. */
  async measure({ subnet, address }: TunnelPeer, mtu: number): Promise<number | null> {
    const [gateway, least] = [gatewayOf(subnet), leastMtuOf(address)];
    if (!(await this.#probes.passes(gateway, least))) return null;
    return mtu === least || (await this.#probes.passes(gateway, mtu)) ? mtu : least;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#loop[Symbol.dispose]();
    this.#probes[Symbol.dispose]();
  }

  async #run(signal: AbortSignal): Promise<number | void> {
    const { plan, clock, isAlive, onPassed } = this.#deps;
    const { tunnel = null, subnet = "" } = plan() ?? {};
    const peers = tunnel?.peers.filter(({ key }) => isAlive(key)) ?? [];
    const keys = new Set(peers.map(({ key }) => key));
    for (const key of this.#results.keys()) if (!keys.has(key)) this.#results.delete(key);
    if (tunnel === null) return;
    await this.#probes.listen(gatewayOf(subnet));
    const due = peers.filter(({ key }) => {
      const result = this.#results.get(key);
      return result?.hasPassed !== true || clock.monotonicMs() - result.ms >= PROBE_EVERY_MS.working;
    });
    const probe = async (peer: TunnelPeer): Promise<void> => {
      const [ms, before] = [clock.monotonicMs(), this.#results.get(peer.key)];
      const bytes = await this.measure(peer, tunnel.mtu);
      if (bytes !== null || before?.hasPassed !== false)
        this.#results.set(peer.key, { hasPassed: bytes !== null, ms });
      if (bytes !== null && !signal.aborted) onPassed(peer.key, bytes < tunnel.mtu);
    };
    for (let at = 0; at < due.length && !signal.aborted; at += PROBES_AT_ONCE)
      await Promise.all(due.slice(at, at + PROBES_AT_ONCE).map(probe));
    if (signal.aborted) this.#probes[Symbol.dispose]();
    const isWorking = peers.every(({ key }) => this.#results.get(key)?.hasPassed === true);
    return isWorking ? PROBE_EVERY_MS.working : PROBE_EVERY_MS.failing;
  }
}
