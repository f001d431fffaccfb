import type { Queries } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { areEquivalentNames } from "#shared/lib/name-matching.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { recordAt } from "#shared/registry/tables.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";

/**
 * Finds a member by name, peer id, UUID, uid, and finally current OS hostname, which may have changed since it joined.
 * Throws `bad_request` if the text is one member's name and another's uid.
 */
export function findMember({ registry, membership }: Queries, text: string): Member | undefined {
  const members = [...registry.members.values()];
  const byName =
    members.find(({ name }) => name === text) ?? members.find(({ name }) => areEquivalentNames(name, text));
  const byUid = members.find(({ uid }) => String(uid) === text);
  if (byName !== undefined && byUid !== undefined && byName !== byUid) {
    const rule = `${text} is ambiguous: it is the name of one host (uid ${byName.uid}) and the uid of another (${byUid.name}); specify the host by its UUID or peer ID`;
    throw new AppError("bad_request", { field: "name", rule });
  }
  const found =
    byName ??
    registry.members.get(text) ??
    members.find(({ uuid }) => areEquivalentNames(uuid, text)) ??
    byUid;
  if (found !== undefined) return found;
  const renamed = members.filter(({ peer }) => {
    const hostname = membership.view(peer).report?.facts.static.os.hostname;
    return hostname !== undefined && areEquivalentNames(hostname, text);
  });
  return renamed.length === 1 ? renamed[0] : undefined;
}

export function requireMember(queries: Queries, name: string): Member {
  const member = findMember(queries, name);
  if (member === undefined) throw new AppError("member_not_found", { peer: name });
  return member;
}

/** Like `findMember`, but as in Ganeti, leading labels suffice if they are unambiguous: `node1` for `node1.example.com`. */
export function findHost(queries: Queries, text: string): Member | undefined {
  const prefix = `${text.toLowerCase()}.`;
  const [only, other] = [...queries.registry.members.values()].filter(({ name }) =>
    name.toLowerCase().startsWith(prefix),
  );
  return findMember(queries, text) ?? (other === undefined ? only : undefined);
}

export function requireInstanceHost(queries: Queries, text: string): Member {
  return findHost(queries, text) ?? requireMember(queries, text);
}

/** Returns a record's display name; null if it is unnamed or deleted. */
export function recordName(
  registry: Queries["registry"],
  { topic, id }: { readonly topic: string; readonly id: string },
): string | null {
  if (topic === "masters") return databaseOf(registry, id)?.record.name ?? null;
  if (topic === "jobs") {
    const job = registry.jobs.get(Number(id));
    return job === undefined ? null : `${id} ${job.ops[0]?.name ?? ""}`;
  }
  const name = recordAt(registry, topic, id)?.["name"];
  return typeof name === "string" ? name : null;
}
