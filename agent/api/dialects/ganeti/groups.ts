import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import type { ResponseCache } from "#agent/api/http/response-cache.ts";
import type { Jobs, Queries } from "#agent/api/ports.ts";
import { allGroups } from "#shared/registry/queries/groups.ts";
import type { NodeGroup } from "#shared/registry/records/group.ts";

import { queryFlag } from "./query-params.ts";
import { isUnchanged } from "./unchanged-values.ts";
import { badRequest } from "./errors.ts";
import { READ_GROUPS, WRITE } from "./route-access.ts";
import { DISK_PARAMETERS, toGroups } from "./group-view.ts";
import { requireGroup, requireName, findGroup, findNode } from "./name-lookup.ts";
import { parseOpcodeParams, type OpcodeParams } from "./opcode-params.ts";
import { mergeIpolicy, mergeNdparams } from "./policy-overrides.ts";
import { serve } from "./register-route.ts";
import { submit } from "./submit-job.ts";
import { registerTagWrites } from "./tags.ts";

interface Deps {
  readonly queries: Queries;
  readonly jobs: Jobs;
  readonly responses: ResponseCache;
}

/** Node group routes. Errors of a well-formed request are reported in its job. */
export const groupRoutes: FastifyPluginAsync<Deps> = async (app, { queries, jobs, responses }) => {
  const url = "/2/groups/:group";
  const existing = (request: FastifyRequest): NodeGroup => requireGroup(queries, nameIn(request));
  /** Falls back to the given name for an unknown group, so that the job's error names it. */
  const idOf = (request: FastifyRequest): string => {
    const name = nameIn(request);
    return findGroup(queries, name)?.uuid ?? name;
  };

  serve(app, { method: "GET", url: "/2/groups", config: READ_GROUPS }, (request) => {
    const groups = allGroups(queries.registry);
    if (queryFlag(request, "bulk")) return responses.text("groups", () => toGroups(queries, groups));
    return groups.map(({ name }) => ({ name, uri: `/2/groups/${name}` }));
  });
  serve(
    app,
    { method: "GET", url, config: READ_GROUPS },
    (request) => toGroups(queries, [existing(request)])[0],
  );
  serve(app, { method: "GET", url: `${url}/tags`, config: READ_GROUPS }, (request) => existing(request).tags);
  registerTagWrites(app, jobs, `${url}/tags`, (request) => ({
    kind: "nodegroup",
    of: "group",
    name: nameIn(request),
    id: idOf(request),
  }));

  serve(app, { method: "POST", url: "/2/groups", config: WRITE }, (request) => {
    const name = "OP_GROUP_ADD";
    const params = parseOpcodeParams(name, request.body, {});
    const uuid = crypto.randomUUID();
    const command = { type: "group.create", uuid, name: requireName("group", params["group_name"]) } as const;
    const commands = [{ ...command, ...parseGroupSettings(params) }];
    return submit(jobs, request, { name, params, commands, result: null });
  });

  serve(app, { method: "DELETE", url, config: WRITE }, (request) => {
    const params = { group_name: nameIn(request) };
    const commands = [{ type: "group.delete", uuid: idOf(request) } as const];
    return submit(jobs, request, { name: "OP_GROUP_REMOVE", params, commands, result: null });
  });

  serve(app, { method: "PUT", url: `${url}/rename`, config: WRITE }, (request) => {
    const name = "OP_GROUP_RENAME";
    const params = parseOpcodeParams(name, request.body, { group_name: nameIn(request) });
    const newName = requireName("group", params["new_name"]);
    const commands = [{ type: "group.update", uuid: idOf(request), name: newName } as const];
    return submit(jobs, request, { name, params, commands, result: newName });
  });

  serve(app, { method: "PUT", url: `${url}/modify`, config: WRITE }, (request) => {
    const name = "OP_GROUP_SET_PARAMS";
    const params = parseOpcodeParams(name, request.body, { group_name: nameIn(request) });
    const details = parseGroupSettings(params, findGroup(queries, nameIn(request)));
    if (Object.keys(details).length === 0)
      throw badRequest("body", "Please pass at least one modification: alloc_policy, ipolicy or ndparams");
    const commands = [{ type: "group.update", uuid: idOf(request), ...details } as const];
    return submit(jobs, request, { name, params, commands, result: [] });
  });

  serve(app, { method: "PUT", url: `${url}/assign-nodes`, config: WRITE }, (request) => {
    const name = "OP_GROUP_ASSIGN_NODES";
    const params = parseOpcodeParams(name, request.body, { group_name: nameIn(request) });
    const members = (params["nodes"] as string[]).map((node) => findNode(queries, node)?.peer ?? node);
    const commands = [{ type: "group.assign", uuid: idOf(request), members } as const];
    return submit(jobs, request, { name, params, commands, result: null });
  });
};

function nameIn({ params }: FastifyRequest): string {
  return (params as { readonly group: string }).group;
}

function parseGroupSettings(params: OpcodeParams, before?: NodeGroup) {
  for (const only of ["diskparams", "hv_state", "disk_state"])
    if (!isUnchanged(params[only] ?? {}, only === "diskparams" ? DISK_PARAMETERS : {}))
      throw badRequest(only, `'${only}' means nothing here: there are no such disks or hypervisors`);
  const policy = mergeIpolicy(params, before?.instancePolicy);
  const host = mergeNdparams(params, before?.hostParameters);
  const alloc = params["alloc_policy"] as NodeGroup["allocPolicy"] | undefined;
  return {
    ...(alloc === undefined ? {} : { alloc_policy: alloc }),
    ...(policy === undefined ? {} : { instance_policy: policy }),
    ...(host === undefined ? {} : { host_parameters: host }),
  };
}
