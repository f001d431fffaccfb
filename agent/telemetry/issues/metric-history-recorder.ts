import type { Rpc } from "#agent/lib/rpc.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { RecentHistory } from "#agent/ports/issues-and-diagnostics.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Curves, GroupMetrics, HostChanges, RoundTrips, Sizes } from "#shared/contract/dashboard.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import {
  TIME_SERIES_POINTS_MAX,
  HOST_CHANGES_MAX,
  ROUND_TRIP_HOSTS_MAX,
  SIZE_CHANGES_MAX,
} from "#shared/lib/limits.ts";
import type { StaticFacts } from "#shared/model/host-facts.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { MeshGroupMetrics } from "./group-metrics-rpc.ts";
import { queryHost, RPC } from "./host-rpcs.ts";

const MINUTE_MS = 60_000;
const DAY_MS = TIME_SERIES_POINTS_MAX * MINUTE_MS;
const RESPONSE_MS_MAX = 2000;
/**
 * Drift between wall and monotonic clocks below this limit is ignored, so data points keep their timestamps and are not
 * resent.
 */
const DRIFT_MS_MAX = 1000;
/** Each point holds monotonic time, load, memory use and disk use. NaN means unknown. */
const VALUES_PER_POINT = 4;

/** Host facts that are checked for changes every minute. */
const WATCHED: Readonly<Record<string, (facts: StaticFacts) => string>> = {
  cores: ({ cpu }) => String(cpu.cores),
  memory: ({ memory_total }) => `${(memory_total / 2 ** 30).toFixed(1)} GiB`,
  kernel: ({ os }) => os.kernel,
  addresses: ({ addresses }) => addresses.map(({ address }) => address).join(", "),
  muster: ({ software_version }) => software_version,
};

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest" | "connected">;
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view" | "isAlive">;
  readonly inventory: Pick<Inventory, "current">;
  readonly clock: Clock;
  readonly groups: Pick<MeshGroupMetrics, "of">;
}

/**
 * Samples data that the agent already has once a minute and keeps 24 hours in memory (46 KB for the host's time
 * series). Timestamps are monotonic, so they stay ordered if the wall clock jumps.
 */
export class HistoryRecorder implements RecentHistory, Disposable {
  readonly #deps: Deps;
  /** Ring buffer of this host's load, memory and disk samples. */
  readonly #points = new Float64Array(TIME_SERIES_POINTS_MAX * VALUES_PER_POINT);
  #sampleCount = 0;
  #facts = new Map<MemberId, StaticFacts>();
  #changes: { peer: MemberId; ms: number; what: string; from: string; to: string }[] = [];
  #sizes = new Map<string, readonly { readonly ms: number; readonly nodes: number }[]>();
  #timer: Disposable | null = null;
  /** Wall clock minus monotonic clock. */
  #clockOffsetMs = -Infinity;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  start(): void {
    const { transport, clock } = this.#deps;
    RPC.curves.handle(transport, () => this.#ownCurves());
    RPC.roundTrips.handle(transport, ({ peers }) => ({ rtt_ms: this.#tripsTo(peers) }));
    const sample = (): void => {
      this.#points.set(this.#pointNow(), (this.#sampleCount % TIME_SERIES_POINTS_MAX) * VALUES_PER_POINT);
      this.#sampleCount += 1;
      this.#recordChanges();
      this.#recordSizes();
    };
    sample();
    this.#timer = clock.every(MINUTE_MS, sample);
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }

  async curves(host: MemberId): Promise<Curves> {
    return host === this.#deps.transport.self ? this.#ownCurves() : this.#request(host, RPC.curves, {});
  }

  changes(host: MemberId): HostChanges {
    this.#recordChanges();
    const own = this.#changes.filter(({ peer }) => peer === host);
    return {
      changes: own.map(({ ms, what, from, to }) => ({ at_ms: this.#toWallClock(ms), what, from, to })),
    };
  }

  sizes(cluster: string): Sizes {
    this.#recordSizes();
    const { clock } = this.#deps;
    const known = this.#sizes.get(cluster) ?? [];
    const nowMs = clock.monotonicMs();
    const all = [...known, { ms: nowMs, nodes: known.at(-1)?.nodes ?? 0 }];
    return {
      at_ms: all.map(({ ms }) => this.#toWallClock(Math.max(ms, nowMs - DAY_MS))),
      nodes: all.map(({ nodes }) => nodes),
    };
  }

  groupMetrics(group: Pick<ScalingGroup, "id" | "initAt">): Promise<GroupMetrics> {
    return this.#deps.groups.of(group);
  }

  async roundTrips(host: MemberId): Promise<RoundTrips> {
    const { transport, registry } = this.#deps;
    const { state } = registry;
    // Prefer connected peers for measuring round trips, since the others would have to be dialed.
    const near = new Set([host, transport.self, ...transport.connected(), ...state.members.keys()]);
    const uidOf = (peer: MemberId): number => state.members.get(peer)?.uid ?? 0;
    const peers = [...near].slice(0, ROUND_TRIP_HOSTS_MAX).toSorted((a, b) => uidOf(a) - uidOf(b));
    const rows = peers.map(async (peer) => {
      if (peer === transport.self) return this.#tripsTo(peers);
      const reported = await this.#request(peer, RPC.roundTrips, { peers }).catch(() => null);
      return peers.map((_to, at) => reported?.rtt_ms[at] ?? null);
    });
    return { hosts: peers.map((peer) => nameOf(state, peer)), rtt_ms: await Promise.all(rows) };
  }

  #tripsTo(peers: readonly MemberId[]): (number | null)[] {
    const { membership, transport } = this.#deps;
    return peers.map((peer) =>
      peer !== transport.self && membership.isAlive(peer) ? membership.view(peer).rttMs : null,
    );
  }

  #pointNow(): number[] {
    const { live, static: fixed } = this.#deps.inventory.current();
    const disks = live.storage.flatMap(({ size, free }) => (size && free !== null ? [1 - free / size] : []));
    const memory = 1 - live.memory_free / fixed.memory_total;
    return [this.#deps.clock.monotonicMs(), live.load[0], memory, Math.max(...disks)];
  }

  /** Returns this host's time series, ending with a sample taken now. */
  #ownCurves(): Curves {
    const count = Math.min(this.#sampleCount, TIME_SERIES_POINTS_MAX);
    const points: ArrayLike<number>[] = Array.from({ length: count }, (_, n) => {
      const at = ((this.#sampleCount - count + n) % TIME_SERIES_POINTS_MAX) * VALUES_PER_POINT;
      return this.#points.subarray(at, at + VALUES_PER_POINT);
    });
    points.push(this.#pointNow());
    const column = (at: number): (number | null)[] =>
      points.map(({ [at]: value = NaN }) => (Number.isFinite(value) ? Math.round(value * 1e4) / 1e4 : null));
    const at_ms = points.map(({ 0: ms = 0 }) => this.#toWallClock(ms));
    return { at_ms, load: column(1), memory_used: column(2), disk_used: column(3) };
  }

  #recordChanges(): void {
    const { transport, registry, membership, inventory, clock } = this.#deps;
    const known = new Map<MemberId, StaticFacts>();
    for (const peer of registry.state.members.keys()) {
      const before = this.#facts.get(peer);
      const reported = peer === transport.self ? inventory.current() : membership.view(peer).report?.facts;
      const now = reported?.static ?? before;
      if (now === undefined) continue;
      known.set(peer, now);
      if (before === undefined || before === now) continue;
      for (const [what, textOf] of Object.entries(WATCHED)) {
        const [from, to] = [textOf(before), textOf(now)];
        if (from !== to) this.#changes.push({ peer, ms: clock.monotonicMs(), what, from, to });
      }
    }
    this.#facts = known;
    this.#changes = this.#changes.slice(-HOST_CHANGES_MAX);
  }

  #recordSizes(): void {
    const { scalingGroups, groupNodes } = this.#deps.registry.state;
    const ms = this.#deps.clock.monotonicMs();
    const members = Map.groupBy(groupNodes.values(), ({ cluster }) => cluster);
    const sizes = scalingGroups.keys().map((id) => {
      const nodes = members.get(id)?.length ?? 0;
      const known = this.#sizes.get(id) ?? [];
      const all = known.at(-1)?.nodes === nodes ? known : [...known, { ms, nodes }];
      const recent = all.filter((_size, at) => (all[at + 1]?.ms ?? ms) > ms - DAY_MS);
      return [id, recent.slice(-SIZE_CHANGES_MAX)] as const;
    });
    this.#sizes = new Map(sizes);
  }

  #toWallClock(monotonicMs: number): number {
    const { clock } = this.#deps;
    const aheadMs = clock.now() - clock.monotonicMs();
    if (Math.abs(aheadMs - this.#clockOffsetMs) > DRIFT_MS_MAX) this.#clockOffsetMs = aheadMs;
    return Math.round(monotonicMs + this.#clockOffsetMs);
  }

  async #request<Request, Response>(host: MemberId, rpc: Rpc<Request, Response>, request: Request) {
    const { registry, membership } = this.#deps;
    if (!membership.isAlive(host))
      throw new AppError("peer_unreachable", { peer: nameOf(registry.state, host) });
    return queryHost(this.#deps, host, rpc, request, { timeoutMs: RESPONSE_MS_MAX });
  }
}
