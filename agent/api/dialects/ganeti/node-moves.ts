import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import { isDryRun } from "#agent/api/dry-run.ts";
import type { Jobs, Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { canMigrate, evacuateHost } from "#shared/instances/moves.ts";
import { ordered, wishesOf, type Where } from "#shared/instances/orders.ts";
import { instancesByName } from "#shared/registry/queries/instances.ts";

import { flagIn, textIn } from "./arguments.ts";
import { badRequest } from "./errors.ts";
import { WRITE } from "./gates.ts";
import { migrationModeIn, placeIn } from "./instance-wish.ts";
import { findNode, nodeNameIn } from "./names.ts";
import type { OpcodeName } from "./opcodes.ts";
import { parametersOf, type Parameters } from "./parameters.ts";
import { wrongState } from "./sentences.ts";
import { serve } from "./serve.ts";
import { submit, type Work } from "./submit.ts";

interface Deps {
  readonly queries: Queries;
  readonly jobs: Jobs;
}

/** Routes that move all instances off a node. Each move is its own job; the returned job lists their ids. */
export const nodeMoveRoutes: FastifyPluginAsync<Deps> = async (app, { queries, jobs }) => {
  const url = "/2/nodes/:node";

  serve(app, { method: "POST", url: `${url}/evacuate`, config: WRITE }, (request) => {
    const name = "OP_NODE_EVACUATE";
    // Ganeti's 2010 documentation puts these parameters in the query.
    const iallocator = textIn(request, "iallocator");
    const remote = textIn(request, "remote_node");
    const isOld = iallocator !== undefined || remote !== undefined;
    const fixed = {
      node_name: nodeNameIn(request),
      ...(isOld ? { mode: "all" } : {}),
      ...(iallocator === undefined ? {} : { iallocator }),
      ...(remote === undefined ? {} : { remote_node: remote }),
    };
    return moveAll(request, name, "OP_INSTANCE_FAILOVER", parametersOf(name, request.body, fixed));
  });

  serve(app, { method: "POST", url: `${url}/migrate`, config: WRITE }, (request) => {
    const name = "OP_NODE_MIGRATE";
    const live = textIn(request, "live") === undefined ? undefined : flagIn(request, "live");
    const mode = textIn(request, "mode") ?? (live === undefined ? undefined : live ? "live" : "non-live");
    if (live !== undefined && textIn(request, "mode") !== undefined)
      throw badRequest("live", "Only one of 'live' and 'mode' should be passed");
    const fixed = { node_name: nodeNameIn(request), ...(mode === undefined ? {} : { mode }) };
    return moveAll(request, name, "OP_INSTANCE_MIGRATE", parametersOf(name, request.body, fixed));
  });

  async function moveAll(
    request: FastifyRequest,
    name: OpcodeName,
    opcode: OpcodeName,
    params: Parameters,
  ): Promise<number> {
    const asked = nodeNameIn(request);
    const node = findNode(queries, asked);
    const where = placeIn(queries, params);
    if (node === undefined)
      return submit(jobs, request, {
        name,
        params,
        steps: [{ do: "fail", error: { kind: "member_not_found", facts: { peer: asked } } }],
      });
    if ("fails" in where) return submit(jobs, request, { name, params, steps: [where.fails] });
    const moves =
      params["mode"] === "secondary-only" ? [] : evacuateHost(queries, node.peer, wishesOf(queries, where));
    // A node migration reports an unmovable instance in that instance's own job.
    const stuck = name === "OP_NODE_MIGRATE" ? [] : moves.filter(({ work }) => work.host === null);
    if (stuck.length > 0 && params["ignore_soft_errors"] !== true) {
      const names = stuck.map(({ instance }) => instance.name);
      return submit(jobs, request, {
        name,
        params,
        steps: [wrongState(`empty ${node.name}`, `Unable to evacuate instances ${names.join(", ")}`)],
        log: stuck.map(({ instance, work }) => ` - WARNING: ${instance.name}: ${whyNot(work)}`),
      });
    }
    const works: Work[] = [];
    const log: string[] = [];
    for (const { instance, work } of moves) {
      if (work.host === null && (stuck.length > 0 || isDryRun(request))) continue;
      const target = work.host === null ? {} : { target_node: work.host.name };
      if (work.host !== null) log.push(` - INFO: ${instance.name} to ${work.host.name}`);
      const own = { instance_name: instance.name, ...target };
      const { uuid } = instance;
      const likely = work.host === null ? {} : { likely: work.host.peer };
      const migration = canMigrate(queries, instance) && { migration: migrationModeIn(params) };
      const move = ordered({
        what: "move_instance",
        instance: uuid,
        where: { ...where, ...likely },
        ...migration,
      });
      works.push({
        name: migration ? "OP_INSTANCE_MIGRATE" : opcode,
        params: own,
        ...move,
        result: null,
        part: uuid,
      });
    }
    if (name === "OP_NODE_EVACUATE" && params["mode"] !== "primary-only") {
      const leaving = moves.flatMap(({ instance, work }) => (work.host === null ? [] : instance.uuid));
      works.push(...replicaMoves(node.peer, { where, leaving }));
    }
    // Muster's dry run ends at the first job, so that job has to hold all moves.
    if (isDryRun(request)) return submit(jobs, request, { name, params }, ...works);
    const submitted: (readonly [isSubmitted: true, job: number])[] = [];
    for (const work of flagIn(request, "dry-run") ? [] : works)
      submitted.push([true, await submit(jobs, request, work)]);
    return submit(jobs, request, { name, params, result: { jobs: submitted }, log });
  }

  /** Plans moving the node's disk replicas, including those that departing instances will leave behind. */
  function replicaMoves(
    peer: string,
    { where, leaving }: { readonly where: Where; readonly leaving: readonly string[] },
  ): Work[] {
    const works: Work[] = [];
    for (const { uuid, name, replica } of instancesByName(queries.registry)) {
      if (replica === undefined || (replica.host !== peer && !leaving.includes(uuid))) continue;
      const work = ordered({ what: "replace_disks", instance: uuid, where, mode: "new_secondary" });
      const params = { instance_name: name, mode: "replace_new_secondary" };
      works.push({
        name: "OP_INSTANCE_REPLACE_DISKS",
        params,
        ...work,
        result: null,
        part: `replica ${uuid}`,
      });
    }
    return works;
  }
};

/** Returns the reason why an instance cannot be moved. */
function whyNot({ steps }: ReturnType<typeof evacuateHost>[number]["work"]): string {
  const [step] = steps;
  return step?.do === "fail" ? AppError.of(step.error).message : "";
}
