import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { Host, HostSummary } from "#shared/contract/native-api.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Member as MemberRecord } from "#shared/registry/records/member.ts";

import { READ_HOSTS, defineRoutes } from "./route-access.ts";
import { toMember } from "./members.ts";
import { findMember } from "./name-lookup.ts";
import { currentMemberRoles } from "./member-roles.ts";
import { hostViewOf } from "./host-and-cluster-views.ts";

/** Host inventory routes. Before a cluster exists they list only this host. */
export const hostRoutes = defineRoutes("Hosts", (route, { queries }, app) => {
  route("GET /hosts", READ_HOSTS)
    .describe("listHosts", "List hosts with a hardware summary")
    .handle(async () => ({ hosts: knownHosts(queries).map((host) => toSummary(queries, host)) }));

  route("GET /hosts/:name", READ_HOSTS)
    .describe("getHost", "Get the full inventory of a host")
    .handle(async ({ params }) => toHost(queries, app.history, findHost(queries, params.name)));
});

interface KnownHost {
  readonly peer: MemberId;
  readonly name: string;
  readonly record: MemberRecord | null;
}

function knownHosts(queries: Queries): readonly KnownHost[] {
  const records = [...queries.registry.members.values()].sort((a, b) => a.uid - b.uid);
  if (records.length === 0) return [self(queries)];
  return records.map(ofRecord);
}

function findHost(queries: Queries, text: string): KnownHost {
  const record = findMember(queries, text);
  if (record !== undefined) return ofRecord(record);
  const { name, peer, uuid } = queries.agent;
  if (text === name || text === peer || text === uuid) return self(queries);
  throw new AppError("not_found", { what: `the host ${text}` });
}

function self({ agent: { peer, name } }: Queries): KnownHost {
  return { peer, name, record: null };
}

function ofRecord(record: MemberRecord): KnownHost {
  return { peer: record.peer, name: record.name, record };
}

function toSummary(queries: Queries, { peer, name, record }: KnownHost): HostSummary {
  const { report, liveness } = hostViewOf(queries, peer);
  const facts = report?.facts ?? null;
  return {
    name,
    uid: record?.uid ?? null,
    peer,
    liveness,
    failed_since_ms: record?.failedAt ?? null,
    cores: facts?.static.cpu.cores ?? null,
    total_memory: facts?.static.memory_total ?? null,
    free_memory: facts?.live.memory_free ?? null,
    os_version: facts?.static.os.version ?? null,
    software_version: facts?.static.software_version ?? null,
    collected_at_ms: facts?.collected_at_ms ?? null,
  };
}

function toHost(queries: Queries, history: IndexStamps, { peer, name, record }: KnownHost): Host {
  const view = hostViewOf(queries, peer);
  return {
    name,
    peer,
    member: record === null ? null : toMember(queries, history, record, currentMemberRoles(queries)),
    liveness: view.liveness,
    last_seen_ms_ago: view.lastSeenMsAgo,
    rtt_ms: view.rttMs,
    clock_offset_ms: view.clockOffsetMs,
    clock_alarm: view.clockAlarm,
    version: view.version,
    facts: view.report?.facts ?? null,
  };
}
