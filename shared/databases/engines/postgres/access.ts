import type { DesiredEngineState, RoleLogin } from "#shared/databases/desired-state.ts";
import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";
import type { Settings } from "./options.ts";
import { ADMIN_DATABASE, ADMIN_USER } from "./server-settings.ts";

// Who may connect to a replica, and how.

/** The login of `muster databases psql`. It has the role `admin`. */
export const CONSOLE_USER = "muster:psql";

/** The connections that the application leaves to that login and to the other replicas, which need one to rejoin. */
const SPARE_CONNECTIONS = 3;
/** The parameters that `connectionLimitOf` reads. */
export const CONNECTION_SETTINGS = ["max_connections", "superuser_reserved_connections"] as const;

/** Returns how many connections the application may have. */
export function connectionLimitOf(settings: Settings): number {
  const [all = 0, reserved = 0] = CONNECTION_SETTINGS.map((name) => Number(settings[name] ?? 0));
  return Math.max(1, all - reserved - SPARE_CONNECTIONS);
}

/** Returns the further logins, without the one for Redis's clients that send only a password. */
export function furtherLoginsIn({ logins = [] }: DesiredEngineState): readonly RoleLogin[] {
  return logins.filter(({ name }) => name !== DEFAULT_USER);
}

/** Returns the names of the application's login, the further ones and `CONSOLE_USER`. */
export function clientNamesIn(desired: DesiredEngineState): readonly string[] {
  return [...[desired.user ?? [], furtherLoginsIn(desired)].flat().map(({ name }) => name), CONSOLE_USER];
}

/**
 * Returns `pg_hba.conf`. It names each login, so that a removed one is refused even by a replica that lags. Only the
 * agent and the replica's own user can reach the unix socket.
 */
export function accessRulesOf(desired: DesiredEngineState): string {
  const { replUser, replicaSet: set } = desired;
  const [forReplicas, forClients] = [set?.tls, set?.requiresTls].map((tls) => (tls ? "hostssl" : "host"));
  const rules = [
    `local all "${ADMIN_USER}" trust`,
    ...(replUser === null
      ? []
      : [`${forReplicas} replication,${ADMIN_DATABASE} "${replUser.name}" all scram-sha-256`]),
    ...clientNamesIn(desired).map((name) => `${forClients} all "${name}" all scram-sha-256`),
  ];
  return rules.map((rule) => `${rule}\n`).join("");
}
