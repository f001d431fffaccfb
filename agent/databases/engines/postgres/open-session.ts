import { splitAddress } from "#agent/databases/engines/address.ts";
import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { clientOptionsOf } from "#agent/lib/database-socket.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import { ADMIN_DATABASE, ADMIN_USER } from "#shared/databases/engines/postgres/server-settings.ts";
import { Session } from "./session.ts";

/** Opens a session of the superuser in a database. */
export type OpenSession = (database: string, settings?: Settings) => Promise<Session>;

/** Reaches a replica through the unix socket in its directory. */
export function localSessions(
  clock: Clock,
  { workDir, port }: { readonly workDir: string; readonly port: number },
): OpenSession {
  const socket = new WorkloadPath(workDir).below(`.s.PGSQL.${port}`);
  return (database, settings) =>
    Session.open(clock, { user: ADMIN_USER, database, connect: () => socket.connectSync() }, settings);
}

/** Opens a session of the replication login at another replica. */
export function openPeerSession(
  clock: Clock,
  address: string,
  desired: DesiredEngineState,
): Promise<Session> {
  const { host, port } = splitAddress(address);
  const { name: user = "", password = "" } = desired.replUser ?? {};
  const trust = desired.replicaSet?.tls;
  return Session.open(clock, {
    host,
    port: Number(port),
    user,
    password,
    database: ADMIN_DATABASE,
    ...(trust !== undefined && { ssl: clientOptionsOf(trust) }),
  });
}

/** Opens a session in one of the application's databases, in which the parameters that its owner has set do not apply. */
export async function openWithoutOwner(
  open: OpenSession,
  admin: Session,
  database: string,
): Promise<Session> {
  const rows = await admin.query<{ name: string; setting: string }>(
    `SELECT name, setting
     FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) entry, pg_settings
     WHERE datname = $1 AND setrole = 0 AND lower(name) = lower(split_part(entry, '=', 1))`,
    [database],
  );
  return open(database, Object.fromEntries(rows.map(({ name, setting }) => [name, setting])));
}
