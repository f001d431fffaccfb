import { randomUUID } from "node:crypto";

import type { FastifyContextConfig } from "fastify";
import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type } from "typebox";

import type { IndexStamps } from "#agent/api/index-stamps.ts";
import type { Commands, Queries } from "#agent/api/ports.ts";
import { entityTag } from "#agent/api/http/conditional-requests.ts";
import { writeContext } from "#agent/api/http/route-helpers.ts";
import { Group, GroupList, GroupPatch, NewGroup } from "#shared/contract/native.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { byText } from "#shared/lib/canonical-order.ts";
import { groupOf } from "#shared/registry/queries/groups.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { NodeGroup } from "#shared/registry/records/group.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

import { READ_CLUSTER, WRITE } from "./route-access.ts";

const READ_GROUPS: FastifyContextConfig = { ...READ_CLUSTER, shows: { topics: ["groups", "members"] } };
const Params = Type.Object({ name: Type.String({ minLength: 1, maxLength: 128 }) });

/** Routes for host groups and their tags. */
export const groupRoutes: FastifyPluginAsyncTypebox<{ commands: Commands; queries: Queries }> = async (
  app,
  { commands, queries },
) => {
  const show = (uuid: string): Group => toGroup(queries, app.history, requireGroup(queries, uuid));

  const list = { schema: { response: { 200: GroupList } }, config: READ_GROUPS };
  app.get("/groups", list, async () => {
    const groups = [...queries.registry.groups.values()].toSorted((a, b) => byText(a.name, b.name));
    return { groups: groups.map((group) => toGroup(queries, app.history, group)) };
  });

  const create = { schema: { body: NewGroup, response: { 201: Group } }, config: WRITE };
  app.post("/groups", create, async (request, reply) => {
    const uuid = randomUUID();
    await commands.submit({ type: "group.create", uuid, ...request.body }, writeContext(request));
    reply.code(201);
    return show(uuid);
  });

  const change = { schema: { params: Params, body: GroupPatch, response: { 200: Group } }, config: WRITE };
  app.patch("/groups/:name", change, async (request) => {
    const { uuid } = requireGroup(queries, request.params.name);
    const context = writeContext(request, { topic: "groups", id: uuid });
    await commands.submit({ type: "group.update", uuid, ...request.body }, context);
    return show(uuid);
  });

  const remove = { schema: { params: Params, response: { 204: Type.Null() } }, config: WRITE };
  app.delete("/groups/:name", remove, async (request, reply) => {
    const { uuid } = requireGroup(queries, request.params.name);
    await commands.submit(
      { type: "group.delete", uuid },
      writeContext(request, { topic: "groups", id: uuid }),
    );
    reply.code(204);
    return null;
  });
};

export function requireGroup({ registry }: Queries, text: string): NodeGroup {
  const group = registry.groups.get(text) ?? registry.groups.values().find(({ name }) => name === text);
  if (group === undefined) throw new AppError("group_not_found", { group: text });
  return group;
}

function toGroup({ registry }: Queries, history: IndexStamps, group: NodeGroup): Group {
  const { uuid, name, allocPolicy, tags, createdAt, changedAt } = group;
  return {
    name,
    uuid,
    alloc_policy: allocPolicy,
    tags: [...tags],
    members: membersByUid(registry).flatMap((member) =>
      groupOf(registry, member)?.uuid === uuid ? [member.name] : [],
    ),
    created_at_ms: createdAt,
    changed_at_ms: changedAt,
    etag: entityTag(history, versionOf(registry, "groups", uuid)),
  };
}
