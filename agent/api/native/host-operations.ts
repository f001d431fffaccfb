import type { FastifyRequest } from "fastify";

import { partialWriteContext, writeContext } from "#agent/api/http/caller-context.ts";
import { DryRunEnded, isDryRun, needsReview } from "#agent/api/http/dry-run.ts";
import { ROLE_PARAMS, roleAssignment, type AssignedRole } from "#shared/cluster/voters/assigned-roles.ts";
import { jobSpecOf, type OperationPlan } from "#shared/jobs/operation-plan.ts";
import { drainJob, drainOperation } from "#shared/planner/drain-host.ts";
import { possibleMoves } from "#shared/planner/host-workloads.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { JOB_NOTE } from "./jobs.ts";
import { requireMember } from "./name-lookup.ts";
import { defineRoutes, OPERATE_CLUSTER } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";
import { runTimeSliced } from "#shared/lib/time-slicing.ts";

/** Routes that take a host out of service and back. */
export const hostOperationRoutes = defineRoutes("Hosts", (route, { queries, commands, jobs, clock }, app) => {
  route("PUT /hosts/:name/role", OPERATE_CLUSTER)
    .describe("setHostRole", "Set whether a host may vote, or mark it drained or offline")
    .about(
      `The leader can only be a \`candidate\`. \`regular\` returns a drained or offline host to service. ${JOB_NOTE}`,
    )
    .handle((request, reply) =>
      submitJob(
        jobs,
        request,
        reply,
        roleOperation(requireMember(queries, request.params.name), request.body.role),
      ),
    );

  route("POST /hosts/:name/drain", OPERATE_CLUSTER)
    .describe("drainHost", "Mark a host drained, and move leadership, primaries and instances off it")
    .about(
      `Running VMs migrate live; other instances restart. The job fails if anything is left, and its first operation's result lists what is \`done\` and \`left\`. ${JOB_NOTE}`,
    )
    .handle(async (request, reply) => {
      const host = requireMember(queries, request.params.name);
      const { keep_instances: keepsInstances = false } = request.body;
      await reviewDrain(request, host, keepsInstances);
      const leader = queries.status().leader === host.peer ? await handOver(request) : {};
      const job = await submitDrain(request, host, keepsInstances);
      reply.code(202);
      return { job, ...leader };
    });

  function roleOperation({ name, peer }: Member, role: AssignedRole): OperationPlan {
    return {
      name: "OP_NODE_SET_PARAMS",
      params: { node_name: name, force: false, auto_promote: true, ...ROLE_PARAMS[role] },
      commands: [roleAssignment(queries, peer, role, true)],
    };
  }

  /** Runs the dry run, or checks the confirmed losses, for all moves together and before anything changes. */
  async function reviewDrain(request: FastifyRequest, host: Member, keepsInstances: boolean): Promise<void> {
    const context = writeContext(request);
    if (!needsReview(context)) return;
    const spec = jobSpecOf([
      drainOperation(host),
      ...(keepsInstances ? [] : await runTimeSliced(possibleMoves(queries, host.peer), clock)),
    ]);
    await jobs.submit(spec, { ...context, review: "dry_run" }).catch((error: unknown) => {
      if (isDryRun(request) || !(error instanceof DryRunEnded)) throw error;
    });
  }

  async function handOver(request: FastifyRequest): Promise<{ readonly leader: string }> {
    const leader = nameOf(queries.registry, await commands.lead(null));
    app.accessAudit.record(request, "leader.transfer", `members/${leader}`);
    return { leader };
  }

  async function submitDrain(
    request: FastifyRequest,
    host: Member,
    keepsInstances: boolean,
  ): Promise<number> {
    // If the host has won an election meanwhile, it hands over by itself.
    const drained = { ...roleAssignment(queries, host.peer, "drained", true), leads: false };
    const marks = host.outOfService === undefined ? [drained] : [];
    return jobs.submit(drainJob(host, marks, keepsInstances), partialWriteContext(request, "drain"));
  }
});
