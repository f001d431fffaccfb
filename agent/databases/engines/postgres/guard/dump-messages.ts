/** The guard responds with pg_dump's archive, and then a trailer: `COMPLETE` or `error: REASON`, padded with spaces. */
export interface DumpRequest {
  readonly type: "dump";
  readonly database: string;
}

/** A guard of 0.6.0 omits the privileges, and says `ok`. */
export const COMPLETE = "ok, with privileges";

export const DUMP_TRAILER_BYTES = 1024;
