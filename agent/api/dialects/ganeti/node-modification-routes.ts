import type { Queries } from "#agent/api/ports.ts";
import { ROLE_PARAMS, roleAssignment, type AssignedRole } from "#shared/cluster/voters/assigned-roles.ts";
import type { Command } from "#shared/registry/command-catalog.ts";

import { queryFlag, optionalFlag } from "./url-query-params.ts";
import { isUnchanged } from "./unchanged-values.ts";
import { badRequest } from "./errors.ts";
import { WRITE, OPERATE, OPERATE_CLUSTER } from "./route-access.ts";
import { findNode, nodeNameIn } from "./name-lookup.ts";
import { parseOpcodeParams, wrongType, type OpcodeParams } from "./opcode-param-validation.ts";
import { mergeNdparams } from "./merge-ipolicy-ndparams.ts";
import { RoleName } from "./node-roles.ts";
import { unknownNode, wrongState } from "./failing-job-steps.ts";
import { defineRoutes } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { flagParam, NODE_PARAMS, opcodeJob, returnsJob } from "./operation-docs.ts";

/** Maps each Ganeti role name to Muster's role. */
const ROLES: Readonly<Record<string, AssignedRole>> = {
  "master-candidate": "candidate",
  regular: "regular",
  drained: "drained",
  offline: "offline",
};

const FLAGS = [
  ["offline", "offline"],
  ["drained", "drained"],
  ["master_candidate", "candidate"],
] as const satisfies readonly (readonly [flag: string, role: AssignedRole])[];

/** Routes that change a node's role and parameters. */
export const nodeChangeRoutes = defineRoutes("Nodes", (route, { queries, commands, jobs }) => {
  route("PUT /2/nodes/:node/role", OPERATE_CLUSTER)
    .describe("setNodeRole", "Set a node's role")
    .with(
      returnsJob({
        body: RoleName,
        query: {
          force: flagParam("accepted but ignored."),
          "auto-promote": flagParam(
            "allow another node to be promoted to `master_candidate` if too few would remain.",
          ),
        },
      }),
    )
    .handle(async (request) => {
      const desired = request.body;
      if (typeof desired !== "string") throw wrongType(desired, "str");
      const node = nodeNameIn(request);
      const force = queryFlag(request, "force");
      const promote = queryFlag(request, "auto-promote") || queryFlag(request, "auto_promote");
      const name = "OP_NODE_SET_PARAMS";
      const common = { node_name: node, force, auto_promote: promote };
      // Ganeti refuses to set the `master` role. Muster transfers leadership, with or without `force`.
      if (desired === "master") {
        const isDry = queryFlag(request, "dry-run");
        const member = findNode(queries, node);
        if (member === undefined) throw badRequest("node", `Node '${node}' not known`);
        if (!isDry) await commands.lead(member.peer);
        const params = { ...common, master: true };
        return submit(jobs, request, { name, params, result: [["master", "True"]] });
      }
      const role = Object.hasOwn(ROLES, desired) ? ROLES[desired] : undefined;
      if (role === undefined) throw badRequest("role", `Can't set '${desired}' role`);
      const command = assignRoleCommand(queries, node, role, promote);
      return submit(jobs, request, {
        name,
        params: { ...common, ...ROLE_PARAMS[role] },
        commands: [command],
      });
    });

  route("POST /2/nodes/:node/modify", OPERATE)
    .describe("changeNode", "Change a node's role flags or `ndparams`")
    .with(opcodeJob("OP_NODE_SET_PARAMS", { omit: NODE_PARAMS }))
    .handle((request) => {
      const name = "OP_NODE_SET_PARAMS";
      const node = nodeNameIn(request);
      const params = parseOpcodeParams(name, request.body, { node_name: node });
      const changes = parseNodeChanges(queries, node, params);
      if (changes.length === 0)
        throw badRequest(
          "body",
          "Please pass at least one modification: master_candidate, drained, offline or ndparams",
        );
      return submit(jobs, request, { name, params, commands: changes });
    });

  // Power cycling always fails: the host's workloads would not shut down cleanly.
  route("POST /2/nodes/:node/powercycle", WRITE)
    .describe(
      "powerCycleNode",
      "Power cycle a node (not supported; the job always fails)",
      opcodeJob("OP_NODE_POWERCYCLE"),
    )
    .handle((request) => {
      const name = "OP_NODE_POWERCYCLE";
      const node = nodeNameIn(request);
      const fixed = { node_name: node, ...optionalFlag(request, "force") };
      const params = parseOpcodeParams(name, request.body, fixed);
      const member = findNode(queries, node);
      const sentence = "Power cycling is not supported; use the node's own power management";
      const step =
        member === undefined ? unknownNode(node) : wrongState(`power cycle ${member.name}`, sentence);
      return submit(jobs, request, { name, params, steps: [step] });
    });
});

/** Builds the role change command. An unknown node's name is passed on, so that the error names it. */
function assignRoleCommand(queries: Queries, node: string, role: AssignedRole, promote: boolean): Command {
  return roleAssignment(queries, findNode(queries, node)?.peer ?? node, role, promote);
}

function parseNodeChanges(queries: Queries, node: string, params: OpcodeParams): readonly Command[] {
  for (const ability of ["master_capable", "vm_capable"])
    if (params[ability] === false)
      throw badRequest(
        ability,
        `'${ability}' cannot be false; set the node's role to 'regular' or 'drained' instead`,
      );
  const member = findNode(queries, node);
  const fixed = { secondary_ip: member?.addr, powered: true, hv_state: {}, disk_state: {} };
  for (const [key, value] of Object.entries(fixed))
    if (member !== undefined && params[key] !== undefined && !isUnchanged(params[key], value))
      throw badRequest(key, `'${key}' cannot be changed through this API`);
  const set = FLAGS.filter(([flag]) => params[flag] === true);
  if (set.length > 1)
    throw badRequest("body", "The node can be in only one state: offline, drained or master_candidate");
  const isCleared = FLAGS.some(([flag]) => params[flag] === false);
  const role = set[0]?.[1] ?? (isCleared ? "regular" : null);
  const host = mergeNdparams(params, member?.hostParameters);
  return [
    ...(role === null ? [] : [assignRoleCommand(queries, node, role, params["auto_promote"] === true)]),
    ...(host === undefined
      ? []
      : [{ type: "member.set_host_parameters", peer: member?.peer ?? node, host_parameters: host } as const]),
  ];
}
