import { Type } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { GroupMetrics } from "#shared/contract/dashboard.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { HostLoad, sumOfHosts } from "#shared/scaling-groups/metric-history.ts";

/** The time for all hosts together. */
const RESPONSE_MS_MAX = 5000;
const CONCURRENT_REQUESTS_MAX = 32;
/** A result is reused for this time per host, so an agent sends at most ten requests a second for a group. */
const FRESH_MS_PER_HOST = 100;

const GROUP_LOAD = defineRpc("host.group_load", "bulk", {
  request: Type.Object({ group: Type.String({ maxLength: 128 }) }),
  response: HostLoad,
});

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "isAlive">;
  readonly clock: Pick<Clock, "now" | "monotonicMs">;
  readonly own: { of(group: string): HostLoad };
}

/** Adds up the hosts' records of a scaling group when a client asks. They change too often to be gossiped. */
export class MeshGroupMetrics {
  readonly #deps: Deps;
  readonly #results = new Map<string, { readonly metrics: Promise<GroupMetrics>; staleMs: number }>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  start(): void {
    GROUP_LOAD.handle(this.#deps.transport, ({ group }) => this.#deps.own.of(group));
  }

  of(group: Pick<ScalingGroup, "id" | "initAt">): Promise<GroupMetrics> {
    const { registry, clock } = this.#deps;
    for (const [id, { staleMs }] of this.#results)
      if (staleMs <= clock.monotonicMs()) this.#results.delete(id);
    const known = this.#results.get(group.id);
    if (known !== undefined) return known.metrics;
    const metrics = this.#collect(group).finally(() => {
      result.staleMs = clock.monotonicMs() + FRESH_MS_PER_HOST * registry.state.members.size;
    });
    const result = { metrics, staleMs: Infinity };
    this.#results.set(group.id, result);
    return metrics;
  }

  /** Asks every host, because any of them may have had an instance or a load balancer within the hour. */
  async #collect({ id, initAt }: Pick<ScalingGroup, "id" | "initAt">): Promise<GroupMetrics> {
    const { registry, clock } = this.#deps;
    const members = [...registry.state.members.values()];
    const deadlineMs = clock.monotonicMs() + RESPONSE_MS_MAX;
    const loads = new Map<MemberId, HostLoad>();
    const pending = members.values();
    const askNext = async (): Promise<void> => {
      for (const { peer } of pending) {
        const load = await this.#loadOn(peer, id, Math.floor(deadlineMs - clock.monotonicMs()));
        if (load !== null) loads.set(peer, load);
      }
    };
    await Promise.all(Array.from({ length: CONCURRENT_REQUESTS_MAX }, askNext));
    return {
      ...sumOfHosts([...loads.values()], { nowMs: clock.now(), createdMs: initAt }),
      not_reached: members.flatMap(({ name, peer }) => (loads.has(peer) ? [] : name)).toSorted(),
    };
  }

  async #loadOn(peer: MemberId, group: string, timeoutMs: number): Promise<HostLoad | null> {
    const { transport, membership, own } = this.#deps;
    if (peer === transport.self) return own.of(group);
    if (!membership.isAlive(peer) || timeoutMs <= 0) return null;
    return GROUP_LOAD.call(transport, peer, { group }, { timeoutMs }).catch(() => null);
  }
}
