import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import { described, Flag, NO_CONTENT } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { entityTag } from "#agent/api/http/conditional-requests.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Member } from "#shared/contract/native-api.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { MemberRole } from "#shared/cluster/voters/roles.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import type { Member as MemberRecord } from "#shared/registry/records/member.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

import { READ_MEMBERS, WRITE, WRITE_CLUSTER, defineRoutes } from "./route-access.ts";
import { requireGroup } from "./host-groups.ts";
import { requireMember } from "./name-lookup.ts";
import { currentMemberRoles } from "./member-roles.ts";
import { hostViewOf } from "./host-and-cluster-views.ts";

export const memberRoutes = defineRoutes("Hosts", (route, { commands, queries }, app) => {
  route("GET /members", READ_MEMBERS)
    .describe("listMembers", "List members with role and liveness")
    .handle(async () => {
      const roles = currentMemberRoles(queries);
      const records = [...queries.registry.members.values()].sort((a, b) => a.uid - b.uid);
      return { members: records.map((record) => toMember(queries, app.history, record, roles)) };
    });

  /** `:name` is a member's name, peer id, UUID or uid. */
  route("PATCH /members/:name", WRITE)
    .describe("changeMember", "Assign a host to a host group; null removes it from its group")
    .handle(async (request) => {
      const { peer } = requireMember(queries, request.params.name);
      const { group } = request.body;
      const command = { group: group === null ? "" : requireGroup(queries, group).uuid };
      const context = writeContext(request, { topic: "members", id: peer });
      await commands.submit({ type: "member.configure", peer, ...command }, context);
      return toMember(queries, app.history, requireMember(queries, peer), currentMemberRoles(queries));
    });

  /** Removes a host permanently; its identity can never rejoin. Accepts a name, peer id, UUID or uid. */
  route("DELETE /members/:name", WRITE_CLUSTER)
    .describe("removeMember", "Remove a host permanently", {
      ...NO_CONTENT,
      query: {
        force: described(
          Flag,
          "Remove the host even if it is alive, or is the only host that stores an instance's disks.",
        ),
      },
    })
    .handle(async (request, reply) => {
      const member = requireMember(queries, request.params.name);
      const context = writeContext(request, { topic: "members", id: member.peer });
      await commands.removeMember(member.peer, { ...context, force: request.query.force ?? false });
      return reply.code(204).send();
    });
});

export function toMember(
  queries: Queries,
  history: IndexStamps,
  record: MemberRecord,
  roles: ReadonlyMap<MemberId, MemberRole>,
): Member {
  const { report, liveness } = hostViewOf(queries, record.peer);
  return {
    name: record.name,
    uid: record.uid,
    peer: record.peer,
    uuid: record.uuid,
    role: roles.get(record.peer) ?? "learner",
    status: record.status,
    liveness,
    failed_since_ms: record.failedAt,
    took_over_at_ms: record.tookOverAt ?? null,
    addr: record.addr,
    external_addrs: record.external_addrs,
    api_urls: record.api_urls,
    mesh_addrs: record.mesh_addrs,
    rack_id: record.rack_id,
    software_version: record.software_version,
    added_at_ms: record.addedAt,
    group: queries.registry.groups.get(groupOf(queries.registry, record)?.uuid ?? "")?.name ?? null,
    cores: report?.facts.static.cpu.cores ?? null,
    total_memory: report?.facts.static.memory_total ?? null,
    etag: entityTag(history, versionOf(queries.registry, "members", record.peer)),
  };
}
