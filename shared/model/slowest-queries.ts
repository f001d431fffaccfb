import { Type, type Static } from "typebox";

import { Nullable } from "./nullable.ts";

export const SLOWEST_QUERIES_MAX = 5;
export const QUERY_CHARS_MAX = 500;

/** The queries that have taken the most time on a primary. Their texts can contain the application's data. */
export const SlowestQueries = Type.Object({
  /** Null if the server keeps no statistics. */
  queries: Nullable(
    Type.Array(
      Type.Object({
        dbname: Type.String({ maxLength: 64 }),
        /** The beginning of the query, usually with placeholders for its constants. */
        text: Type.String({ maxLength: 2 * QUERY_CHARS_MAX }),
        calls: Type.Number(),
        total_ms: Type.Number(),
        max_ms: Type.Number(),
      }),
      { maxItems: SLOWEST_QUERIES_MAX },
    ),
  ),
});
export type SlowestQueries = Readonly<Static<typeof SlowestQueries>>;
