import { isDeepStrictEqual } from "node:util";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Rounds } from "#agent/supervision/rounds.ts";
import type { Engine } from "#agent/databases/engines/engine.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport } from "#shared/model/engines.ts";
import { mastershipOf, type Mastership } from "#shared/databases/assignment.ts";
import { handoverChoices, whyExcluded } from "#shared/databases/candidates.ts";
import { beginningOf, hasAll, Heirs } from "#shared/databases/heirs.ts";
import { appliedSeats } from "#shared/databases/seats.ts";
import type { Seat } from "#shared/databases/set-view.ts";

/** Interval between queries of the replicas' positions. */
const LOOK_EVERY_MS = 2000;
/** Poll interval while a replica is lagging. */
const BEHIND_EVERY_MS = 1000;
/** Poll interval while a switchover waits for a replica to catch up. */
const AGAIN_MS = 50;
/** Poll interval while this database is not the primary. A registry change wakes the loop earlier. */
const IDLE_MS = 60_000;
const SUBMIT_MS = 5000;
/** The first rules level at which the registry records in-sync replicas. */
const LEVEL = 3;

type Held = Extract<Mastership, { type: "holds" }>;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  /** This host's member id. */
  readonly self: MemberId;
  /** Returns a node's report from its host's agent, or null if there is no response. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
  readonly clock: Clock;
  readonly log: Log;
  readonly engine: Pick<Engine, "report">;
  /** Receives the reason why the primary rejects writes, or null if it accepts them. */
  readonly refuses: (reason: string | null) => void;
}

/** While a database is the primary, records in the registry which replicas are in sync and could replace it. */
export class HeirWatch implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #uuid: string;
  readonly #rounds: Rounds;
  #heirs: { readonly term: number; readonly known: Heirs; readonly told: Set<string> } | null = null;

  constructor(deps: Deps, { uuid }: { readonly uuid: string }) {
    this.#deps = deps;
    this.#uuid = uuid;
    this.#rounds = new Rounds(deps, (signal) => this.#round(signal));
  }

  start(): void {
    this.#rounds.start();
  }

  /** Triggers a check after a registry or database change. */
  wake(): void {
    this.#rounds.wake();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#rounds[Symbol.asyncDispose]();
  }

  /** All replicas reported to the registry in this term, including reports not yet applied locally. */
  get told(): ReadonlySet<string> {
    return this.#heirs?.told ?? new Set();
  }

  /**
   * Returns the best replica that can be promoted immediately, or null.
   *
   * @param waitMs How long to wait for a reachable replica to catch up.
   */
  async next(waitMs = 0): Promise<string | null> {
    const { clock, engine, registry, reportOf } = this.#deps;
    const held = this.#held();
    if (held === null) return null;
    const untilMs = clock.monotonicMs() + waitMs;
    const primary = { node: this.#uuid, report: await engine.report() };
    const set = appliedSeats(registry.state, held.replicaset);
    const others = set.seats.filter((seat) => seat.node !== this.#uuid && whyExcluded(seat) === null);
    for (;;) {
      const asked = others.map(async (seat) => ({ ...seat, report: await reportOf(seat.node) }));
      const choices = handoverChoices(await Promise.all(asked), set, primary);
      const best = choices.find(({ obstacle }) => obstacle === null);
      if (best !== undefined) return best.node;
      const mayCatchUp = choices.some(({ obstacle }) => obstacle?.isBehind === true);
      if (!mayCatchUp || clock.monotonicMs() >= untilMs) return null;
      await clock.sleep(AGAIN_MS);
    }
  }

  async #round(signal: AbortSignal): Promise<number> {
    const { clock, log, registry } = this.#deps;
    const held = this.#held();
    if (held === null) {
      this.#heirs = null;
      return IDLE_MS;
    }
    try {
      const own = await this.#deps.engine.report();
      if (!own.takesWrites) return BEHIND_EVERY_MS;
      this.#deps.refuses(own.refuses ?? null);
      if (registry.state.level < LEVEL) return LOOK_EVERY_MS;
      const { term, replicaset } = held;
      const { synced: before, among, began: noted } = registry.state.masters.get(replicaset) ?? {};
      const others = this.#others(replicaset);
      const nodes = others.map(({ node }) => node);
      // Before the first report any replica may be promoted, so each gets a grace period to prove it is in sync.
      if (this.#heirs?.term !== term)
        this.#heirs = { term, known: new Heirs(before ?? nodes, clock.monotonicMs()), told: new Set() };
      const { known } = this.#heirs;
      await Promise.all(
        others.map(async (seat) => {
          const report = await this.#deps.reportOf(seat.node);
          if (hasAll(seat.engine, report, own)) known.saw(seat.node, clock.monotonicMs());
        }),
      );
      const synced = known.among(nodes, clock.monotonicMs());
      for (const node of nodes) this.#heirs.told.add(node);
      const began = others[0] && beginningOf(others[0].engine, own, noted?.at);
      const isKnown = isDeepStrictEqual([synced, nodes, began], [before, among, undefined]);
      if (!isKnown && !signal.aborted) {
        await registry.submit(
          {
            type: "master.synced",
            replicaset,
            term,
            nodes: [...synced],
            among: nodes,
            ...(began && { began }),
          },
          { by: "agent", timeoutMs: SUBMIT_MS, signal },
        );
      }
      return synced.length < nodes.length ? BEHIND_EVERY_MS : LOOK_EVERY_MS;
    } catch (err) {
      if (!signal.aborted) log.debug({ err }, "cannot determine which replicas are in sync");
      return BEHIND_EVERY_MS;
    }
  }

  #held(): Held | null {
    const { registry, self } = this.#deps;
    const now = mastershipOf(registry.state, this.#uuid, self);
    return now.type === "holds" ? now : null;
  }

  /** Returns the replica set's other active members. */
  #others(replicaset: string): readonly Seat[] {
    const { seats } = appliedSeats(this.#deps.registry.state, replicaset);
    return seats.filter(({ node }) => node !== this.#uuid);
  }
}
