import type { FastifyReply, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { randomPassword } from "#agent/lib/random-password.ts";
import { extraLoginsAfter, loginOf, type LoginChange } from "#shared/databases/logins.ts";
import { databaseJobSpec } from "#shared/databases/plans/plan-dispatch.ts";
import { AppError } from "#shared/errors/app-error.ts";

import { jobStarter, requireDatabase } from "./database-lookup.ts";
import { JOB_NOTE } from "./jobs.ts";
import { defineRoutes, WRITE } from "./route-access.ts";
import { isUriSafe, URI_LOGIN_RULE } from "#shared/databases/sharding/vshard-login.ts";
import { traitsOf } from "#shared/model/engine-kinds.ts";

const LOGIN_PATH = { pathParams: { login: "The login's user name." } };
const NOTE = `\`GET /databases/sets/{set}\` returns the logins. ${JOB_NOTE}`;

export const databaseLoginRoutes = defineRoutes("Databases", (route, deps) => {
  const { queries } = deps;
  const startJob = jobStarter(deps);

  /** The job carries the password, so that a task that runs twice stores the same one. */
  const submit = async (
    request: FastifyRequest & { readonly params: { readonly set: string } },
    reply: Pick<FastifyReply, "code">,
    change: LoginChange,
    password = randomPassword(),
  ) => {
    const { registry, logins } = queries;
    const {
      id: replicaset,
      name,
      engine,
      replicas,
      lastPrimary,
    } = requireDatabase(queries, request.params.set);
    const node = replicas.find(({ uuid }) => uuid === lastPrimary);
    const refused = (reason: string) =>
      new AppError("change_refused", { what: `change the logins of ${name}`, reason });
    if (node?.user === undefined)
      throw refused("it has no login yet; see `muster databases change --new-password`");
    const traits = traitsOf(engine);
    if (change.action === "add" && traits?.hasFurtherLogins !== true)
      throw refused("further logins need Redis or PostgreSQL");
    if (change.action === "add" && traits?.reservedNames?.test(change.name) === true)
      throw new AppError("bad_request", { field: "name", rule: "is reserved" });
    if (change.grace_ms && traits?.hasPasswordGrace !== true)
      throw refused(
        `a grace period needs Redis${traits?.hasFurtherLogins ? "; to avoid downtime, move the clients to a further login first" : ""}`,
      );
    const opened = logins.open(node);
    if (change.grace_ms && opened.user === `${change.name}:`)
      throw refused(
        "it has no password, so anyone could use its published port during a grace period; use `--grace 0`",
      );
    if (
      traits?.replicatesByUri !== false &&
      loginOf(opened.replUser)?.name === change.name &&
      !isUriSafe({ name: change.name, password })
    )
      throw refused(`replication uses this login too, so its password ${URI_LOGIN_RULE}`);
    extraLoginsAfter(opened, change, { password, nowMs: registry.at });
    const secret = change.action !== "remove" && {
      login: await logins.encrypt(`${change.name}:${password}`, replicaset, writeContext(request).signal),
    };
    const order = { what: "change_database", replicaset, login: { ...change, ...secret } } as const;
    return startJob(request, reply, databaseJobSpec(order, name));
  };

  route("POST /databases/sets/:set/logins", WRITE)
    .describe("addDatabaseLogin", "Add a login to a Redis or PostgreSQL database")
    .about(NOTE)
    .handle(async (request, reply) => {
      const { name, role, password } = request.body;
      return submit(request, reply, { action: "add", name, role }, password);
    });

  route("POST /databases/sets/:set/logins/:login/rotate", WRITE)
    .describe("rotateDatabasePassword", "Replace the password of a database's login", LOGIN_PATH)
    .about(NOTE)
    .handle(async (request, reply) => {
      const { password, grace_s: graceS } = request.body;
      const change = { action: "rotate", name: request.params.login, grace_ms: graceS * 1000 } as const;
      return submit(request, reply, change, password);
    });

  route("DELETE /databases/sets/:set/logins/:login", WRITE)
    .describe("removeDatabaseLogin", "Remove a login and close its connections", LOGIN_PATH)
    .about(JOB_NOTE)
    .handle(async (request, reply) =>
      submit(request, reply, { action: "remove", name: request.params.login }),
    );
});
