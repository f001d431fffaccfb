import { randomUUID } from "node:crypto";

import type { FastifyContextConfig } from "fastify";

import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import type { Queries } from "#agent/api/ports.ts";
import { entityTag } from "#agent/api/http/conditional-requests.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Group } from "#shared/contract/native-api.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { HostGroup } from "#shared/registry/records/host-group.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

import { READ_CLUSTER, WRITE, defineRoutes } from "./route-access.ts";

const GROUPS = { topic: "groups", id: "" } as const;
const READ_GROUPS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["groups", "members"], target: () => GROUPS },
};

const GROUP_PATH = { pathParams: { name: "Name or UUID of a host group." } };

/** Routes for host groups and their tags. */
export const groupRoutes = defineRoutes("Hosts", (route, { commands, queries }, app) => {
  const show = (uuid: string): Group => toGroup(queries, app.history, requireGroup(queries, uuid));

  route("GET /groups", READ_GROUPS)
    .describe("listGroups", "List host groups")
    .handle(async () => {
      const groups = [...queries.registry.groups.values()].toSorted((a, b) => byText(a.name, b.name));
      return { groups: groups.map((group) => toGroup(queries, app.history, group)) };
    });

  route("POST /groups", WRITE)
    .describe("createGroup", "Create a host group")
    .handle(async (request, reply) => {
      const uuid = randomUUID();
      await commands.submit({ type: "group.create", uuid, ...request.body }, writeContext(request, GROUPS));
      reply.code(201);
      return show(uuid);
    });

  route("PATCH /groups/:name", WRITE)
    .describe("changeGroup", "Change a host group; `tags` is replaced as a whole", GROUP_PATH)
    .handle(async (request) => {
      const { uuid } = requireGroup(queries, request.params.name);
      const context = writeContext(request, { topic: "groups", id: uuid });
      await commands.submit({ type: "group.update", uuid, ...request.body }, context);
      return show(uuid);
    });

  route("DELETE /groups/:name", WRITE)
    .describe("deleteGroup", "Delete an empty host group", GROUP_PATH)
    .handle(async (request, reply) => {
      const { uuid } = requireGroup(queries, request.params.name);
      await commands.submit(
        { type: "group.delete", uuid },
        writeContext(request, { topic: "groups", id: uuid }),
      );
      reply.code(204);
      return null;
    });
});

export function requireGroup({ registry }: Queries, text: string): HostGroup {
  const group = registry.groups.get(text) ?? registry.groups.values().find(({ name }) => name === text);
  if (group === undefined) throw new AppError("group_not_found", { group: text });
  return group;
}

function toGroup({ registry }: Queries, history: IndexStamps, group: HostGroup): Group {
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
