import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SHUTDOWN_SILENCE_MS_MAX } from "#shared/lib/limits.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { updateTimingOf } from "#shared/scaling-groups/update-timing.ts";
import type { OpenRequests } from "./open-requests.ts";

const POLL_MS = 100;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Clock;
  readonly log: Log;
  readonly openRequests: Pick<OpenRequests, "hasRequests">;
}

/** Takes instances out of all load balancers before their own host stops them. That needs no leader. */
export class Withdrawals {
  readonly #deps: Deps;
  readonly #withdrawn = new Set<readonly string[]>();
  readonly #listeners = new Set<() => void>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  has(uuid: string): boolean {
    return this.#withdrawn.values().some((uuids) => uuids.includes(uuid));
  }

  /** Withdraws instances until the result is disposed. */
  withdraw(uuids: readonly string[]): Disposable {
    this.#withdrawn.add(uuids);
    this.#notify();
    return { [Symbol.dispose]: () => this.#withdrawn.delete(uuids) && this.#notify() };
  }

  /** Waits for the requests of withdrawn nodes, as long as their groups allow. */
  async awaitRequests(nodes: readonly GroupNode[], signal: AbortSignal): Promise<void> {
    const { registry, clock, log, openRequests } = this.#deps;
    const startedMs = clock.monotonicMs();
    const isAsked = (peer: MemberId): boolean => this.#isResponding(peer);
    const isAwaited = (node: GroupNode): boolean => {
      const group = registry.state.scalingGroups.get(node.cluster ?? "");
      if (group === undefined || !openRequests.hasRequests(group, node, isAsked)) return false;
      if (clock.monotonicMs() - startedMs < updateTimingOf(registry.state, group).drainS * 1000) return true;
      log.warn({ instance: node.name }, "an instance still has requests at the end of its drain timeout");
      return false;
    };
    for (let left = nodes.filter(isAwaited); left.length > 0; left = left.filter(isAwaited))
      await clock.sleep(POLL_MS, signal);
  }

  /** Calls `stop` once a group's instance has finished its requests, and at once for any other. */
  async afterRequests<T>(uuid: string, signal: AbortSignal, stop: () => Promise<T>): Promise<T> {
    const node = groupNodeOf(this.#deps.registry.state, uuid);
    if (node === undefined || this.has(uuid)) return stop();
    using _withdrawal = this.withdraw([uuid]);
    await this.awaitRequests([node], signal);
    return await stop();
  }

  /** Reports the withdrawn instances as `stopping`, which takes them out of the load balancers of every version. */
  withdrawFrom(reports: HostInstances): HostInstances {
    if (this.#withdrawn.size === 0) return reports;
    const withdrawn = new Set([...this.#withdrawn].flat());
    const instances = reports.instances.map((one) =>
      (one.state === "up" || one.isHeld) && withdrawn.has(one.uuid)
        ? { ...one, state: "stopping" as const }
        : one,
    );
    return { ...reports, instances };
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  #notify(): void {
    for (const listener of this.#listeners) listener();
  }

  /** A host that is left alone never declares the others dead, so their silence must end the wait. */
  #isResponding(peer: MemberId): boolean {
    const { liveness, report, lastSeenMsAgo } = this.#deps.membership.view(peer);
    if (liveness === "alive") return true;
    return report?.shutdown === undefined && (lastSeenMsAgo ?? Infinity) < SHUTDOWN_SILENCE_MS_MAX;
  }
}
