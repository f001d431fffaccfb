import type { Database, Kind } from "#test/support/database-hosts.ts";

/** The engines of the trials. Hosts declare the others, whereas PostgreSQL is created through the API. */
export type TrialKind = Kind | "postgres";

export interface TrialDatabase extends Omit<Database, "kind"> {
  readonly kind: TrialKind;
}
