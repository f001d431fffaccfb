import { randomInt } from "node:crypto";

import type { Clock } from "#agent/ports/clock.ts";
import type { Controller, ControllerView } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Prng } from "#shared/lib/prng.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import { plansFor, type Plans } from "#shared/planner/job-planner.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { Expectation } from "#shared/registry/command-envelope.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";
import { PlacementLock } from "./placement-lock.ts";

/**
 * After this many conflicts with concurrent changes, plans are submitted without preconditions. Their commands are
 * still validated individually.
 */
const CONFLICTS_MAX = 8;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "state" | "onChange">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Pick<Clock, "now">;
  readonly log: Log;
  readonly placing?: PlacementLock;
}

/**
 * Expands a job's order into concrete steps when the job reaches it. One log entry replaces orders with their plans, so
 * planning is atomic and never repeated after a leader change.
 */
export class Planner implements Controller {
  readonly #deps: Deps;
  readonly #placementLock: PlacementLock;
  #isChanging = false;
  #conflicts = 0;
  /** Schedules another run of the job planner. Null while this agent is not the leader. */
  #runAgain: ControllerView["runAgain"] | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#placementLock = deps.placing ?? new PlacementLock();
    deps.registry.onChange((changes) => {
      const isRelevant = changes.some(({ topic }) => topic === "jobs" || topic === SCALING_GROUPS_TOPIC);
      if (isRelevant && this.#runAgain !== null && hasOrders(deps.registry.state)) this.#runAgain(0);
    });
  }

  run({ state, runAgain }: Pick<ControllerView, "state" | "runAgain">): void {
    this.#runAgain = runAgain;
    if (this.#isChanging || !this.#placementLock.isFree(this) || !hasOrders(state)) return;
    const { membership, clock } = this.#deps;
    const clusterView = { registry: state, membership };
    const found = plansFor({ clusterView, at: clock.now(), random: new Prng(randomInt(2 ** 32)) });
    if (found === null) return;
    const expect = this.#conflicts < CONFLICTS_MAX ? found.expect : [];
    this.#isChanging = true;
    this.#placementLock.acquire(this);
    void this.#plan({ ...found, expect }).finally(() => {
      this.#isChanging = false;
      this.#placementLock.release();
      this.#runAgain?.(0);
    });
  }

  reset(): void {
    this.#runAgain = null;
    this.#conflicts = 0;
  }

  async #plan(all: Plans): Promise<void> {
    const refusal = await this.#submit({ type: "job.plans", ...all });
    if (refusal === null || refusal.kind === "precondition_failed") return;
    // Submitting the plans one at a time isolates the invalid one.
    const [plan] = all.plans;
    if (plan === undefined) return;
    const { id, turn, steps } = plan;
    const unchanged = all.expect.find(({ topic }) => topic === SCALING_GROUPS_TOPIC);
    const why = await this.#submit({ type: "job.plan", id, turn, steps }, unchanged);
    if (why === null || why.kind === "precondition_failed") return;
    await this.#submit({ type: "job.plan", id, turn, steps: [{ do: "fail", error: why }] });
  }

  /** Submits job plans and returns the refusal, or null. Never rejects: a later run retries a failed commit. */
  async #submit(
    command: CommandOf<"job.plan"> | CommandOf<"job.plans">,
    expect?: Expectation,
  ): Promise<Refusal | null> {
    const { registry, log } = this.#deps;
    try {
      const { result } = await registry.submit(command, {
        by: "agent",
        ...(expect === undefined ? {} : { expect }),
      });
      this.#conflicts = result.ok ? 0 : this.#conflicts + 1;
      return result.ok ? null : result.refusal;
    } catch (error) {
      if (isKind(error, "too_large") || isKind(error, "bad_request")) return error.toRefusal();
      log.warn({ err: error }, "failed to commit a job plan");
      return null;
    }
  }
}

function hasOrders(state: Readonly<RegistryState>): boolean {
  return liveJobs(state).some((job) => awaitedStep(job)?.do === "plan");
}
