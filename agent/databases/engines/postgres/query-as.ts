import type { Login } from "#agent/databases/engines/engine-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { Session } from "./session.ts";

/** Logs in to the database that has the login's name, and reads its catalog. */
export async function queryPostgresAs(
  clock: Clock,
  { name: user, password }: Login,
  { host, port, usesTls }: { readonly host: string; readonly port: number; readonly usesTls: boolean },
): Promise<void> {
  // The server is on this host, so TLS serves only to be admitted.
  const ssl = usesTls && { rejectUnauthorized: false };
  using session = await Session.open(clock, { host, port, user, password, database: user, ssl });
  await session.query("SELECT count(*) FROM pg_class");
}
