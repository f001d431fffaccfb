import { Type, type Static } from "typebox";

export { SlowestQueries } from "#shared/model/slowest-queries.ts";

/** GET databases/sets/{name}/console: the login of `muster databases psql`, which the application cannot crowd out. */
export const ConsoleAccess = Type.Object({
  /** Each leads to the primary. */
  endpoints: Type.Array(Type.Object({ host: Type.String(), port: Type.Integer() })),
  user: Type.String(),
  password: Type.String(),
  dbname: Type.String(),
  /** A database without the application's data, for when `dbname` admits no session. */
  fallback_dbname: Type.String(),
  tls: Type.Boolean(),
});
export type ConsoleAccess = Readonly<Static<typeof ConsoleAccess>>;
