import type { FastifyReply, FastifyRequest } from "fastify";

import { baseUrl } from "#agent/api/openstack/links.ts";
import type { WriteContext } from "#agent/api/ports.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { JobWish } from "#shared/jobs/wish.ts";
import type { Wanted } from "#shared/elastic/orders.ts";
import { Prng } from "#shared/lib/prng.ts";
import { foreseen } from "#shared/orders/planner.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import type { SenlinDeps } from "./deps.ts";
import { refusal } from "./errors.ts";

/** Submit attempts when the cluster changes concurrently. One competing request succeeds per round. */
const ORDERS_MAX = 50;
/** How long the response waits for the leader to plan the action. */
const PLANNED_MS_MAX = 1000;

/** Submits an action as a job. `specFor` reads the current state and is called again on each retry. */
export async function begin(
  { jobs }: Pick<SenlinDeps, "jobs">,
  context: WriteContext,
  { inputs, cause = "RPC Request" }: Pick<Wanted, "inputs"> & Partial<Pick<Wanted, "cause">>,
  wishFor: (wanted: Wanted) => JobWish,
): Promise<{ readonly action: string; readonly wish: JobWish }> {
  const action = crypto.randomUUID();
  for (let tries = 1; ; tries += 1) {
    try {
      const wish = wishFor({ action, cause, inputs });
      const id = await jobs.submit(wish, context);
      await planned(jobs, context, id);
      return { action, wish };
    } catch (error) {
      if (!isKind(error, "precondition_failed") || tries === ORDERS_MAX) throw error;
    }
  }
}

/** Waits for planning, so that a read after the response sees the action running, unless it is queued. */
async function planned(jobs: SenlinDeps["jobs"], { by, signal }: WriteContext, id: number): Promise<void> {
  const isNews = ({ status, locks, ops: [op] }: Job): boolean =>
    status !== "running" || locks.length > 0 || op?.steps[0]?.do !== "plan";
  const options = { by, signal: signal ?? new AbortController().signal, timeoutMs: PLANNED_MS_MAX };
  // The job was submitted, so a failed wait does not matter.
  await jobs.wait(id, isNews, options).catch(() => null);
}

/** Predicts what an action will create, for its response, since it may be queued behind many others. */
export function soon<T>(
  { queries, clock }: Pick<SenlinDeps, "queries" | "clock">,
  wish: JobWish,
  look: (state: Readonly<RegistryState>) => T,
): T {
  const { registry, membership } = queries;
  const id = wish.ops[0]?.params["id"];
  const isWaiting = liveJobs(registry).some(
    (job) => job.ops[0]?.params["id"] === id && (job.status !== "running" || isOrdered(job)),
  );
  if (!isWaiting) return look(registry);
  return foreseen({ scene: { registry, membership }, at: clock.now(), random: new Prng(0) }, wish, look);
}

/** Responds 202 with the action's URL in `Location`, from which clients take its id. */
export function accepted(
  request: FastifyRequest,
  reply: FastifyReply,
  agent: SenlinDeps["queries"]["agent"],
  action: string,
): FastifyReply {
  return reply.code(202).header("location", `${ownBase(request, agent)}/actions/${action}`);
}

/** Returns this API's base URL as the client sees it. */
export function ownBase(request: FastifyRequest, agent: SenlinDeps["queries"]["agent"]): string {
  const below = request.originalUrl.startsWith("/clustering") ? "/clustering/v1" : "/v1";
  return `${baseUrl(request, agent)}${below}`;
}

/** Retry-After value for a locked cluster. */
const RETRY_AFTER_S = 1;

/** Throws if another action is running or queued on the cluster. */
export function demandFree(state: Readonly<RegistryState>, cluster: ElasticCluster, name: string): void {
  const { id, action } = cluster;
  const others = waitingFor(state, cluster);
  if (action !== null || others.some(isOrdered)) throw locked(name, "cluster", id);
  const waiting = others.map(({ ops }) => String(ops[0]?.params["id"]));
  if (waiting.length === 0) return;
  const why = `conflicts with the following action(s): ${waiting.join(", ")}`;
  throw refusal("ActionConflict", `The ${name} action for target ${id} ${why}`, RETRY_AFTER_S);
}

/** Returns the actions that have not started changing the cluster. */
function waitingFor(state: Readonly<RegistryState>, { id }: ElasticCluster): readonly Job[] {
  return liveJobs(state).filter(
    (job) => job.ops[0]?.params["cluster"] === id && (job.ops[0].status !== "running" || isOrdered(job)),
  );
}

function isOrdered({ status, ops: [op] }: Job): boolean {
  return status === "running" && op?.steps[0]?.do === "plan";
}

/** The first rules level at which single nodes can be created or deleted during another cluster action. */
const NODES_BESIDE_SINCE = 3;

/** Returns whether a node deletion must queue behind other actions. */
export function isBusy(state: Readonly<RegistryState>, cluster: ElasticCluster): boolean {
  if (state.level < NODES_BESIDE_SINCE) return false;
  return cluster.action !== null || waitingFor(state, cluster).length > 0;
}

/**
 * Returns whether a node can be created during other actions. An action that is planned but not started prevents this,
 * because its plan assumes the current nodes.
 */
export function takesNodes(state: Readonly<RegistryState>, cluster: ElasticCluster): boolean {
  if (state.level < NODES_BESIDE_SINCE || cluster.status === "deleting") return false;
  return waitingFor(state, cluster).every(({ ops }) => ops[0]?.steps[0]?.do === "plan");
}

export function demandIdle({ id, work }: ElasticNode, name: string): void {
  if (work !== null) throw locked(name, "node", id);
}

function locked(name: string, what: string, id: string): Error {
  const why = "cannot be completed because it is already locked.";
  return refusal("ResourceIsLocked", `${name} for ${what} '${id}' ${why}`, RETRY_AFTER_S);
}
