import { partialWriteContext } from "#agent/api/http/caller-context.ts";
import { isDryRun } from "#agent/api/http/dry-run.ts";
import { ROLE_PARAMS, roleAssignment } from "#shared/cluster/voters/assigned-roles.ts";
import { moveOperation, movesLog } from "#shared/instances/host-evacuation.ts";
import { evacuateHost } from "#shared/instances/move-plans.ts";
import { jobSpecOf } from "#shared/jobs/operation-plan.ts";

import { JOB_NOTE } from "./jobs.ts";
import { requireMember } from "./name-lookup.ts";
import { defineRoutes, OPERATE, OPERATE_CLUSTER } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";

const MIGRATE = { where: {}, migration: "live", restartName: "OP_INSTANCE_MIGRATE" } as const;

/** Routes that take a host out of service and back. */
export const hostOperationRoutes = defineRoutes("Hosts", (route, { queries, jobs }) => {
  route("PUT /hosts/:name/role", OPERATE_CLUSTER)
    .describe("setHostRole", "Set whether a host may vote, or mark it drained or offline")
    .about(
      `The leader can only be a \`candidate\`. \`regular\` returns a drained or offline host to service. ${JOB_NOTE}`,
    )
    .handle((request, reply) => {
      const { name, peer } = requireMember(queries, request.params.name);
      const { role } = request.body;
      return submitJob(jobs, request, reply, {
        name: "OP_NODE_SET_PARAMS",
        params: { node_name: name, force: false, auto_promote: true, ...ROLE_PARAMS[role] },
        commands: [roleAssignment(queries, peer, role, true)],
      });
    });

  route("POST /hosts/:name/move-instances", OPERATE)
    .describe("moveHostInstances", "Move all instances off a host, with one job each")
    .about(
      "Running VMs migrate live; other instances restart. Wait for each job in `moves`: `job` only lists them.",
    )
    .handle(async (request, reply) => {
      const { name, peer } = requireMember(queries, request.params.name);
      const planned = evacuateHost(queries, peer);
      const listing = { name: "OP_NODE_MIGRATE", params: { node_name: name }, log: movesLog(planned) };
      // A dry run ends at the first job, so that job has to hold all moves.
      if (isDryRun(request)) {
        const possible = planned.filter(({ work }) => work.host !== null);
        await submitJob(
          jobs,
          request,
          reply,
          listing,
          ...possible.map((move) => moveOperation(queries, move, MIGRATE)),
        );
      }
      const moves: { instance: string; job: number }[] = [];
      for (const move of planned) {
        const spec = jobSpecOf([moveOperation(queries, move, MIGRATE)]);
        const job = await jobs.submit(spec, partialWriteContext(request, move.instance.uuid));
        moves.push({ instance: move.instance.name, job });
      }
      const result = { jobs: moves.map(({ job }) => [true, job]) };
      return { ...(await submitJob(jobs, request, reply, { ...listing, result })), moves };
    });
});
