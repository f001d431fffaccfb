import { isDeepStrictEqual } from "node:util";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Loop } from "#agent/lib/wakeable-loop.ts";
import type { Engine } from "#agent/databases/engines/engine-interface.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { primaryRoleOf, type Held } from "#shared/databases/ha/desired-replication-role.ts";
import { handoverChoices, whyExcluded } from "#shared/databases/ha/promotion-candidates.ts";
import { startPositionToRecord, hasCaughtUp, InSyncReplicas } from "#shared/databases/ha/in-sync-replicas.ts";
import { appliedSetMembers } from "#shared/databases/ha/replica-set-members.ts";

const POLL_INTERVAL_MS = 2000;
const LAGGING_POLL_INTERVAL_MS = 1000;
const CATCH_UP_POLL_INTERVAL_MS = 50;
/** The in-sync monitor's interval while this database is not the primary. A registry change wakes it earlier. */
const IDLE_MS = 60_000;
const SUBMIT_MS = 5000;
/** The first rules level at which the registry records in-sync replicas. */
const REQUIRED_LEVEL = 3;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly self: MemberId;
  /** Returns a node's report from its host's agent, or null if there is no response. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
  readonly clock: Clock;
  readonly log: Log;
  readonly engine: Pick<Engine, "report">;
  /** Receives the reason why the primary rejects writes, or null if it accepts them. */
  readonly onWriteError: (reason: string | null) => void;
}

/** While a database is the primary, records in the registry which replicas are in sync and could replace it. */
export class InSyncMonitor implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #uuid: string;
  readonly #loop: Loop;
  #tracking: {
    readonly term: number;
    readonly tracker: InSyncReplicas;
    readonly reported: Set<string>;
  } | null = null;

  constructor(deps: Deps, { uuid }: { readonly uuid: string }) {
    this.#deps = deps;
    this.#uuid = uuid;
    this.#loop = new Loop(deps, (signal) => this.#reconcile(signal));
  }

  start(): void {
    this.#loop.start();
  }

  wake(): void {
    this.#loop.wake();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#loop[Symbol.asyncDispose]();
  }

  /** All replicas reported to the registry as in sync in this term, including reports not yet applied locally. */
  get reported(): ReadonlySet<string> {
    return this.#tracking?.reported ?? new Set();
  }

  /** Returns the best promotable replica, or null. Waits up to `waitMs` for a reachable one to catch up. */
  async bestCandidate(waitMs = 0): Promise<string | null> {
    const { clock, engine, registry, reportOf } = this.#deps;
    const held = this.#held();
    if (held === null) return null;
    const untilMs = clock.monotonicMs() + waitMs;
    const primary = { node: this.#uuid, report: await engine.report() };
    const set = appliedSetMembers(registry.state, held.replicaset);
    const others = set.setMembers.filter(
      (member) => member.node !== this.#uuid && whyExcluded(member) === null,
    );
    for (;;) {
      const candidates = others.map(async (member) => ({ ...member, report: await reportOf(member.node) }));
      const choices = handoverChoices(await Promise.all(candidates), set, primary);
      const best = choices.find(({ obstacle }) => obstacle === null);
      if (best !== undefined) return best.node;
      const mayCatchUp = choices.some(({ obstacle }) => obstacle?.isBehind === true);
      if (!mayCatchUp || clock.monotonicMs() >= untilMs) return null;
      await clock.sleep(CATCH_UP_POLL_INTERVAL_MS);
    }
  }

  async #reconcile(signal: AbortSignal): Promise<number> {
    const { clock, log, registry } = this.#deps;
    const held = this.#held();
    if (held === null) {
      this.#tracking = null;
      return IDLE_MS;
    }
    try {
      const own = await this.#deps.engine.report();
      if (!own.takesWrites) return LAGGING_POLL_INTERVAL_MS;
      this.#deps.onWriteError(own.refuses ?? null);
      if (registry.state.level < REQUIRED_LEVEL) return POLL_INTERVAL_MS;
      const { term, replicaset } = held;
      const { synced: before, among, began: recordedStart } = registry.state.masters.get(replicaset) ?? {};
      const { setMembers } = appliedSetMembers(registry.state, replicaset);
      const others = setMembers.filter(({ node }) => node !== this.#uuid);
      const nodes = others.map(({ node }) => node);
      // Before the first report any replica may be promoted, so each gets a grace period to prove it is in sync.
      if (this.#tracking?.term !== term)
        this.#tracking = {
          term,
          tracker: new InSyncReplicas(before ?? nodes, clock.monotonicMs()),
          reported: new Set(),
        };
      const { tracker } = this.#tracking;
      await Promise.all(
        others.map(async (member) => {
          const report = await this.#deps.reportOf(member.node);
          if (hasCaughtUp(member.engine, report, own)) tracker.markInSync(member.node, clock.monotonicMs());
        }),
      );
      const synced = tracker.inSyncAmong(nodes, clock.monotonicMs());
      for (const node of nodes) this.#tracking.reported.add(node);
      const began = others[0] && startPositionToRecord(others[0].engine, own, recordedStart?.at);
      const isUpToDate = isDeepStrictEqual([synced, nodes, began], [before, among, undefined]);
      if (!isUpToDate && !signal.aborted) {
        const members = { nodes: [...synced], among: nodes };
        await registry.submit(
          { type: "master.synced", replicaset, term, ...members, ...(began && { began }) },
          { by: "agent", timeoutMs: SUBMIT_MS, signal },
        );
      }
      return synced.length < nodes.length ? LAGGING_POLL_INTERVAL_MS : POLL_INTERVAL_MS;
    } catch (err) {
      if (!signal.aborted) log.debug({ err }, "cannot determine which replicas are in sync");
      return LAGGING_POLL_INTERVAL_MS;
    }
  }

  #held(): Held | null {
    const { registry, self } = this.#deps;
    const now = primaryRoleOf(registry.state, this.#uuid, self);
    return now.type === "holds" ? now : null;
  }
}
