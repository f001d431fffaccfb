/** The guard responds with pg_dump's archive, and then a trailer: `ok` or `error: REASON`, padded with spaces. */
export interface DumpRequest {
  readonly type: "dump";
  readonly database: string;
}

export const DUMP_TRAILER_BYTES = 1024;
