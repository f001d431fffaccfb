import { join } from "node:path";

import type { ShardingDriver } from "#agent/databases/engines/sharding-interface.ts";
import { EngineUnreachable, type Engine } from "#agent/databases/engines/engine-interface.ts";
import type { LocalStateStore } from "#agent/databases/local-state.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { dedicatedRouterOf } from "#shared/databases/ha/desired-replication-role.ts";
import { ACTION_MS, POLL_MS } from "#shared/databases/ha/timing.ts";
import {
  admit,
  awaitsBuckets,
  pendingBucketsOf,
  type Admission,
} from "#shared/databases/sharding/shard-admission.ts";
import { actualPrimaryOf, shardingOf, shardOfNode } from "#shared/databases/sharding/vshard-config.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { shardsOf } from "#shared/registry/queries/sharding.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

/** Unchanged sharding is reapplied this often, because the database may have restarted or loaded vshard. */
const REAPPLY_INTERVAL_MS = 10_000;
/** While something is pending, checks start at this interval and then slow down. */
const FIRST_RECHECK_MS = POLL_MS / 4;
const NOT_READY: Admission = { isReady: false };

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly openLogins: DecryptLogins;
  readonly clock: Clock;
  readonly log: Log;
  readonly localState: LocalStateStore;
  readonly engine: Pick<Engine, "report">;
  readonly sharding: ShardingDriver;
  /** Returns a node's report from its host's agent, or null if there is no response. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
  readonly describeOtherOwner: (uuid: string) => string | null;
}

/** Reconciles a Tarantool's part in the sharded cluster. Without vshard, it writes a file for the application. */
export class Sharder implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #uuid: string;
  readonly #file: string;
  readonly #loop: Loop;
  #published = "";
  #admission = NOT_READY;
  #wokenMs = 0;
  /** The configuration version that a dedicated router runs with. */
  applied: number | null = null;
  /** Why the newest sharding configuration is not applied. */
  error: string | null = null;

  constructor(deps: Deps, { uuid, workDir }: { readonly uuid: string; readonly workDir: string }) {
    this.#deps = deps;
    this.#uuid = uuid;
    this.#file = join(workDir, "sharding.json");
    this.#loop = new Loop(deps, (signal) => this.#iterate(signal), {
      onError: (err) => deps.log.error({ err }, "failed to reconcile a database's sharding"),
    });
  }

  start(): void {
    this.wake();
    this.#loop.start();
  }

  wake(): void {
    this.#wokenMs = this.#deps.clock.monotonicMs();
    this.#loop.wake();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#loop[Symbol.asyncDispose]();
  }

  async #iterate(signal: AbortSignal): Promise<number> {
    const { clock, log, describeOtherOwner } = this.#deps;
    if (describeOtherOwner(this.#uuid) !== null) return REAPPLY_INTERVAL_MS;
    const errors: unknown[] = [];
    // A router whose options are rejected must still learn of failovers.
    await this.#configureRouter().catch((error: unknown) => void errors.push(error));
    const isSettled = await this.#reconcile(signal).catch((error: unknown) => void errors.push(error));
    const [error = null] = errors.filter((one) => !(one instanceof EngineUnreachable)).map(errorMessage);
    if (error !== null && error !== this.error && !signal.aborted)
      log.warn({ reason: error }, "failed to apply the sharding configuration");
    this.error = error;
    if (errors.some((one) => one instanceof EngineUnreachable)) return POLL_MS;
    const recheckMs = FIRST_RECHECK_MS + (clock.monotonicMs() - this.#wokenMs) / 10;
    return isSettled === true ? REAPPLY_INTERVAL_MS : Math.min(REAPPLY_INTERVAL_MS, Math.round(recheckMs));
  }

  async #configureRouter(): Promise<void> {
    const { registry, localState, openLogins, sharding } = this.#deps;
    const { follows, isRouter = false } = localState.current;
    const router = dedicatedRouterOf(
      registry.state,
      { uuid: this.#uuid, formerSet: follows?.replicaset },
      openLogins,
    );
    if (router !== null && !isRouter) await localState.change({ isRouter: true });
    if (router !== null) await sharding.configureRouter(router.desired);
    this.applied = router?.version ?? null;
  }

  /** Returns whether nothing is pending. */
  async #reconcile(signal: AbortSignal): Promise<boolean> {
    const { registry, sharding, openLogins } = this.#deps;
    const { isReady, creates } = this.#admission;
    this.#admission = NOT_READY;
    const desired = shardingOf(registry.state, this.#uuid, openLogins);
    if (desired === null) return true;
    const set = shardOfNode(registry.state, this.#uuid);
    const isBootstrapping = pendingBucketsOf(registry.state, set?.uuid ?? "") !== undefined;
    const request = { ...desired, isReady, isBootstrapping, ...(isBootstrapping && creates && { creates }) };
    const outcome = await sharding.shard(request);
    if (outcome.problem !== undefined) throw new Error(outcome.problem);
    if (outcome.is_starting === true) return false;
    if (outcome.has_vshard !== true) {
      if (Object.keys(desired.roles).length > 0)
        await this.#publish(`${JSON.stringify(desired.roles, null, 2)}\n`);
      return true;
    }
    if (set === undefined || actualPrimaryOf(registry.state, set) !== this.#uuid) return true;
    if (outcome.is_master !== true) return false;
    if (outcome.has_created === true)
      await this.#submit({ type: "sharding.bootstrapped", replicaset: set.uuid }, signal);
    return (await this.#admit(set, signal)) && !isBootstrapping;
  }

  /** Decides what the next request asks of the shard. Returns whether the shard needs no further decision. */
  async #admit(set: ReplicaSet, signal: AbortSignal): Promise<boolean> {
    const { registry, engine, reportOf } = this.#deps;
    const { configVersions: version } = registry.state.topicVersions;
    const own = { set, report: await engine.report() };
    const isWaiting = awaitsBuckets(registry.state, own);
    const all = await Promise.all(
      (isWaiting ? shardsOf(registry.state) : []).map(async (one) =>
        one.uuid === set.uuid
          ? own
          : { set: one, report: await reportOf(actualPrimaryOf(registry.state, one) ?? "") },
      ),
    );
    if (registry.state.topicVersions.configVersions !== version) return false;
    this.#admission = admit(registry.state, own, all);
    if (this.#admission.command !== undefined) await this.#submit(this.#admission.command, signal);
    return !isWaiting && own.report.sharding?.storage?.schema !== "pending";
  }

  async #submit(command: Command, signal: AbortSignal): Promise<void> {
    await this.#deps.registry.submit(command, { by: "agent", timeoutMs: ACTION_MS, signal });
  }

  /** Writes sharding.json with owner-only permissions, because it contains logins. */
  async #publish(text: string): Promise<void> {
    if (text === this.#published) return;
    await writeFileAtomic(this.#file, text, 0o600);
    this.#published = text;
  }
}
