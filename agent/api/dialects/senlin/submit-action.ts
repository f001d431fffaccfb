import type { FastifyReply, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { baseUrl } from "#agent/api/openstack/base-url.ts";
import type { WriteContext } from "#agent/api/ports.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import type { ActionRequest } from "#shared/scaling-groups/action-job-specs.ts";
import { Prng } from "#shared/lib/prng.ts";
import { simulateJob } from "#shared/planner/job-planner.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import type { SenlinDeps } from "./route-dependencies.ts";
import { senlinError } from "./errors.ts";

/** Attempts to submit an action while its scaling group changes. One competing request succeeds per round. */
const SUBMIT_ATTEMPTS_MAX = 50;
const PLANNING_WAIT_MS = 1000;

/** Submits an action as a job. `specFor` reads the current state and is called again on each retry. */
export async function submitAction(
  { jobs }: Pick<SenlinDeps, "jobs">,
  request: FastifyRequest,
  { inputs, cause = "RPC Request" }: Pick<ActionRequest, "inputs"> & Partial<Pick<ActionRequest, "cause">>,
  specFor: (desired: ActionRequest) => JobSpec,
): Promise<{ readonly action: string; readonly spec: JobSpec }> {
  const context = writeContext(request);
  const action = crypto.randomUUID();
  for (let tries = 1; ; tries += 1) {
    try {
      const spec = specFor({ action, cause, inputs });
      const id = await jobs.submit(spec, context);
      await waitUntilPlanned(jobs, context, id);
      return { action, spec };
    } catch (error) {
      if (!isKind(error, "precondition_failed") || tries === SUBMIT_ATTEMPTS_MAX) throw error;
    }
  }
}

/** Waits for planning, so that a read after the response sees the action running, unless it is queued. */
async function waitUntilPlanned(
  jobs: SenlinDeps["jobs"],
  { by, signal }: WriteContext,
  id: number,
): Promise<void> {
  const isSettled = ({ status, locks, ops: [op] }: Job): boolean =>
    status !== "running" || locks.length > 0 || op?.steps[0]?.do !== "plan";
  const options = { by, signal: signal ?? new AbortController().signal, timeoutMs: PLANNING_WAIT_MS };
  // The job was submitted, so a failed wait does not matter.
  await jobs.wait(id, isSettled, options).catch(() => null);
}

/** Predicts what an action will create, for its response, since it may be queued behind many others. */
export function previewResult<T>(
  { queries, clock }: Pick<SenlinDeps, "queries" | "clock">,
  spec: JobSpec,
  select: (state: Readonly<RegistryState>) => T,
): T {
  const { registry, membership } = queries;
  const id = spec.ops[0]?.params["id"];
  const isWaiting = liveJobs(registry).some(
    (job) => job.ops[0]?.params["id"] === id && (job.status !== "running" || awaitsPlanning(job)),
  );
  if (!isWaiting) return select(registry);
  const clusterView = { registry, membership };
  return simulateJob({ clusterView, at: clock.now(), random: new Prng(0) }, spec, select);
}

/** Responds 202 with the action's URL in `Location`, from which clients take its id. */
export function replyAccepted(
  request: FastifyRequest,
  reply: FastifyReply,
  agent: SenlinDeps["queries"]["agent"],
  action: string,
): FastifyReply {
  return reply.code(202).header("location", `${senlinBaseUrl(request, agent)}/actions/${action}`);
}

export function senlinBaseUrl(request: FastifyRequest, agent: SenlinDeps["queries"]["agent"]): string {
  const below = request.originalUrl.startsWith("/clustering") ? "/clustering/v1" : "/v1";
  return `${baseUrl(request, agent)}${below}`;
}

const RETRY_AFTER_S = 1;

/** Throws if another action is running or queued on the cluster. */
export function requireClusterUnlocked(
  state: Readonly<RegistryState>,
  cluster: ScalingGroup,
  name: string,
): void {
  const { id, action } = cluster;
  const others = pendingActions(state, cluster);
  if (action !== null || others.some(awaitsPlanning)) throw locked(name, "cluster", id);
  const waiting = others.map(({ ops }) => String(ops[0]?.params["id"]));
  if (waiting.length === 0) return;
  const why = `conflicts with the following action(s): ${waiting.join(", ")}`;
  throw senlinError("ActionConflict", `The ${name} action for target ${id} ${why}`, RETRY_AFTER_S);
}

/** Returns the actions that have not started changing the scaling group. */
function pendingActions(state: Readonly<RegistryState>, { id }: ScalingGroup): readonly Job[] {
  return liveJobs(state).filter(
    (job) => job.ops[0]?.params["cluster"] === id && (job.ops[0].status !== "running" || awaitsPlanning(job)),
  );
}

function awaitsPlanning({ status, ops: [op] }: Job): boolean {
  return status === "running" && op?.steps[0]?.do === "plan";
}

/** Returns whether a node deletion must queue behind other actions. */
export function isBusy(state: Readonly<RegistryState>, cluster: ScalingGroup): boolean {
  return cluster.action !== null || pendingActions(state, cluster).length > 0;
}

/**
 * Returns whether a node can be created during other actions. An action that is planned but not started prevents this,
 * because its plan assumes the current nodes.
 */
export function canAddNodeConcurrently(state: Readonly<RegistryState>, cluster: ScalingGroup): boolean {
  if (cluster.status === "deleting") return false;
  return pendingActions(state, cluster).every(({ ops }) => ops[0]?.steps[0]?.do === "plan");
}

export function requireNodeUnlocked({ id, work }: GroupNode, name: string): void {
  if (work !== null) throw locked(name, "node", id);
}

function locked(name: string, what: string, id: string): Error {
  const why = "cannot be completed because it is already locked.";
  return senlinError("ResourceIsLocked", `${name} for ${what} '${id}' ${why}`, RETRY_AFTER_S);
}
