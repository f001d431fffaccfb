import type { Static } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import type { WorkloadLogQuery } from "#agent/ports/issues-and-diagnostics.ts";
import type { LogQuery } from "#shared/contract/issues-and-diagnostics.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { resolveInstance, assignedHostOf } from "#shared/registry/queries/instances.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { defineRoutes, orDeployer, READ_LOGS } from "./route-access.ts";
import { findMember } from "./name-lookup.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { reachOf, type Reach } from "#agent/api/http/caller-reach.ts";

const LINES_DEFAULT = 50;

type LogSource = {
  readonly kind: WorkloadLogQuery["kind"] | "agent";
  readonly uuid: string;
  readonly member: Member;
};

/** Serves database, instance and agent logs through any agent. Logs may hold secrets, so only administrators read them, and deployers those of their own instances. */
export const logRoutes = defineRoutes("Diagnostics", (route, { queries, diagnostics, agentLogs }) => {
  route("GET /logs/:name", orDeployer(READ_LOGS))
    .describe("readLog", "Get the log of a database, an instance or an agent")
    .with({ pathParams: { name: "Name or UUID of a database, an instance or a host." } })
    .about(
      "Returns the last `lines` lines. Pass the `cursor` of an earlier response to get only newer lines. For a database, `host` selects the replica. Database and instance names take precedence over host names; use `kind=agent` to get a host's agent log.",
    )
    .handle(async (request) => {
      const { params, query } = request;
      const reach = reachOf(request, queries.registry);
      const { kind, uuid, member } = resolveLogSource(queries, reach, params.name, query);
      // A log cursor is valid only on the host that issued it, and instances can move.
      const [uid, own = ""] = query.cursor?.split(":") ?? [];
      const part = { lines: query.lines ?? LINES_DEFAULT, cursor: Number(uid) === member.uid ? own : "" };
      const chunk = await (kind === "agent"
        ? agentLogs?.read(member.peer, part)
        : diagnostics.logs(member.peer, { kind, uuid, ...part }));
      const { text = "", cursor = "" } = chunk ?? {};
      return { kind, host: member.name, text, cursor: `${member.uid}:${cursor}` };
    });
});

function resolveLogSource(
  queries: Queries,
  reach: Reach,
  name: string,
  { kind, host }: Static<typeof LogQuery>,
): LogSource {
  const on = host === undefined ? undefined : findMember(queries, host);
  if (host !== undefined && on === undefined) throw new AppError("member_not_found", { peer: host });
  const isReachable = ({ kind: own, uuid }: LogSource): boolean => {
    const instance = own === "instance" ? queries.registry.instances.get(uuid) : undefined;
    return instance === undefined ? reach.deployer === null : reach.hasInstance(instance);
  };
  const matches = (one: LogSource): boolean =>
    isReachable(one) && (kind ?? one.kind) === one.kind && (on ?? one.member) === one.member;
  const all = [...matchingInstances(queries, name), ...matchingDatabaseNodes(queries, name)].filter(matches);
  // The name refers to a host only if no instance or database has it.
  const first = all[0] ?? matchingAgents(queries, name).find(matches);
  const what = `${kind === undefined ? "a database, instance or host named" : `the ${kind}`} ${name}`;
  // A client that gets `not_found` tries a scaling group of that name.
  if (first === undefined && reach.deployer !== null)
    throw new AppError("not_found", {
      what: `among the objects of the deployer ${reach.deployer.name}, ${name}`,
    });
  if (first === undefined)
    throw new AppError("not_found", { what: on === undefined ? what : `${what} on ${on.name}` });
  if (all.every((one) => one.kind === first.kind)) return first;
  throw new AppError("bad_request", {
    field: "kind",
    rule: `is required, because ${name} is both a database and an instance`,
  });
}

function matchingAgents(queries: Queries, name: string): LogSource[] {
  const member = findMember(queries, name);
  return member === undefined ? [] : [{ kind: "agent", uuid: member.uuid, member }];
}

function matchingInstances({ registry }: Queries, name: string): LogSource[] {
  const instance = resolveInstance(registry, name);
  const member = instance && registry.members.get(assignedHostOf(instance) ?? "");
  return instance === undefined || member === undefined
    ? []
    : [{ kind: "instance", uuid: instance.uuid, member }];
}

/** Returns a named replica set's nodes, or else nodes with that name. Live hosts sort first, led by the primary. */
function matchingDatabaseNodes({ registry, membership }: Queries, text: string): LogSource[] {
  const set = databaseOf(registry, text)?.record;
  const primary = registry.masters.get(set?.uuid ?? "")?.node;
  const rankOf = ({ uuid, member }: LogSource): number =>
    membership.isAlive(member.peer) ? Number(uuid !== primary) : 2;
  return membersByUid(registry)
    .flatMap((member) =>
      (member.engines ?? [])
        .filter(
          ({ uuid, name }) => set?.nodes.some((node) => node.uuid === uuid) ?? [uuid, name].includes(text),
        )
        .map(({ uuid }): LogSource => ({ kind: "database", uuid, member })),
    )
    .toSorted((a, b) => rankOf(a) - rankOf(b));
}
