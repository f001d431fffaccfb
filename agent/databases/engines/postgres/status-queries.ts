import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { joinAddress } from "#agent/databases/engines/address.ts";
import { CONNECTION_SETTINGS } from "#shared/databases/engines/postgres/access.ts";
import { LIBRARIES } from "#shared/databases/engines/postgres/statement-statistics.ts";
import { SHARED_LIMITS } from "#shared/databases/engines/postgres/options.ts";
import {
  historyFileName,
  INITIAL_TIMELINE,
  parseHistory,
  parseSegmentName,
} from "#shared/databases/engines/postgres/timelines.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { LACKS_DATABASE } from "./catalog.ts";
import type { PeerStatus, ServerStatus } from "./control.ts";
import type { Session } from "./session.ts";
import type { DiskSpace } from "#agent/lib/files/disk-space.ts";

const Text = Type.String({ maxLength: 4096 });

const END_LSN = `(CASE WHEN pg_is_in_recovery() THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
  ELSE pg_current_wal_flush_lsn() END - '0/0')::float8`;

/** The startup process is looked at first: once it waits for WAL, the LSNs that are read afterwards are complete. */
const STATUS = `
  WITH startup AS MATERIALIZED (
    SELECT count(*) > 0 AS waits FROM pg_stat_activity
    WHERE backend_type = 'startup' AND wait_event IN ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval')
  )
  SELECT
    waits AS "isReplayed",
    waits OR pg_last_wal_receive_lsn() IS NOT NULL AS "hasRequestedWal",
    split_part(current_setting('server_version'), ' ', 1) AS version,
    (SELECT system_identifier::text FROM pg_control_system()) AS "systemId",
    pg_is_in_recovery() AS "isInRecovery",
    ${END_LSN} AS "endLsn",
    CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END AS "isPaused",
    (SELECT json_build_object('host', coalesce(substring(conninfo FROM 'hostaddr=([^ ]+)'), sender_host),
        'port', sender_port, 'timeline', received_tli, 'lagS',
        CASE WHEN waits THEN 0 ELSE greatest(0, extract(epoch FROM now() - pg_last_xact_replay_timestamp())) END)
      FROM pg_stat_wal_receiver WHERE status = 'streaming' AND sender_host IS NOT NULL) AS upstream,
    (SELECT coalesce(json_agg(json_build_object('uuid', split_part(application_name, ':', 1),
        'confirms', sync_state = 'quorum',
        'lagS', coalesce(extract(epoch FROM replay_lag), 0))), '[]')
      FROM pg_stat_replication WHERE state = 'streaming' AND flush_lsn IS NOT NULL) AS standbys,
    (SELECT json_object_agg(name, current_setting(name)) FROM unnest($1::text[]) name) AS settings,
    (SELECT coalesce(json_agg(name), '[]') FROM pg_settings WHERE pending_restart) AS "pendingRestart",
    (SELECT count(*)::int FROM pg_stat_activity WHERE backend_type = 'client backend' AND client_addr IS NOT NULL)
      AS connections,
    ${LACKS_DATABASE} AS "isDropped",
    (SELECT coalesce(sum(pg_stat_get_db_xact_commit(oid) + pg_stat_get_db_xact_rollback(oid)), 0)::float8
      FROM pg_database WHERE datname <> current_database()) AS transactions,
    CASE WHEN pg_is_in_recovery() AND NOT waits THEN greatest(0, pg_last_wal_receive_lsn() - pg_last_wal_replay_lsn())
      ELSE 0 END::float8 AS "unreplayedBytes",
    (SELECT max(greatest(age(datfrozenxid), mxid_age(datminmxid))) FROM pg_database) AS "transactionIdAge",
    (SELECT max(checksum_last_failure)::text FROM pg_stat_database) AS "checksumFailedAt",
    extract(epoch FROM now() - pg_postmaster_start_time())::float8 AS "uptimeS"
  FROM startup`;

const StatusRow = Type.Object({
  version: Text,
  systemId: Text,
  isInRecovery: Type.Boolean(),
  endLsn: Type.Number(),
  isReplayed: Type.Boolean(),
  hasRequestedWal: Type.Boolean(),
  isPaused: Type.Boolean(),
  upstream: Nullable(
    Type.Object({ host: Text, port: Type.Number(), timeline: Type.Number(), lagS: Type.Number() }),
  ),
  standbys: Type.Array(Type.Object({ uuid: Text, lagS: Type.Number(), confirms: Type.Boolean() }), {
    maxItems: 64,
  }),
  settings: Type.Record(Type.String(), Text),
  pendingRestart: Type.Array(Text),
  connections: Type.Number(),
  isDropped: Type.Boolean(),
  transactions: Type.Number(),
  unreplayedBytes: Type.Number(),
  transactionIdAge: Type.Number(),
  checksumFailedAt: Nullable(Text),
  uptimeS: Type.Number(),
});

export async function queryStatus(
  session: Session,
  space: DiskSpace,
): Promise<ServerStatus & Pick<Static<typeof StatusRow>, "checksumFailedAt">> {
  const [row] = await session.queryPrepared("status", STATUS, [
    [...SHARED_LIMITS, ...CONNECTION_SETTINGS, LIBRARIES, "synchronous_standby_names"],
  ]);
  const { upstream, unreplayedBytes, transactionIdAge, ...rest }: Static<typeof StatusRow> = Value.Parse(
    StatusRow,
    row,
  );
  const status = { ...rest, storage: { ...space, unreplayedBytes, transactionIdAge } };
  if (upstream === null) return { ...status, upstream };
  const { host, port, ...link } = upstream;
  return { ...status, upstream: { ...link, address: joinAddress(host, String(port)) } };
}

const PEER_STATUS = `
  SELECT
    current_setting('server_version_num')::int / 10000 AS major,
    (SELECT system_identifier::text FROM pg_control_system()) AS "systemId",
    ${END_LSN} AS "endLsn",
    CASE WHEN NOT pg_is_in_recovery() THEN pg_walfile_name(pg_current_wal_flush_lsn()) END AS newest,
    (SELECT min(right(name, 16)) FROM pg_ls_dir('pg_wal', true, false) name WHERE name ~ '^[0-9A-F]{24}$') AS oldest`;

const PeerRow = Type.Object({
  major: Type.Integer(),
  systemId: Text,
  endLsn: Type.Number(),
  newest: Nullable(Text),
  oldest: Text,
});

export async function queryPeerStatus(session: Session): Promise<PeerStatus> {
  const { major, systemId, endLsn, newest, oldest } = Value.Parse(
    PeerRow,
    (await session.query(PEER_STATUS))[0],
  );
  if (newest === null) return { major, isInRecovery: true, endLsn };
  const timeline = parseSegmentName(newest)?.timeline ?? INITIAL_TIMELINE;
  const [file] = await session.query<{ text: unknown }>(
    "SELECT convert_from(pg_read_binary_file($1), 'UTF8') AS text",
    [`pg_wal/${historyFileName(timeline)}`],
  );
  const history = parseHistory(timeline, String(file?.text));
  const oldestLsn = parseSegmentName(oldest.padStart(24, "0"))?.lsn ?? 0;
  return { major, isInRecovery: false, systemId, endLsn, history, oldestLsn };
}
