import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { BalancerTraffic } from "#agent/ports/instances.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import {
  addLoad,
  LoadHistory,
  NO_LOAD,
  type HostLoad,
  type Load,
} from "#shared/scaling-groups/metric-history.ts";

export const SAMPLE_EVERY_MS = 10_000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns no pools if the load balancer does not run or respond. */
  readonly traffic: () => Promise<readonly BalancerTraffic[]>;
  /** Returns the last measurements of this host's instances. */
  readonly usage: () => readonly {
    readonly uuid: string;
    readonly busy?: number;
    readonly memory?: number;
  }[];
}

/** Records the requests that this host passes to each scaling group, and what the group's instances use here. */
export class GroupLoadSampler implements Disposable {
  readonly #deps: Deps;
  readonly #history = new LoadHistory();
  readonly #loop: Loop;
  /** The last counters that the load balancer reported, by pool. */
  #counters: ReadonlyMap<string, BalancerTraffic> = new Map();
  #sampledMs = 0;
  #startedAt = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    const onError = (err: unknown): void => deps.log.warn({ err }, "failed to sample the scaling groups");
    this.#loop = new Loop(deps, () => this.#sample(), { everyMs: SAMPLE_EVERY_MS, onError });
  }

  start(): void {
    this.#sampledMs = this.#deps.clock.monotonicMs();
    this.#startedAt = this.#deps.clock.now();
    this.#loop.start();
  }

  [Symbol.dispose](): void {
    this.#loop[Symbol.dispose]();
  }

  of(group: string): HostLoad {
    return this.#history.of(group, this.#deps.clock.now());
  }

  async #sample(): Promise<void> {
    const { registry, clock, traffic, usage } = this.#deps;
    const pools = registry.state.scalingGroups.size === 0 ? [] : await traffic();
    const seconds = (clock.monotonicMs() - this.#sampledMs) / 1000;
    if (seconds <= 0) return;
    this.#sampledMs = clock.monotonicMs();
    const loads = new Map<string, Load>();
    const add = (group: string | null | undefined, load: Load, weight: number): void => {
      if (group && registry.state.scalingGroups.has(group))
        loads.set(group, addLoad(loads.get(group) ?? NO_LOAD, load, weight));
    };
    for (const pool of pools) {
      const counted = this.#sinceLastReading(pool);
      if (counted.requests + counted.errors > 0) add(pool.workload, counted, 1 / seconds);
    }
    if (pools.length > 0) this.#counters = new Map(pools.map((one) => [one.pool, one]));
    for (const { uuid, busy: cpus = 0, memory: memoryBytes = 0 } of usage())
      add(groupNodeOf(registry.state, uuid)?.cluster, { ...NO_LOAD, cpus, memoryBytes }, 1);
    this.#history.record(clock.now(), seconds, loads);
  }

  /** A new worker counts from zero. The first one that the agent sees may have counted an older group for months. */
  #sinceLastReading(now: BalancerTraffic): Load {
    const { worker = now.worker } = this.#counters.values().next().value ?? {};
    const { initAt = 0 } = this.#deps.registry.state.scalingGroups.get(now.workload ?? "") ?? {};
    const unseen = initAt > this.#startedAt ? null : now;
    const before = worker === now.worker ? (this.#counters.get(now.pool) ?? unseen) : null;
    const increaseOf = (count: (one: BalancerTraffic) => number): number =>
      Math.max(0, count(now) - (before === null ? 0 : count(before)));
    const requests = increaseOf((one) => one.requests);
    // The load balancer's own 502, 503 and 504 are among the responses.
    const errors = increaseOf((one) => one.responses["5xx"] ?? one.errors);
    const timed = now.responseMs === null ? 0 : requests;
    return { ...NO_LOAD, requests, errors, timed, responseMs: timed * (now.responseMs?.mean ?? 0) };
  }
}
