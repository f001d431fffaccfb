import type { Reinitializer } from "#agent/databases/data/replica-reinitializer.ts";
import {
  Diverged,
  EngineUnreachable,
  RestartRequired,
  type Engine,
} from "#agent/databases/engines/engine-interface.ts";
import type { ExitReason } from "#agent/databases/exit-reason.ts";
import type { LocalStateStore } from "#agent/databases/local-state.ts";
import { LEASE_TICK_MS, type LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { WAIT_ENDED } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { DiskLimits } from "#shared/databases/desired-state.ts";
import {
  primaryRoleOf,
  switchoverCommand,
  type Held,
} from "#shared/databases/ha/desired-replication-role.ts";
import { failsafeGrantorsOf } from "#shared/databases/ha/failsafe-lease.ts";
import type { Actions } from "#shared/databases/ha/step-types.ts";
import { ACTION_MS } from "#shared/databases/ha/timing.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS, ENGINE_RESTART_GRACE_MS } from "#shared/lib/limits.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { FailsafeDelegate } from "./failsafe-delegate.ts";
import type { FailsafeLeaseRpc } from "./failsafe-lease-rpc.ts";
import type { PortProbeRpc } from "./port-probe-rpc.ts";
import { awaitSuccessor } from "./peer-status.ts";

export interface ActionDeps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly uptimeMs: () => number;
  readonly log: Log;
  readonly setting: Pick<EngineSetting, "engine" | "managed" | "workDir">;
  readonly engine: Engine;
  readonly localState: LocalStateStore;
  readonly supervisor: Pick<Supervisor, "activityOf" | "hasEnded" | "kill">;
  readonly leaseManager: Pick<LeaseManager, "renew" | "nextRenewalInMs">;
  readonly failsafeLeases: Pick<FailsafeLeaseRpc, "request">;
  readonly portProbes: Pick<PortProbeRpc, "reachedFrom">;
  readonly failsafe: Pick<FailsafeDelegate, "set" | "flush" | "heldUntilMs">;
  readonly diskLimits?: () => DiskLimits | undefined;
  readonly reinitializer: Pick<
    Reinitializer,
    "pendingRequest" | "reinitialize" | "restore" | "restart" | "isEmpty"
  >;
  readonly exitReason?: Pick<ExitReason, "damage" | "clear">;
  /** Returns a node's report from its host's agent, or null if there is no response. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
  /** Describes which two databases in the node's replica set have diverged; null if none have. */
  readonly describeDivergence: (uuid: string) => Promise<string | null>;
}

type Params<T extends keyof Actions> = Parameters<Actions[T]>[0];
type Executors = {
  [T in keyof Actions]: (params: Params<T>, signal: AbortSignal) => Promise<ReturnType<Actions[T]>>;
};

/** Executes the actions that `step` decides on. They are documented in shared/databases/ha/step-types.ts. */
export class DatabaseActions implements Executors {
  readonly #deps: ActionDeps;
  /** When a long lease that the agent's previous run may have left ends. */
  readonly #inheritedLeaseEndsMs: number;
  #process = new AbortController();

  constructor(deps: ActionDeps) {
    this.#deps = deps;
    this.#inheritedLeaseEndsMs = deps.uptimeMs() + ENGINE_RESTART_GRACE_MS;
  }

  /** Keeps fallback options that were meant for the previous process from starting the new one. */
  cancelFallback(): void {
    this.#process.abort(new EngineUnreachable("the database process restarted"));
    this.#process = new AbortController();
  }

  probe() {
    return this.#deps.engine.report();
  }

  queryPeer({ node }: Params<"queryPeer">) {
    return this.#deps.reportOf(node);
  }

  probePorts({ replicaset, hosts }: Params<"probePorts">) {
    const reachedFrom = (host: MemberId) =>
      this.#deps.portProbes.reachedFrom(host, replicaset).catch(() => []);
    return Promise.all(hosts.map(async (host) => ({ host, reached: await reachedFrom(host) })));
  }

  async submit({ command, expect }: Params<"submit">, signal: AbortSignal) {
    // An announced replica may be promoted, so the watchdog must already require its grant.
    if (command.type === "master.synced") await this.#deps.failsafe.flush();
    const { result } = await this.#deps.registry.submit(command, {
      by: "agent",
      ...(expect && { expect }),
      timeoutMs: ACTION_MS,
      signal,
    });
    if (!result.ok) throw new Error("the replica set's primary has changed");
  }

  /** Asks the cluster quorum and, if that is slow, also all other replicas. */
  async acquireLease({ held, leaseMs, failsafe }: Params<"acquireLease">) {
    const { leaseManager, clock, uptimeMs } = this.#deps;
    const fromMs = uptimeMs();
    const done = new AbortController();
    const sources = [leaseManager.renew(leaseMs)];
    if (failsafe !== null)
      sources.push(
        clock.sleep(LEASE_TICK_MS, done.signal).then(() => this.#acquireFailsafeLease(held, failsafe)),
      );
    try {
      return { untilMs: await Promise.any(sources), nextInMs: leaseManager.nextRenewalInMs(fromMs) };
    } catch (error) {
      throw new Error((error as AggregateError).errors.map(errorMessage).join(", and "), { cause: error });
    } finally {
      done.abort(WAIT_ENDED);
    }
  }

  async extendLease({ held, untilMs }: Params<"extendLease">) {
    const isPromoted = await this.#deps.engine.renewLease({ term: held.term, untilMs });
    if (isPromoted) await this.#recordPromotion(held);
    return isPromoted;
  }

  async promote({ held, untilMs, after }: Params<"promote">) {
    // One attempt is short, so that its lease stays fresh.
    const { term, timeline } = held;
    const options = { after, lease: { term, untilMs }, timeoutMs: LEASE_TICK_MS };
    await this.#deps.engine.promote({ ...options, ...(timeline !== undefined && { timeline }) });
    await this.#recordPromotion(held);
  }

  async fence({ isHung, leaseEndsMs }: Params<"fence">) {
    const { engine, setting, supervisor, clock, uptimeMs } = this.#deps;
    // The watchdog must neither extend the lease nor lift the fence from now on.
    await this.#deps.failsafe.flush();
    try {
      if (!isHung) return await engine.fenceWrites();
    } catch (error) {
      if (!(error instanceof EngineUnreachable)) throw error;
    }
    // A database that is busy or short of CPU is left to its lease's expiry.
    const isAtWork = async () => (await supervisor.activityOf(setting.workDir))?.isRunnable === true;
    if (setting.managed && (isHung || !(await isAtWork())))
      await supervisor.kill(setting.workDir, { timeoutMs: ACTION_MS });
    else {
      const endsMs = Math.max(this.#inheritedLeaseEndsMs, leaseEndsMs + ENGINE_FENCE_MS);
      await clock.sleep(Math.max(ENGINE_LEASE_MS, endsMs - uptimeMs()));
    }
    return null;
  }

  /** Requests a switchover if a replica is in sync, or catches up within `waitMs`. */
  async handOver({ reason }: Params<"handOver">, signal: AbortSignal, waitMs = 0) {
    const { registry, self, localState, engine, log } = this.#deps;
    const { uuid: node, promoted } = localState.current;
    const held = primaryRoleOf(registry.state, node, self);
    if (held.type !== "holds" || held.term !== promoted?.term) return;
    const { replicaset, term } = held;
    const primary = { node, report: await engine.report() };
    const [best] = await awaitSuccessor(this.#deps, { replicaset, primary, waitMs, signal });
    if (best?.obstacle !== null || signal.aborted) return;
    await this.submit({ command: switchoverCommand(held, best.node, reason) }, signal);
    log.info({ replicaset, term, next: best.node, reason }, "switching over to another primary");
  }

  async restart({ reason }: Params<"restart">) {
    const { log, supervisor, setting } = this.#deps;
    log.warn({ reason }, "restarting a database");
    await supervisor.kill(setting.workDir, { timeoutMs: ACTION_MS });
  }

  async disconnectWriters() {
    await this.#deps.engine.disconnectWriters();
  }

  async configure({ assignment, upstream, fallback, sync }: Params<"configure">) {
    const { engine, localState, reinitializer, log } = this.#deps;
    const { replicaset, version } = assignment;
    const wasPrimary = localState.current.promoted?.replicaset === replicaset;
    for (const older of new Set([fallback, null])) {
      const desired = assignment.desiredState(upstream, older);
      if (desired === null) throw new Error("the replication source has left the replica set");
      const replicaSet = desired.replicaSet && {
        ...desired.replicaSet,
        ...(wasPrimary && { exists: true }),
        ...(sync !== "granted" && { sync }),
      };
      const changed = await engine
        .configure(
          { ...desired, replicaSet, ...this.#deps.diskLimits?.() },
          older === null ? undefined : this.#process.signal,
        )
        .catch(async (error: unknown) => {
          if (error instanceof RestartRequired) await reinitializer.restart();
          throw error;
        });
      if (changed.length > 0) log.info({ version, changed }, "applied the configuration to a database");
      await localState.change({ follows: { replicaset, master: upstream }, applied: older ?? version });
    }
  }

  async load({ assignment }: Pick<Params<"load">, "assignment">) {
    const { engine, localState, describeDivergence } = this.#deps;
    const { uuid } = localState.current;
    const own = assignment.desiredState(uuid);
    if (own !== null) await engine.load(own);
    return assignment.master === null ? describeDivergence(uuid) : null;
  }

  async stopConfirming({ assignment, term }: Params<"stopConfirming">) {
    const { engine, localState, registry } = this.#deps;
    const { replicaset } = assignment;
    const { uuid, follows, applied, stoppedConfirming: before } = localState.current;
    const incarnation = registry.state.cluster?.incarnation ?? 0;
    const isLater =
      before?.incarnation !== incarnation || before.replicaset !== replicaset || before.term < term;
    // The newest options may be rejected.
    const own = assignment.desiredState(uuid, applied);
    if (own === null) throw new Error("the replica has left the replica set");
    const [stored, stopped] = [
      localState.change({
        stoppedConfirming: isLater ? { replicaset, term, incarnation } : before,
        ...(follows?.replicaset === replicaset && { follows: { replicaset, master: uuid } }),
      }),
      engine.stopConfirming(own),
    ];
    await Promise.allSettled([stored, stopped]);
    await Promise.all([stored, stopped]);
  }

  async detach({ assignment, generation, canResync }: Params<"detach">) {
    const { engine, localState, reinitializer } = this.#deps;
    if (await reinitializer.isEmpty()) return localState.change({ generation });
    // Load the database before a resync, so that data held only in memory is retained too.
    if (reinitializer.pendingRequest === null) await this.load({ assignment });
    if (canResync) throw new Diverged("the replica's data predates the last restore from a backup");
    const own = assignment.desiredState(localState.current.uuid);
    if (own?.replicaSet)
      await engine.configure({
        ...own,
        replicaSet: { ...own.replicaSet, peers: [], exists: true, isOff: true },
      });
  }

  async restore({ job, generation }: Params<"restore">, signal: AbortSignal) {
    const obstacle = await this.#deps.reinitializer.restore(job, generation, signal);
    if (obstacle !== null) throw new Error(`the replica cannot restore the backup: ${obstacle}`);
  }

  async resync({ reason, primary, isDamaged }: Params<"resync">, signal: AbortSignal) {
    const { reinitializer, localState, clock, exitReason } = this.#deps;
    const obstacle = await reinitializer.reinitialize(reason, primary, signal, isDamaged);
    if (obstacle !== null) return obstacle;
    exitReason?.clear();
    if (isDamaged) await localState.change({ repairedMs: clock.now() });
    return null;
  }

  async #recordPromotion({ replicaset, term }: Held): Promise<void> {
    const { localState } = this.#deps;
    const { promoted, uuid } = localState.current;
    if (promoted?.replicaset === replicaset && promoted.term === term) return;
    await localState.change({ promoted: { replicaset, term }, follows: { replicaset, master: uuid } });
  }

  async #acquireFailsafeLease({ replicaset, term }: Held, announced: readonly string[]): Promise<number> {
    const { failsafeLeases, failsafe, registry, localState, uptimeMs } = this.#deps;
    const fromMs = uptimeMs();
    const others = failsafeGrantorsOf(registry.state, {
      replicaset,
      node: localState.current.uuid,
      announced,
    });
    if (others === null)
      throw new Error(
        "without cluster quorum, every replica must agree to extend the primary lease, but the list of replicas cannot be confirmed",
      );
    const requests = others.map(({ peer, node }) => failsafeLeases.request(peer, { node, replicaset, term }));
    if (!(await Promise.all(requests)).includes(false)) return fromMs + ENGINE_LEASE_MS - ENGINE_FENCE_MS;
    // The watchdog may have got the lease from hosts whose agents are down.
    const untilMs = await failsafe.heldUntilMs(term);
    if (untilMs > uptimeMs() + ENGINE_FENCE_MS) return untilMs;
    throw new Error(
      "not all replicas agreed to extend the primary lease, which is required while the cluster has no quorum",
    );
  }
}
