import type { FastifyRequest } from "fastify";

import { isDryRun } from "#agent/api/http/dry-run.ts";
import { each, orNull, Text } from "#agent/api/openapi/operation.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { moveOperation, movesLog } from "#shared/instances/host-evacuation.ts";
import { evacuateHost } from "#shared/instances/move-plans.ts";
import {
  planOnLeader,
  constraintsOf,
  type PlacementRequest,
} from "#shared/instances/leader-placement-steps.ts";
import { instancesByName } from "#shared/registry/queries/instances.ts";

import { queryFlag, queryValue } from "./url-query-params.ts";
import { badRequest } from "./errors.ts";
import { OPERATE } from "./route-access.ts";
import { parseMigrationMode, parsePlacement } from "./instance-spec-parser.ts";
import { findNode, nodeNameIn } from "./name-lookup.ts";
import type { OpcodeName } from "./opcodes.ts";
import { parseOpcodeParams, type OpcodeParams } from "./opcode-param-validation.ts";
import { unknownNode, wrongState } from "./failing-job-steps.ts";
import { defineRoutes } from "./register-route.ts";
import { requireAcceptedLosses, submit, type OpcodeWork } from "./submit-job.ts";
import { NODE_PARAMS, opcodeJob, parametersOf, returnsJob } from "./operation-docs.ts";
import { runTimeSliced } from "#shared/lib/time-slicing.ts";
import type { InstancePlan } from "#shared/instances/job-steps.ts";

/** Routes that move all instances off a node. Each move is its own job; the returned job lists their ids. */
export const nodeMoveRoutes = defineRoutes("Nodes", (route, { queries, jobs, clock }) => {
  route("POST /2/nodes/:node/evacuate", OPERATE)
    .describe("evacuateNode", "Move all instances off a node, with one job each")
    .with(
      returnsJob({
        body: orNull(parametersOf("OP_NODE_EVACUATE", NODE_PARAMS)),
        query: each("iallocator remote_node", Text),
      }),
    )
    .about("The body is optional if the query string sets `iallocator` or `remote_node`.")
    .handle((request) => {
      const name = "OP_NODE_EVACUATE";
      // Ganeti's 2010 documentation puts the evacuation parameters in the URL query.
      const iallocator = queryValue(request, "iallocator");
      const remote = queryValue(request, "remote_node");
      const isOld = iallocator !== undefined || remote !== undefined;
      const fixed = {
        node_name: nodeNameIn(request),
        ...(isOld ? { mode: "all" } : {}),
        ...(iallocator === undefined ? {} : { iallocator }),
        ...(remote === undefined ? {} : { remote_node: remote }),
      };
      return moveAll(request, name, "OP_INSTANCE_FAILOVER", parseOpcodeParams(name, request.body, fixed));
    });

  route("POST /2/nodes/:node/migrate", OPERATE)
    .describe("migrateNode", "Migrate all instances off a node, with one job each")
    .with(opcodeJob("OP_NODE_MIGRATE", { omit: NODE_PARAMS }))
    .handle((request) => {
      const name = "OP_NODE_MIGRATE";
      const live = queryValue(request, "live") === undefined ? undefined : queryFlag(request, "live");
      const mode =
        queryValue(request, "mode") ?? (live === undefined ? undefined : live ? "live" : "non-live");
      if (live !== undefined && queryValue(request, "mode") !== undefined)
        throw badRequest("live", "Only one of 'live' and 'mode' should be passed");
      const fixed = { node_name: nodeNameIn(request), ...(mode === undefined ? {} : { mode }) };
      return moveAll(request, name, "OP_INSTANCE_MIGRATE", parseOpcodeParams(name, request.body, fixed));
    });

  async function moveAll(
    request: FastifyRequest,
    name: OpcodeName,
    restartName: "OP_INSTANCE_FAILOVER" | "OP_INSTANCE_MIGRATE",
    params: OpcodeParams,
  ): Promise<number> {
    const nodeName = nodeNameIn(request);
    const node = findNode(queries, nodeName);
    const where = parsePlacement(queries, params);
    if (node === undefined) return submit(jobs, request, { name, params, steps: [unknownNode(nodeName)] });
    if ("fails" in where) return submit(jobs, request, { name, params, steps: [where.fails] });
    const moves =
      params["mode"] === "secondary-only"
        ? []
        : await runTimeSliced(evacuateHost(queries, node.peer, constraintsOf(queries, where)), clock);
    // A node migration reports an unmovable instance in that instance's own job.
    const stuck = name === "OP_NODE_MIGRATE" ? [] : moves.filter(({ work }) => work.host === null);
    if (stuck.length > 0 && params["ignore_soft_errors"] !== true) {
      const names = stuck.map(({ instance }) => instance.name);
      return submit(jobs, request, {
        name,
        params,
        steps: [wrongState(`evacuate ${node.name}`, `Unable to evacuate instances ${names.join(", ")}`)],
        log: stuck.map(({ instance, work }) => ` - WARNING: ${instance.name}: ${failureReason(work)}`),
      });
    }
    const options = { where, migration: parseMigrationMode(params), restartName };
    const operations: OpcodeWork[] = moves
      .filter(({ work }) => work.host !== null || (stuck.length === 0 && !isDryRun(request)))
      .map((move) => ({ ...moveOperation(queries, move, options), part: move.instance.uuid }));
    if (name === "OP_NODE_EVACUATE" && params["mode"] !== "primary-only") {
      const leaving = moves.flatMap(({ instance, work }) => (work.host === null ? [] : instance.uuid));
      operations.push(...replicaMoves(node.peer, where, leaving));
    }
    // Muster's dry run ends at the first job, so that job has to hold all instance moves.
    if (isDryRun(request)) return submit(jobs, request, { name, params }, ...operations);
    // Only an evacuation discards disk replicas. A migration costs uptime alone.
    if (name === "OP_NODE_EVACUATE")
      await requireAcceptedLosses(jobs, request, { name, params }, ...operations);
    const submitted: (readonly [isSubmitted: true, job: number])[] = [];
    for (const work of queryFlag(request, "dry-run") ? [] : operations)
      submitted.push([true, await submit(jobs, request, work)]);
    return submit(jobs, request, { name, params, result: { jobs: submitted }, log: movesLog(moves) });
  }

  /** Plans moving the node's disk replicas, including those that departing instances will leave behind. */
  function replicaMoves(peer: string, where: PlacementRequest, leaving: readonly string[]): OpcodeWork[] {
    const operations: OpcodeWork[] = [];
    for (const { uuid, name, replica } of instancesByName(queries.registry)) {
      if (replica === undefined || (replica.host !== peer && !leaving.includes(uuid))) continue;
      const work = planOnLeader({ what: "replace_disks", instance: uuid, where, mode: "new_secondary" });
      const params = { instance_name: name, mode: "replace_new_secondary" };
      const part = `replica ${uuid}`;
      operations.push({ name: "OP_INSTANCE_REPLACE_DISKS", params, ...work, result: null, part });
    }
    return operations;
  }
});

function failureReason({ steps }: InstancePlan): string {
  const [step] = steps;
  return step?.do === "fail" ? AppError.of(step.error).message : "";
}
