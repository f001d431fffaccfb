import type { Static } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import type { WorkloadLogQuery } from "#agent/ports/issues-and-diagnostics.ts";
import type { LogRange, LogText } from "#agent/ports/log.ts";
import type { LogQuery } from "#shared/contract/issues-and-diagnostics.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { resolveInstance, assignedHostOf } from "#shared/registry/queries/instances.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { LOG_LINES_DEFAULT } from "#shared/lib/limits.ts";
import { INSTANCE_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { runsOf, taskNamed } from "#shared/registry/queries/tasks.ts";
import { clustersNamed } from "#shared/registry/queries/scaling-groups.ts";
import { searchHosts, type Deps as SearchDeps } from "./group-log/kept-output-search.ts";
import { defineRoutes, orDeployer, READ_LOGS } from "./route-access.ts";
import { findMember } from "./name-lookup.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { reachOf, type Reach } from "#agent/api/http/caller-reach.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { isRecord } from "#shared/lib/json.ts";

type LogSource = {
  readonly kind: WorkloadLogQuery["kind"] | "agent";
  readonly uuid: string;
  readonly member: Member;
  /** Set for an instance that its host no longer runs. */
  readonly keptAt?: number;
};

/** Serves database, instance and agent logs through any agent. Logs may hold secrets, so only administrators read them, and deployers those of their own instances. */
export const logRoutes = defineRoutes("Diagnostics", (route, deps) => {
  const { queries, diagnostics, agentLogs, redact = (_instance, output) => output } = deps;
  route("GET /logs/:name", orDeployer(READ_LOGS))
    .describe("readLog", "Get the log of a database, an instance or an agent")
    .with({ pathParams: { name: "Name or UUID of a database, an instance or a host." } })
    .about(
      "Returns the last `lines` lines. Pass the `cursor` of an earlier response to get only newer lines. For a database, `host` selects the replica. Database and instance names take precedence over host names; use `kind=agent` to get a host's agent log. A removed instance is found as long as its host keeps its output.",
    )
    .handle(async (request) => {
      const { params, query } = request;
      const reach = reachOf(request, queries.registry);
      const { kind, uuid, member, keptAt } = await resolveLogSource(deps, reach, params.name, query);
      const chunk = await readHostLog(member, query, async (range) =>
        kind === "agent"
          ? agentLogs?.read(member.peer, range)
          : diagnostics.logs(member.peer, { kind, uuid, ...range, ...(query.kept && { prefersKept: true }) }),
      );
      const specs = query.masked ? specsOf(queries, uuid) : [];
      const text = specs.reduce((output, spec) => redact(spec, output), chunk.text);
      return {
        kind,
        host: member.name,
        ...chunk,
        text,
        ...(keptAt !== undefined && { removed_at_ms: keptAt }),
      };
    });
});

/** Returns what an instance runs, and the releases in which it has failed, which outlast its record. */
function specsOf({ registry }: Queries, uuid: string): Partial<Instance>[] {
  const failed = [...registry.releases.values()].filter(
    ({ failedInstance }) => failedInstance?.uuid === uuid,
  );
  const specs = [registry.instances.get(uuid), ...failed.map(({ profile }) => profile.spec["properties"])];
  return specs.filter(isRecord);
}

/** Reads a part of a log. A cursor names the host that issued it and is ignored on any other, since workloads can move. */
export async function readHostLog(
  member: Member,
  { lines = LOG_LINES_DEFAULT, cursor: given }: { readonly lines?: number; readonly cursor?: string },
  read: (range: LogRange) => Promise<LogText | undefined>,
): Promise<LogText> {
  const [uid, own = ""] = given?.split(":") ?? [];
  const { text = "", cursor = "" } =
    (await read({ lines, cursor: Number(uid) === member.uid ? own : "" })) ?? {};
  return { text, cursor: `${member.uid}:${cursor}` };
}

async function resolveLogSource(
  deps: SearchDeps,
  reach: Reach,
  name: string,
  query: Static<typeof LogQuery>,
): Promise<LogSource> {
  const { queries } = deps;
  const { kind, host } = query;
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
  const first =
    all[0] ??
    matchingAgents(queries, name).find(matches) ??
    latestRun(deps, reach, name, query) ??
    (await removedInstance(deps, reach, name, { ...query, on }));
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

/** A task's name stands for its latest run that has started. A group of that name takes precedence. */
function latestRun(
  { queries: { registry } }: SearchDeps,
  reach: Reach,
  name: string,
  { kind }: Static<typeof LogQuery>,
): LogSource | undefined {
  const isTask = kind === undefined ? clustersNamed(registry, name).length === 0 : kind === "instance";
  const task = isTask && reach.hasTask(name) ? taskNamed(registry, name) : undefined;
  const { instance } =
    (task && runsOf(registry, task.id).find((run) => run.instance && run.status !== "pending")) ?? {};
  const member = registry.members.get(instance?.host ?? "");
  return instance && member ? { kind: "instance", uuid: instance.uuid, member } : undefined;
}

/** Finds the newest kept output of this name. Only the hosts know it, so it asks them all unless the request names one. */
async function removedInstance(
  deps: SearchDeps,
  reach: Reach,
  name: string,
  { kind, cursor, on }: Static<typeof LogQuery> & { readonly on: Member | undefined },
): Promise<LogSource | undefined> {
  const { registry } = deps.queries;
  const isGroup =
    kind === undefined && (clustersNamed(registry, name).length > 0 || registry.scalingGroups.has(name));
  if (isGroup || (kind ?? "instance") !== "instance" || name.length > INSTANCE_NAME_CHARS_MAX)
    return undefined;
  const uid = on?.uid ?? (cursor === undefined ? null : Number.parseInt(cursor));
  const members = membersByUid(registry).filter((member) => (uid ?? member.uid) === member.uid);
  const { found } = await searchHosts(deps, members, { name });
  const newest = found.findLast(({ owner }) => reach.hasOwner(owner));
  return newest && { kind: "instance", uuid: newest.uuid, member: newest.member, keptAt: newest.keptAt };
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
