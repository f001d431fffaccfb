import type { FastifyContextConfig } from "fastify";
import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type } from "typebox";

import type { Commands, Jobs, Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/wire.ts";
import { passwordRule } from "#shared/bootstrap/check-credentials.ts";
import { Deeds, DeedsQuery, Revocation, Revoked, type Deed } from "#shared/contract/revocation.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { madeBy } from "#shared/registry/queries/made-by.ts";
import { userCalled } from "#shared/registry/queries/users.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { Origin } from "#shared/registry/records/origin.ts";

import { WRITE } from "./gates.ts";

/** Administrators only. Works without quorum. */
const LOOK: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "member", auth: "write", needs: "nothing" },
};
const Params = Type.Object({ name: Type.String({ minLength: 1, maxLength: 256 }) });

interface Deps {
  readonly commands: Commands;
  readonly queries: Queries;
  readonly jobs: Jobs;
}

/** Routes for a compromised account: list what it created since a given time, and revoke that. */
export const revocationRoutes: FastifyPluginAsyncTypebox<Deps> = async (app, { commands, queries, jobs }) => {
  /** Also accepts a deleted user, whose resources may remain. */
  const found = (text: string, since: EpochMs) => {
    const user = userCalled(queries.registry.users, text);
    const name = user?.name ?? text;
    const deeds = deedsOf(queries, name, since);
    if (user === null && !deeds.some(({ by }) => by !== null)) throw new AppError("user_not_found", { name });
    return { user, name, deeds };
  };

  const look = {
    schema: { params: Params, querystring: DeedsQuery, response: { 200: Deeds } },
    config: LOOK,
  };
  app.get("/users/:name/made", look, async ({ params, query }) => {
    const { user, name, deeds } = found(params.name, epochMs(query.since_ms));
    return { user: name, role: user?.role ?? null, made: deeds };
  });

  const revoke = { schema: { params: Params, body: Revocation, response: { 200: Revoked } }, config: WRITE };
  app.post("/users/:name/revoke", revoke, async (request) => {
    const { since_ms: since, password } = request.body;
    const { name, deeds } = found(request.params.name, epochMs(since));
    const { key: _key, ...context } = writeContext(request);
    const rule =
      password === undefined
        ? null
        : passwordRule(password, queries.registry.cluster?.passwordMinLength ?? 1);
    if (rule !== null) throw new AppError("bad_request", { field: "password", rule });
    const fresh = password === undefined ? {} : { verifier: await commands.verifierOf(password, context) };
    await commands.submit({ type: "user.revoke", name, since, ...fresh }, context);
    // The command may have revoked the caller's own login. It was authorized, so cancel without checking again.
    const { name: by, role } = context.by;
    for (const { kind, id } of deeds)
      if (kind === "job")
        await jobs.cancel(Number(id), { by: { name: by, role } }).catch((error: unknown) => {
          if (!isKind(error, "not_found")) throw error;
        });
    const isLeft = (deed: Deed): boolean => deed.kind === "member" || deed.by === null;
    return {
      user: name,
      taken_back: deeds.filter((deed) => !isLeft(deed)),
      left: deeds.filter(isLeft),
    };
  });
};

function deedsOf({ registry }: Queries, name: string, since: EpochMs): Deed[] {
  const { users, changed, receivers, tokens, jobs, members } = madeBy(registry, name, since);
  // Users created before creators were recorded.
  const unknown = [...registry.users.values()].filter(
    (user) => user.from === undefined && user.createdAt >= since && user.name !== name,
  );
  const deed = (kind: Deed["kind"], id: string, called: string, by: string | null, at: number): Deed => {
    return { kind, id, name: called, by, at_ms: at };
  };
  /** Builds the item for a user or host from the record of who admitted it. */
  const entry = (kind: Deed["kind"], id: string, called: string, [last]: Origin = []): Deed =>
    deed(kind, id, called, last?.by ?? null, last?.at ?? since);
  return [
    ...users.map((user) => entry("user", user.name, user.name, user.from)),
    ...unknown.map((user) => deed("user", user.name, user.name, null, user.createdAt)),
    ...changed.map((user) => entry("password", user.name, user.name, user.from)),
    ...receivers.map((one) => deed("receiver", one.id, one.name, one.by, one.createdAt)),
    ...tokens.map((one) => deed("token", one.id, one.note, one.createdBy, one.createdAt)),
    ...jobs.map((one) => deed("job", `${one.id}`, namesIn(one), one.by, one.receivedAt)),
    ...members.map((one) => entry("member", one.peer, one.name, one.from)),
  ].toSorted((a, b) => a.at_ms - b.at_ms);
}

function namesIn({ ops }: Job): string {
  return ops.map(({ name }) => name).join(", ");
}
