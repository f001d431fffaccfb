import type { FastifyContextConfig } from "fastify";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { verifierOf } from "#agent/api/http/user-changes.ts";
import type { UserArtifact } from "#shared/contract/user-revocation.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { objectsCreatedBy } from "#shared/registry/queries/objects-created-by-user.ts";
import { findUserByName } from "#shared/registry/queries/users.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { Provenance } from "#shared/registry/records/creator-chain.ts";

import { WRITE, defineRoutes } from "./route-access.ts";

const ADMIN_READ: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "member", auth: "write", needs: "nothing" },
};

const USER_PATH = { pathParams: { name: "Name of a user." } };

/** Routes for a compromised account: list what it created since a given time, and revoke that. */
export const revocationRoutes = defineRoutes("Access", (route, { commands, queries, jobs }) => {
  /** Finds what a user created since a time. Also accepts a deleted user, whose resources may remain. */
  const findActivity = (text: string, since: EpochMs) => {
    const user = findUserByName(queries.registry.users, text);
    const name = user?.name ?? text;
    const activity = activityOf(queries, name, since);
    if (user === null && !activity.some(({ by }) => by !== null))
      throw new AppError("user_not_found", { name });
    return { user, name, activity };
  };

  route("GET /users/:name/made", ADMIN_READ)
    .describe(
      "listMadeByUser",
      "List what was created since a given time by a user or by anyone that user granted access",
      USER_PATH,
    )
    .handle(async ({ params, query }) => {
      const { user, name, activity } = findActivity(params.name, epochMs(query.since_ms));
      return { user: name, role: user?.role ?? null, made: activity };
    });

  route("POST /users/:name/revoke", WRITE)
    .describe(
      "revokeUser",
      "Revoke what was created with a stolen password, and set a new password",
      USER_PATH,
    )
    .handle(async (request) => {
      const { since_ms: since, password } = request.body;
      const { name, activity } = findActivity(request.params.name, epochMs(since));
      const { key: _key, ...context } = writeContext(request);
      const fresh =
        password === undefined
          ? {}
          : { verifier: await verifierOf({ commands, queries }, password, context) };
      await commands.submit({ type: "user.revoke", name, since, ...fresh }, context);
      // The revocation was authorized but may have ended the caller's login, so cancel jobs without rechecking.
      const { name: by, role } = context.by;
      for (const { kind, id } of activity)
        if (kind === "job")
          await jobs.cancel(Number(id), { by: { name: by, role } }).catch((error: unknown) => {
            if (!isKind(error, "not_found")) throw error;
          });
      const isLeft = (item: UserArtifact): boolean => item.kind === "member" || item.by === null;
      return {
        user: name,
        taken_back: activity.filter((item) => !isLeft(item)),
        left: activity.filter(isLeft),
      };
    });
});

function activityOf({ registry }: Queries, name: string, since: EpochMs): UserArtifact[] {
  const { users, changed, receivers, tokens, jobs, members } = objectsCreatedBy(registry, name, since);
  // Users created before creators were recorded.
  const unknown = [...registry.users.values()].filter(
    (user) => user.from === undefined && user.createdAt >= since && user.name !== name,
  );
  const item = (
    kind: UserArtifact["kind"],
    id: string,
    label: string,
    by: string | null,
    at: number,
  ): UserArtifact => {
    return { kind, id, name: label, by, at_ms: at };
  };
  /** Builds the revocation list item for a user or host, from the record of who admitted it. */
  const entry = (
    kind: UserArtifact["kind"],
    id: string,
    label: string,
    [last]: Provenance = [],
  ): UserArtifact => item(kind, id, label, last?.by ?? null, last?.at ?? since);
  return [
    ...users.map((user) => entry("user", user.name, user.name, user.from)),
    ...unknown.map((user) => item("user", user.name, user.name, null, user.createdAt)),
    ...changed.map((user) => entry("password", user.name, user.name, user.from)),
    ...receivers.map((one) => item("receiver", one.id, one.name, one.by, one.createdAt)),
    ...tokens.map((one) => item("token", one.id, one.note, one.createdBy, one.createdAt)),
    ...jobs.map((one) => item("job", `${one.id}`, operationNames(one), one.by, one.receivedAt)),
    ...members.map((one) => entry("member", one.peer, one.name, one.from)),
  ].toSorted((a, b) => a.at_ms - b.at_ms);
}

function operationNames({ ops }: Job): string {
  return ops.map(({ name }) => name).join(", ");
}
