import type { DiskControl } from "#agent/databases/engines/disk-interface.ts";
import { ENGINE_CALL_MS } from "#shared/lib/limits.ts";
import type { Session } from "./session.ts";

/** Only the server's user can read its files. A database's size includes none of the temporary files of queries. */
const USED = `
  SELECT ((SELECT sum(pg_database_size(oid)) FROM pg_database) + (SELECT sum(size) FROM pg_ls_waldir())
    + (SELECT coalesce(sum(size), 0) FROM pg_ls_tmpdir()))::float8 AS bytes`;

/**
 * The sessions are terminated, because PostgreSQL acknowledges a commit whose wait for the replicas is canceled. Statements
 * that free space go on, and so do those that only wait for their confirmation.
 */
const END_BULK_WRITES = String.raw`
  SELECT pg_terminate_backend(pid) FROM pg_stat_activity
  WHERE backend_type = 'client backend' AND client_addr IS NOT NULL AND xact_start < clock_timestamp() - interval '10 ms'
    AND (backend_xid IS NOT NULL OR pid::text IN (SELECT substring(name FROM '\d+') FROM pg_ls_tmpdir()))
    AND wait_event IS DISTINCT FROM 'SyncRep' AND query !~* '(^|;)\s*(drop|truncate|delete|vacuum|commit)\M'`;

interface Control {
  openSession(): Promise<Session>;
  inStatusSession(work: (session: Session) => Promise<unknown>): Promise<unknown>;
  checkpoint(): Promise<void>;
}

export function diskControlOf(control: Control): Required<DiskControl> {
  return {
    async usedBytes() {
      using session = await control.openSession();
      const [{ bytes } = { bytes: 0 }] = await session.query<{ bytes: number }>(USED, [], ENGINE_CALL_MS);
      return bytes;
    },
    reclaim: () => control.checkpoint(),
    async endBulkWrites() {
      await control.inStatusSession((session) => session.queryPrepared("bulk", END_BULK_WRITES));
    },
  };
}
