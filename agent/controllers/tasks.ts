import { randomUUID } from "node:crypto";

import type { Clock } from "#agent/ports/clock.ts";
import type { Controller, ControllerView } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { entryTimestamp, medianVoterTime } from "#shared/registry/entry-timestamps.ts";
import { activeRuns } from "#shared/registry/queries/tasks.ts";
import type { Run } from "#shared/registry/records/task.ts";
import { scheduleStep } from "#shared/tasks/due-occurrences.ts";
import { reportOfRun, runStep, type RunCommand } from "#shared/tasks/run-steps.ts";
import { FailureDetector } from "./failure-detector.ts";
import { INSTANCE_RELEASE_MS_MAX } from "./instance-failover.ts";
import type { PlacementLock } from "./placement-lock.ts";

/** Many tasks may be due at once. The rest follow in the next round. */
const COMMANDS_MAX = 32;
/** How long a pending run that found no host, or whose placement was refused, is left alone. */
const RETRY_MS = 1000;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "status">;
  readonly membership: Pick<Membership, "self" | "view">;
  readonly clock: Pick<Clock, "now">;
  readonly log: Log;
  readonly placing: PlacementLock;
  readonly self: MemberId;
}

/** A run's status as this leader has observed it. Times are monotonic. */
interface Observation {
  readonly status: Run["status"];
  readonly sinceMs: number;
  reported: string | undefined;
  reportedSinceMs: number;
  retryAtMs: number;
}

/** Starts the occurrences of tasks' schedules, and takes all runs to their end, as decided in shared/tasks/. */
export class TaskController implements Controller {
  readonly #deps: Deps;
  readonly #detector: FailureDetector;
  #seen = new Map<number, Observation>();
  #isSubmitting = false;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#detector = new FailureDetector(deps);
  }

  run(view: ControllerView): void {
    const { tasks, runs } = view.state;
    if (tasks.size + runs.size === 0) return;
    this.#detector.observe(view);
    if (this.#isSubmitting || !this.#deps.registry.status().quorum) return;
    const commands = [...this.#runCommands(view), ...this.#scheduleCommands(view).take(COMMANDS_MAX)];
    if (commands.length > 0) void this.#submit(commands, view);
  }

  reset(): void {
    this.#seen.clear();
    this.#detector.reset();
  }

  /** The leader's own clock counts only while it agrees with the voters' median. */
  *#scheduleCommands({ state }: ControllerView): Generator<CommandOf<"task.advance">> {
    const { registry, membership, clock, self } = this.#deps;
    const others = registry.status().config.voters.filter((peer) => peer !== self);
    const offsets = others.flatMap((peer) => membership.view(peer).clockOffsetMs ?? []);
    const nowMs = entryTimestamp(clock.now(), medianVoterTime(clock.now(), offsets, state.at));
    for (const task of state.tasks.values()) {
      const command = scheduleStep(state, task, nowMs);
      if (command !== null) yield command;
    }
  }

  /** A round places one run at most, so that each placement counts those before it. */
  #runCommands({ state, nowMs, alive, lastBarrierMs }: ControllerView): RunCommand[] {
    const { membership, placing } = this.#deps;
    const view = { registry: state, membership };
    const isDown = (host: MemberId): boolean => this.#detector.isDown(host);
    const isLost = (host: MemberId): boolean =>
      !alive.has(host) && lastBarrierMs(host) + INSTANCE_RELEASE_MS_MAX <= nowMs;
    const [commands, before]: [RunCommand[], ReadonlyMap<number, Observation>] = [[], this.#seen];
    let mayPlace = placing.isFree(this);
    this.#seen = new Map();
    for (const run of activeRuns(state)) {
      const known = before.get(run.id);
      const sinceMs = nowMs - (state.elapsedMs - (run.startedElapsedMs ?? state.elapsedMs));
      const seen =
        known?.status === run.status
          ? known
          : { status: run.status, sinceMs, reported: undefined, reportedSinceMs: nowMs, retryAtMs: 0 };
      this.#seen.set(run.id, seen);
      const reported = reportOfRun(view, run)?.state;
      if (reported !== seen.reported) Object.assign(seen, { reported, reportedSinceMs: nowMs });
      if (nowMs < seen.retryAtMs || commands.length >= COMMANDS_MAX) continue;
      const times = { inStatusMs: nowMs - seen.sinceMs, inReportMs: nowMs - seen.reportedSinceMs };
      const command = runStep({ view, ...times, isDown, isLost, mayPlace, newUuid: randomUUID }, run);
      if (run.status === "pending" && mayPlace) seen.retryAtMs = nowMs + RETRY_MS;
      if (command !== null) commands.push(command);
      if (command?.type === "run.place") mayPlace = false;
    }
    return commands;
  }

  /** Never rejects: a later round decides again. */
  async #submit(commands: readonly Command[], { state, runAgain }: ControllerView): Promise<void> {
    const { registry, log, placing } = this.#deps;
    const places = commands.some(({ type }) => type === "run.place");
    const submit = async (command: Command): Promise<boolean> => {
      const { result } = await registry.submit(command, { by: "agent" });
      if (!result.ok && result.refusal.kind !== "precondition_failed")
        log.warn({ command: command.type, refusal: result.refusal.kind }, "a step of a run was refused");
      const run = command.type === "run.end" && result.ok ? state.runs.get(command.id) : undefined;
      if (run?.owner.kind === "task")
        log[run.status === "failed" ? "warn" : "info"](
          { task: run.owner.name, run: run.number, status: run.status, reason: run.reason },
          "a run of a task ended",
        );
      return result.ok;
    };
    this.#isSubmitting = true;
    if (places) placing.acquire(this);
    const outcomes = await Promise.allSettled(commands.map(submit));
    if (places) placing.release();
    this.#isSubmitting = false;
    const failure = outcomes.find((one) => one.status === "rejected");
    if (failure !== undefined) log.warn({ err: failure.reason }, "failed to record the progress of tasks");
    if (outcomes.some((one) => one.status === "fulfilled" && one.value)) runAgain(0);
  }
}
