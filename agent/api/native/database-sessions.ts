import { consolePasswordOf } from "#agent/lib/console-password.ts";
import { dbnameOf } from "#shared/databases/connection-url.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { loginOf } from "#shared/databases/logins.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { DEFAULT_ENGINE, ENGINES } from "#shared/model/engine-kinds.ts";

import { requireDatabase } from "./database-lookup.ts";
import { ADMIN_READ, defineRoutes } from "./route-access.ts";

/** Routes for looking into a database. Only administrators may: one has a password, and queries can quote data. */
export const databaseSessionRoutes = defineRoutes("Databases", (route, { queries }, app) => {
  route("GET /databases/sets/:set/console", ADMIN_READ)
    .describe("getDatabaseConsole", "Get the login for an administrator's session in a PostgreSQL")
    .about("The login has the role `admin`, and gets in when the application has used up its connections.")
    .handle(async (request) => {
      const { registry, logins, membership } = queries;
      const {
        name,
        engine = DEFAULT_ENGINE,
        replicas,
        port,
        tls,
      } = requireDatabase(queries, request.params.set);
      const { consoleLogin } = ENGINE_LOGIC[engine];
      const refused = (reason: string) =>
        new AppError("change_refused", { what: `open psql for ${name}`, reason });
      if (consoleLogin === undefined) throw refused(`it is a ${ENGINES[engine].title} database`);
      const stored = replicas[0] && logins.open(replicas[0]);
      const [user, replication] = [loginOf(stored?.user), loginOf(stored?.replUser)];
      if (user === null || port === null) throw refused("it has no login or no port");
      const locations = nodeLocationsOf(registry);
      const hosts = replicas.flatMap(
        ({ uuid }) => registry.members.get(locations.get(uuid)?.peer ?? "") ?? [],
      );
      const isAlive = ({ peer }: (typeof hosts)[number]): number => Number(membership.isAlive(peer));
      app.accessAudit.secretRead(request);
      return {
        endpoints: hosts
          .toSorted((a, b) => isAlive(b) - isAlive(a))
          .map(({ addr }) => ({ host: addr, port })),
        user: consoleLogin.name,
        password: consolePasswordOf(user.password, replication?.password ?? ""),
        dbname: dbnameOf(engine, user.name) ?? "",
        fallback_dbname: consoleLogin.fallbackDbname,
        tls: tls !== "off",
      };
    });

  route("GET /databases/sets/:set/queries", ADMIN_READ)
    .describe(
      "listSlowestQueries",
      "List the queries that have taken the most time on a PostgreSQL's primary",
    )
    .handle(async (request) => {
      const { registry, engines } = queries;
      const { name, lastPrimary: node } = requireDatabase(queries, request.params.set);
      const peer = nodeLocationsOf(registry).get(node)?.peer;
      if (peer === undefined) throw new AppError("not_found", { what: `a primary of ${name}` });
      return (await engines?.slowestQueries?.(peer, node)) ?? { queries: null };
    });
});
