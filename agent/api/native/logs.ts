import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type, type Static } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import type { AgentLogs, Inquiries, LogWish } from "#agent/ports/issues.ts";
import { LogPiece, LogQuery } from "#shared/contract/issues.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { instanceCalled, placeOf } from "#shared/registry/queries/instances.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { LOOK_INSIDE } from "./gates.ts";
import { findMember } from "./names.ts";

const LINES = 50;
const Params = Type.Object({ name: Type.String({ minLength: 1, maxLength: 256 }) });

type Program = { readonly kind: LogWish["kind"] | "agent"; readonly uuid: string; readonly member: Member };

interface Deps {
  readonly queries: Queries;
  readonly inquiries: Inquiries;
  readonly agentLogs?: AgentLogs;
}

/**
 * `GET logs/{name}` returns a database, instance or agent log through any agent. Administrators only: logs may contain
 * secrets.
 */
export const logRoutes: FastifyPluginAsyncTypebox<Deps> = async (app, { queries, inquiries, agentLogs }) => {
  const schema = { params: Params, querystring: LogQuery, response: { 200: LogPiece } };
  const config = { ...LOOK_INSIDE, routine: "probe" } as const;
  app.get("/logs/:name", { schema, config }, async ({ params, query }) => {
    const { kind, uuid, member } = programCalled(queries, params.name, query);
    // A cursor is valid only on the host that issued it, and instances can move.
    const [uid, own = ""] = query.cursor?.split(":") ?? [];
    const part = { lines: query.lines ?? LINES, cursor: Number(uid) === member.uid ? own : "" };
    const piece = await (kind === "agent"
      ? agentLogs?.read(member.peer, part)
      : inquiries.logs(member.peer, { kind, uuid, ...part }));
    const { text = "", cursor = "" } = piece ?? {};
    return { kind, host: member.name, text, cursor: `${member.uid}:${cursor}` };
  });
};

function programCalled(queries: Queries, name: string, { kind, host }: Static<typeof LogQuery>): Program {
  const on = host === undefined ? undefined : findMember(queries, host);
  if (host !== undefined && on === undefined) throw new AppError("member_not_found", { peer: host });
  const fits = (one: Program): boolean =>
    (kind ?? one.kind) === one.kind && (on ?? one.member) === one.member;
  const all = [...instancesCalled(queries, name), ...copiesCalled(queries, name)].filter(fits);
  // The name refers to a host only if no instance or database has it.
  const first = all[0] ?? agentsCalled(queries, name).find(fits);
  const what = `${kind === undefined ? "a database, an instance or a host" : `the ${kind}`} ${name}`;
  if (first === undefined)
    throw new AppError("not_found", { what: on === undefined ? what : `${what} on ${on.name}` });
  if (all.every((one) => one.kind === first.kind)) return first;
  throw new AppError("bad_request", {
    field: "kind",
    rule: `must be given: ${name} is a database and an instance`,
  });
}

function agentsCalled(queries: Queries, name: string): Program[] {
  const member = findMember(queries, name);
  return member === undefined ? [] : [{ kind: "agent", uuid: member.uuid, member }];
}

function instancesCalled({ registry }: Queries, name: string): Program[] {
  const instance = instanceCalled(registry, name);
  const member = instance && registry.members.get(placeOf(instance) ?? "");
  return instance === undefined || member === undefined
    ? []
    : [{ kind: "instance", uuid: instance.uuid, member }];
}

/** Returns a named replica set's nodes, or else nodes with that name. Live hosts sort first, led by the primary. */
function copiesCalled({ registry, membership }: Queries, text: string): Program[] {
  const set = appliedConfiguration(registry)?.replicaSets.find(
    ({ name, uuid }) => name === text || uuid === text,
  );
  const writer = registry.masters.get(set?.uuid ?? "")?.node;
  const rankOf = ({ uuid, member }: Program): number =>
    membership.isAlive(member.peer) ? Number(uuid !== writer) : 2;
  return membersByUid(registry)
    .flatMap((member) =>
      (member.engines ?? [])
        .filter(
          ({ uuid, name }) => set?.nodes.some((node) => node.uuid === uuid) ?? [uuid, name].includes(text),
        )
        .map(({ uuid }): Program => ({ kind: "database", uuid, member })),
    )
    .toSorted((a, b) => rankOf(a) - rankOf(b));
}
