import { raceAbort, raceTimeout } from "#agent/lib/timeouts.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { hasActiveSiblingElsewhere } from "#shared/scaling-groups/active-siblings.ts";
import { liveReportOf } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { SHUTDOWN_HANDOVER_MS_MAX, SHUTDOWN_MS_MAX, SHUTDOWN_STOP_MS_MAX } from "#shared/lib/limits.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";
import { stopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";
import type { ShutdownNotice } from "#shared/model/shutdown-notice.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { isQuorumGone, switchVolumesOver, type SwitchoverDeps } from "./volume-switchover.ts";

const POLL_MS = 100;
const TRANSFER_ATTEMPT_MS = 5000;

interface Deps extends SwitchoverDeps {
  readonly registry: SwitchoverDeps["registry"] & Pick<Registry, "transferLeadership">;
  /** Resolves once this host's primaries have successors on hosts that stay, or cannot get any. */
  readonly handOverPrimaries: (isStaying: (peer: MemberId) => boolean, signal: AbortSignal) => Promise<void>;
  /** Takes instances out of the load balancers. Each withdrawal also publishes this host's report. */
  readonly withdrawals: {
    has(uuid: string): boolean;
    withdraw(uuids: readonly string[]): unknown;
    awaitRequests(nodes: readonly GroupNode[], signal: AbortSignal): Promise<void>;
  };
}

/**
 * Moves this host's roles, traffic and volumes away before it reboots or powers off. The whole agent keeps running meanwhile,
 * and nothing is recorded that the next boot would have to undo.
 */
export class HostShutdown {
  /** Set from the start of the shutdown, for this host's report. */
  notice: ShutdownNotice | null = null;
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Resolves when the host may go down, or its time limits have passed. Never rejects. */
  async prepare(notice: ShutdownNotice): Promise<void> {
    const { clock, log, registry, withdrawals } = this.#deps;
    log.info({ ...notice }, "the host is shutting down; moving its roles and requests away");
    this.notice = notice;
    const startedMs = clock.monotonicMs();
    await this.#attempt("prepare the shutdown", SHUTDOWN_MS_MAX, async (signal) => {
      const covered = this.#ownNodes().filter((node) => hasActiveSiblingElsewhere(registry.state, node));
      await Promise.all([
        this.#drain(covered, signal),
        this.#attempt("hand over this host's roles", SHUTDOWN_HANDOVER_MS_MAX, (limit) =>
          this.#handOver(limit),
        ),
      ]);
      // A group's last instances serve as long as possible, also the requests that the others finish.
      const last = this.#ownNodes().filter(({ instance }) => !withdrawals.has(instance));
      await this.#drain(last, signal);
    });
    await this.#attempt("stop the instances", SHUTDOWN_STOP_MS_MAX, async (signal) => {
      const switching = switchVolumesOver(this.#deps, signal);
      // The volumes' users may need the other instances while they stop, but must not use up those instances' time.
      await raceTimeout(clock, SHUTDOWN_HANDOVER_MS_MAX, switching, () => undefined);
      await Promise.all([switching, this.#stopInstances(signal)]);
    });
    log.info({ ms: Math.round(clock.monotonicMs() - startedMs) }, "the host is ready to shut down");
  }

  async #attempt(step: string, limitMs: number, work: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const { clock, log } = this.#deps;
    await raceTimeout(clock, limitMs, work, () => {
      throw new Error(`not finished within ${limitMs / 1000} s`);
    }).catch((err: unknown) => log.warn({ step, err }, "gave up a step of the host's shutdown"));
  }

  async #handOver(signal: AbortSignal): Promise<void> {
    const { registry, clock, log, handOverPrimaries } = this.#deps;
    const isStaying = (peer: MemberId): boolean => this.#isStaying(peer);
    const moveRoles = async (): Promise<void> => {
      // Leadership moves first, so that a slow host does not also commit its own switchovers.
      while (registry.status().role === "leader" && registry.status().config.voters.some(isStaying)) {
        await raceAbort(registry.transferLeadership(TRANSFER_ATTEMPT_MS), signal);
        await clock.sleep(POLL_MS, signal);
      }
      log.info({ role: registry.status().role }, "handing over this host's primaries");
      await handOverPrimaries(isStaying, signal);
    };
    await Promise.race([moveRoles(), this.#rejectWithoutQuorum(signal)]);
  }

  async #rejectWithoutQuorum(signal: AbortSignal): Promise<never> {
    const { registry, clock } = this.#deps;
    for (;;) {
      await clock.sleep(POLL_MS, signal);
      if (isQuorumGone(registry)) throw new Error("the cluster has no quorum");
    }
  }

  #drain(nodes: readonly GroupNode[], signal: AbortSignal): Promise<void> {
    const { withdrawals } = this.#deps;
    withdrawals.withdraw(nodes.map(({ instance }) => instance));
    return withdrawals.awaitRequests(nodes, signal);
  }

  /**
   * Stops the instances that have a stop timeout. systemd, which stops the others, does not know that time, and their
   * leases would end soon after the agent.
   */
  async #stopInstances(signal: AbortSignal): Promise<void> {
    const { registry, self, stopInstance, withdrawals } = this.#deps;
    const own = instancesOn(registry.state, self).instances.filter(
      (one) => one.host === self && stopTimeoutOf(registry.state, one) !== undefined,
    );
    withdrawals.withdraw(own.map(({ uuid }) => uuid));
    await Promise.allSettled(own.map(({ uuid }) => stopInstance(uuid, signal)));
  }

  #ownNodes(): readonly GroupNode[] {
    const { groupNodes, instances } = this.#deps.registry.state;
    return groupNodes
      .values()
      .filter(({ instance, port }) => port !== null && instances.get(instance)?.host === this.#deps.self)
      .toArray();
  }

  #isStaying(peer: MemberId): boolean {
    const { registry, membership, self } = this.#deps;
    const report = liveReportOf({ registry: registry.state, membership }, peer);
    return peer !== self && report !== null && report.shutdown === undefined;
  }
}
