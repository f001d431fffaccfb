import type { FastifyRequest } from "fastify";

import { returns } from "#agent/api/openapi/operation.ts";
import { allGroups, findGroup } from "#shared/registry/queries/host-groups.ts";
import type { HostGroup } from "#shared/registry/records/host-group.ts";

import { queryFlag } from "./url-query-params.ts";
import { isUnchanged } from "./unchanged-values.ts";
import { badRequest } from "./errors.ts";
import { READ_GROUPS, WRITE } from "./route-access.ts";
import { DISK_PARAMETERS, toGroups, GroupView } from "./node-group-view.ts";
import { requireGroup, requireName, findNode } from "./name-lookup.ts";
import type { OpcodeParams } from "./opcode-param-validation.ts";
import { mergeIpolicy, mergeNdparams } from "./merge-ipolicy-ndparams.ts";
import { defineRoutes, opcodeRoutes } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { registerTagRoutes } from "./tags.ts";
import { returnsJob, returnsList } from "./operation-docs.ts";

/** Node group routes. Errors of a well-formed request are reported in its job. */
export const groupRoutes = defineRoutes("Groups", (route, { queries, jobs, responses }) => {
  const opcodeRoute = opcodeRoutes(route, jobs);
  const existing = (request: FastifyRequest): HostGroup => requireGroup(queries, nameIn(request));
  /** Falls back to the given name for an unknown group, so that the job's error names it. */
  const idOf = (request: FastifyRequest): string => {
    const name = nameIn(request);
    return findGroup(queries, name)?.uuid ?? name;
  };

  route("GET /2/groups", READ_GROUPS)
    .describe("listGroups", "List node groups", returnsList(GroupView))
    .handle((request) => {
      const groups = allGroups(queries.registry);
      if (queryFlag(request, "bulk")) return responses.text("groups", () => toGroups(queries, groups));
      return groups.map(({ name }) => ({ name, uri: `/2/groups/${name}` }));
    });
  route("GET /2/groups/:group", READ_GROUPS)
    .describe("getGroup", "Get a node group", returns(GroupView))
    .handle((request) => toGroups(queries, [existing(request)])[0]);

  registerTagRoutes(route, jobs, "Group", { read: READ_GROUPS, existing, nameIn, idOf });

  opcodeRoute("POST /2/groups", WRITE, "OP_GROUP_ADD")
    .describe("createGroup", "Create a node group")
    .handle((params) => {
      const uuid = crypto.randomUUID();
      const name = requireName("group", params["group_name"]);
      const commands = [{ type: "group.create" as const, uuid, name, ...parseGroupSettings(params) }];
      return { commands, result: null };
    });

  route("DELETE /2/groups/:group", WRITE)
    .describe("deleteGroup", "Delete an empty node group", returnsJob())
    .handle((request) => {
      const params = nameParam(request);
      const commands = [{ type: "group.delete", uuid: idOf(request) } as const];
      return submit(jobs, request, { name: "OP_GROUP_REMOVE", params, commands, result: null });
    });

  opcodeRoute("PUT /2/groups/:group/rename", WRITE, "OP_GROUP_RENAME", nameParam)
    .describe("renameGroup", "Rename a node group", { omit: ["group_name"] })
    .handle((params, request) => {
      const newName = requireName("group", params["new_name"]);
      const commands = [{ type: "group.update", uuid: idOf(request), name: newName } as const];
      return { commands, result: newName };
    });

  opcodeRoute("PUT /2/groups/:group/modify", WRITE, "OP_GROUP_SET_PARAMS", nameParam)
    .describe("changeGroup", "Change a node group's policies", { omit: ["group_name"] })
    .handle((params, request) => {
      const details = parseGroupSettings(params, findGroup(queries, nameIn(request)));
      if (Object.keys(details).length === 0)
        throw badRequest("body", "Please pass at least one modification: alloc_policy, ipolicy or ndparams");
      const commands = [{ type: "group.update", uuid: idOf(request), ...details } as const];
      return { commands, result: [] };
    });

  opcodeRoute("PUT /2/groups/:group/assign-nodes", WRITE, "OP_GROUP_ASSIGN_NODES", nameParam)
    .describe("assignNodes", "Assign nodes to a node group", { omit: ["group_name"] })
    .handle((params, request) => {
      const members = (params["nodes"] as string[]).map((node) => findNode(queries, node)?.peer ?? node);
      const commands = [{ type: "group.assign", uuid: idOf(request), members } as const];
      return { commands, result: null };
    });
});

function nameParam(request: FastifyRequest): OpcodeParams {
  return { group_name: nameIn(request) };
}

function nameIn({ params }: FastifyRequest): string {
  return (params as { readonly group: string }).group;
}

function parseGroupSettings(params: OpcodeParams, before?: HostGroup) {
  for (const only of ["diskparams", "hv_state", "disk_state"])
    if (!isUnchanged(params[only] ?? {}, only === "diskparams" ? DISK_PARAMETERS : {}))
      throw badRequest(
        only,
        `'${only}' is not supported by muster's disk templates and hypervisors; omit it`,
      );
  const policy = mergeIpolicy(params, before?.instancePolicy);
  const host = mergeNdparams(params, before?.hostParameters);
  const alloc = params["alloc_policy"] as HostGroup["allocPolicy"] | undefined;
  return {
    ...(alloc === undefined ? {} : { alloc_policy: alloc }),
    ...(policy === undefined ? {} : { instance_policy: policy }),
    ...(host === undefined ? {} : { host_parameters: host }),
  };
}
