import type { Queries } from "#agent/api/ports.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { prepareInstance, sendInstance } from "#shared/instances/cross-cluster-moves.ts";
import { deleteInstance, exportInstance } from "#shared/instances/operation-plans.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { queryValue } from "./url-query-params.ts";
import {
  wrongAdminState,
  type InstanceOperation,
  instanceOpcodeRoutes,
} from "./register-instance-operation.ts";
import { parsePlacement } from "./instance-spec-parser.ts";
import { findNode } from "./name-lookup.ts";
import type { OpcodeParams } from "./opcode-param-validation.ts";
import { unknownNode, wrongInput } from "./failing-job-steps.ts";
import { defineRoutes } from "./register-route.ts";
import { OPCODES } from "./opcodes.ts";
import { OPERATE, WRITE } from "./route-access.ts";

/** Routes that export an instance to a node or another cluster, and that recreate lost disks. */
export const instanceExportRoutes = defineRoutes("Instances", (route, { queries, jobs }) => {
  const instanceRoute = instanceOpcodeRoutes(route, queries, jobs);

  // An export within the cluster needs no preparation.
  instanceRoute("PUT /2/instances/:instance/prepare-export", WRITE, "OP_BACKUP_PREPARE", (request) => {
    const mode = queryValue(request, "mode");
    return mode === undefined ? {} : { mode };
  })
    .describe("prepareExport", "Prepare to move an instance to another cluster")
    .with({ omit: ["mode"], query: OPCODES.OP_BACKUP_PREPARE.takes, needs: ["mode"] })
    .handle((instance, { mode }) =>
      mode === "remote" ? { ...prepareInstance(queries, instance), result: undefined } : { result: null },
    );

  instanceRoute("PUT /2/instances/:instance/export", WRITE, "OP_BACKUP_EXPORT")
    .describe("exportInstance", "Export an instance to a node or another cluster")
    .handle((instance, params) => exportOrder(queries, instance, params));

  instanceRoute("POST /2/instances/:instance/recreate-disks", OPERATE, "OP_INSTANCE_RECREATE_DISKS")
    .describe("recreateDisks", "Recreate an instance's lost disks as empty disks")
    .handle((instance, params) => {
      const places = parseDiskIndexes(instance, params["disks"]);
      if ("fails" in places) return { steps: [places.fails] };
      const nodes = params["nodes"] as readonly string[] | undefined;
      if (nodes !== undefined && nodes.length !== 1)
        return { steps: [wrongInput(`'nodes' must name exactly one node; ${nodes.length} were specified`)] };
      const place = parsePlacement(queries, nodes === undefined ? {} : { target_node: nodes[0] });
      if ("fails" in place) return { steps: [place.fails] };
      const where = params["iallocator"] === undefined ? place : { ...place, elsewhere: true };
      return planOnLeader({ what: "remake_disks", instance: instance.uuid, where, ...places });
    });
});

function exportOrder(queries: Queries, instance: Instance, params: OpcodeParams): InstanceOperation {
  const { target_node: target, mode, shutdown, remove_instance: remove } = params;
  // The disks must not change during an export, so the instance has to be shut down.
  if (shutdown === false && instance.wanted === "up") return { steps: [wrongAdminState(instance, "export")] };
  const result = [true, instance.disks.map(() => true)];
  if (mode === "remote") return { ...remoteOrder(queries, instance, params), result };
  if (typeof target !== "string")
    return { steps: [wrongInput("A local export requires a single node name as its destination")] };
  const node = findNode(queries, target);
  if (node === undefined) return { steps: [unknownNode(target)] };
  const plan = exportInstance(queries, instance, node);
  const end = remove === true && plan.host !== null ? deleteInstance(queries, instance).steps : [];
  return { ...plan, steps: [...plan.steps, ...end], result };
}

/** Exports to the disk endpoints that the destination cluster's import job announced. */
function remoteOrder(queries: Queries, instance: Instance, params: OpcodeParams): InstanceOperation {
  const { name, disks } = instance;
  const { target_node: target, x509_key_name: key, destination_x509_ca: certificate } = params;
  if (key === undefined) return { steps: [wrongInput("Missing X509 key name for encryption")] };
  if (certificate === undefined) return { steps: [wrongInput("Missing destination X509 CA")] };
  const endpoints = Array.isArray(target) ? (target as readonly unknown[]) : [];
  if (endpoints.length !== disks.length) {
    const received = `Received destination information for ${endpoints.length} disks`;
    return { steps: [wrongInput(`${received}, but instance ${name} has ${disks.length} disks`)] };
  }
  const to = { disks: endpoints, key, certificate: certificate as string };
  return sendInstance(queries, instance, to, { leaves: params["remove_instance"] === true });
}

/** Parses disk indexes: `[0, 1]`, or `[[0, {…}]]` with sizes, which are ignored. */
function parseDiskIndexes({ disks }: Instance, given: unknown) {
  const all = (given ?? []) as readonly unknown[];
  const places = all.map((one) => Number(Array.isArray(one) ? one[0] : one));
  const wrong = places.find((place) => disks[place] === undefined);
  if (wrong !== undefined) return { fails: wrongInput(`Invalid disk index: ${wrong}`) };
  return places.length === 0 ? {} : { places };
}
