import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import { described, Flag, NO_CONTENT } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { entityTag } from "#agent/api/http/conditional-requests.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Member } from "#shared/contract/native-api.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { canonicalAddress } from "#shared/lib/ip-address.ts";
import { parseMeshAddress } from "#shared/lib/mesh-address.ts";
import { findAddressConflict } from "#shared/registry/queries/host-addresses.ts";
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
    .describe("changeMember", "Change a host's group or cluster address")
    .about(
      "A null `group` removes the host from its group. A new `addr` restarts the host's database replicas, and its instances that use a database or an address.",
    )
    .handle(async (request) => {
      const member = requireMember(queries, request.params.name);
      const [{ peer }, { group, addr }] = [member, request.body];
      const command = {
        ...(group !== undefined && { group: group === null ? "" : requireGroup(queries, group).uuid }),
        ...(addr !== undefined && { addr: requireUsableAddress(queries, member, addr) }),
      };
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

/** Returns the address in canonical form. The host must have it, and no other member. */
function requireUsableAddress(queries: Queries, { peer, name }: MemberRecord, text: string): string {
  const refusal = (rule: string): AppError => new AppError("bad_request", { field: "addr", rule });
  const addr = canonicalAddress(text);
  if (addr === null) throw refusal(`${text} is not an IP address`);
  const { report } = hostViewOf(queries, peer);
  if (report === null) throw refusal(`the addresses of ${name} are unknown until its agent runs`);
  const own = new Set([
    ...report.facts.static.addresses.map(({ address }) => address),
    ...report.meshAddrs.flatMap((one) => parseMeshAddress(one)?.address ?? []),
  ]);
  if (!own.has(addr)) throw refusal(`${name} does not have ${addr}; use one of ${[...own].join(", ")}`);
  const holder = findAddressConflict(queries.registry, { peer, addr });
  if (holder !== undefined) throw refusal(`${addr} is the address of ${holder.name}`);
  return addr;
}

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
