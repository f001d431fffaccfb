import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { AppError } from "#shared/errors/app-error.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { PLAN_MS_MAX, refusedPlan } from "#shared/instances/job-steps.ts";
import type { JobSpec, StepSpec } from "#shared/jobs/job-spec.ts";
import { jobSpecOf, type OperationPlan } from "#shared/jobs/operation-plan.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { DrainReport } from "#shared/model/drain-report.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { JOB_STEP_MS_MAX, JOBS_LIVE_MAX, JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { liveChildrenOf, liveJobs } from "#shared/registry/queries/jobs.ts";
import { isInService, nameOf } from "#shared/registry/queries/members.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { Count, Peer } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { moveLimitOf, workloadOf, workloadsOn, type Movable, type Workload } from "./host-workloads.ts";

// A drain is a job that starts a child job for each move, so that a move has its own lock, deadline and outcome. Whenever
// one ends, the leader looks at what is still on the host, and starts the next.

/** Leaves half of the job slots to other work. */
const MOVES_MAX = JOBS_RUNNING_MAX / 2;
/** A second attempt chooses another host if the first has failed or filled up. */
const ATTEMPTS_MAX = 2;
const REASONS_MAX = 16;
const REASON_CHARS_MAX = 512;
const SUBJECTS = { primary: "the primary of ", volume: "the volume ", instance: "" };

const DrainRound = Type.Object({
  what: Type.Literal("drain_host"),
  host: Peer,
  keepsInstances: Type.Boolean(),
  /** How many moves the last round left in progress. */
  running: Count,
  /** The moves started so far for each workload that is still on the host. */
  attempts: Type.Record(Type.String(), Count),
});
type DrainRound = Static<typeof DrainRound>;
/** Fails the job if its report lists anything. It has its own operation, because a failed one has no result. */
const DrainCheck = Type.Object({ what: Type.Literal("check_drain"), host: Peer });

export const DRAIN_ORDERS = { drain_host: DrainRound, check_drain: DrainCheck };
export type DrainOrder = DrainRound | Static<typeof DrainCheck>;

type State = Readonly<RegistryState>;
type Host = Pick<Member, "peer" | "name">;

interface DrainPlan {
  readonly steps: readonly StepSpec[];
  readonly log: readonly string[];
  readonly children?: readonly JobSpec[];
}

export function drainOperation({ name }: Host, steps: readonly StepSpec[] = []): OperationPlan {
  return { name: "DRAIN_HOST", params: { node_name: name }, steps };
}

/** `commands` take the host out of service. */
export function drainJob(host: Host, commands: readonly Command[], keepsInstances: boolean): JobSpec {
  const first = roundStep({ what: "drain_host", host: host.peer, keepsInstances, running: 0, attempts: {} });
  const check = { what: "check_drain", host: host.peer } satisfies DrainOrder;
  return jobSpecOf([
    { ...drainOperation(host, [first]), commands, locks: [{ object: `drains/${host.name}` }] },
    drainOperation(host, [{ do: "plan", order: check, timeout_ms: PLAN_MS_MAX }]),
  ]);
}

/** Each move has its own deadlines. */
function roundStep(order: DrainRound): StepSpec {
  return { do: "plan", order, timeout_ms: JOB_STEP_MS_MAX };
}

export function isDrainDue(registry: State, { id }: Job, { running }: DrainRound): boolean {
  return running === 0 || liveChildrenOf(registry, id).length < running;
}

export function drainPlan(view: ClusterView, job: Job, order: DrainOrder): DrainPlan {
  const { registry } = view;
  const what = `finish draining ${nameOf(registry, order.host)}`;
  if (order.what === "check_drain") {
    const { left } = Value.Parse(DrainReport, job.ops[0]?.result);
    return left.length === 0 ? { steps: [], log: [] } : refusedPlan(what, left.join("; "));
  }
  if (isInService(registry, order.host))
    return refusedPlan(what, "the host is back in service, or was removed");
  const workloads = workloadsOn(view, order.host, order.keepsInstances);
  const children = [...registry.jobs.values()].filter(({ parent }) => parent === job.id);
  const lastMoves = new Map(children.map((child) => [workloadOf(child).id, child]));
  const attemptsOf = ({ id }: Workload): number => order.attempts[id] ?? 0;
  const waiting = workloads.filter((one) => {
    const { status = "error" } = lastMoves.get(one.id) ?? {};
    return attemptsOf(one) < ATTEMPTS_MAX && (status === "error" || status === "success");
  });
  const moving = liveChildrenOf(registry, job.id).map(workloadOf);
  const next = nextMoves(registry, waiting, moving);
  const running = moving.length + next.length;
  if (running === 0)
    return { steps: [{ do: "answer", result: reportOf(registry, workloads, lastMoves) }], log: [] };
  const counts = workloads.map((one) => [one.id, attemptsOf(one) + Number(next.includes(one))] as const);
  return {
    steps: [
      roundStep({ ...order, running, attempts: Object.fromEntries(counts.filter(([, count]) => count > 0)) }),
    ],
    log:
      next.length === 0
        ? []
        : [`moving ${formatNameList(next.map(({ name }) => name))}; ${workloads.length} left`],
    children: next.map(({ move }) => jobSpecOf([move()])),
  };
}

/** Chooses the moves to start. Instances and volumes wait for the primaries. */
function nextMoves(
  registry: State,
  waiting: readonly Movable[],
  moving: readonly Workload[],
): readonly Movable[] {
  const hasPrimaries = [...moving, ...waiting].some(({ kind }) => kind === "primary");
  // Many drains at once must not fill the job queue, but each goes on.
  const queueRoom = Math.max(moving.length === 0 ? 1 : 0, JOBS_LIVE_MAX / 2 - liveJobs(registry).length);
  const room = Math.min(MOVES_MAX - moving.length, queueRoom);
  const groups = moving.map(({ id }) => moveLimitOf(registry, id)?.group);
  const chosen: Movable[] = [];
  for (const one of waiting) {
    if (chosen.length >= room || (hasPrimaries && one.kind !== "primary")) break;
    const limit = moveLimitOf(registry, one.id);
    if (limit !== null && groups.filter((group) => group === limit.group).length >= limit.max) continue;
    groups.push(limit?.group);
    chosen.push(one);
  }
  return chosen;
}

/** A workload counts as left if it is still on the host, or if its move failed later, such as when it started. */
function reportOf(
  registry: State,
  remaining: readonly Workload[],
  lastMoves: ReadonlyMap<string, Job>,
): DrainReport {
  const departed = [...lastMoves.values()].filter(
    (job) => !remaining.some(({ id }) => id === workloadOf(job).id),
  );
  const moved = departed.filter(({ status }) => status === "success").map(workloadOf);
  const failed = departed
    .filter(({ status }) => status !== "success")
    .map(workloadOf)
    .filter(({ id }) => registry.instances.has(id) && !registry.instances.get(id)?.deleting);
  const primaries = moved.filter(({ kind }) => kind === "primary");
  const others = moved.flatMap(({ kind, name }) => (kind === "primary" ? [] : `${SUBJECTS[kind]}${name}`));
  const left = [...remaining, ...failed];
  const more = left.slice(REASONS_MAX).map(({ name }) => name);
  return {
    done: [
      ...primaries.map(({ name }) => `moved the primary of ${name} to another host`),
      ...(others.length === 0 ? [] : [`moved to other hosts: ${formatNameList(others)}`]),
    ],
    left: [
      ...left.slice(0, REASONS_MAX).map((one) => {
        const subject = `${SUBJECTS[one.kind]}${one.name}`;
        const outcome = failed.includes(one) ? "left the host, but its move failed" : "was not moved";
        return `${subject} ${outcome}${reasonOf(lastMoves.get(one.id))}`;
      }),
      ...(more.length === 0 ? [] : [`also ${formatNameList(more)}`]),
    ],
  };
}

function reasonOf(move: Job | undefined): string {
  if (move === undefined) return "";
  const error = move.ops[0]?.error ?? null;
  const text = error === null ? `its job ended with status ${move.status}` : AppError.of(error).message;
  return `: ${text.slice(0, REASON_CHARS_MAX).toWellFormed()} (job ${move.id})`;
}
