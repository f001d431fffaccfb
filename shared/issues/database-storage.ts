import { formatBytes, formatNameList } from "#shared/lib/human-readable-format.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { hostnameOfNode } from "#shared/registry/queries/databases.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import type { ReplicaInfo, SetInfo } from "./database-observations.ts";
import type { IssueObservation } from "./issue-tracking.ts";
import { psqlCommand } from "./psql-command.ts";
import { raiseDiskReservation } from "./remedies.ts";
import type { DetectedIssue } from "./rule-types.ts";

// The issues of a database whose data lives on disk. Its primary detects them, as it sees all replicas by one clock.

/** A query on a replica may hold up the replay for this long, by default. */
const LAG_S_MAX = 30;
/** About half of the age at which PostgreSQL refuses writes. */
const TRANSACTION_ID_AGE_MAX = 1e9;
const GIB = 2 ** 30;

const OLDEST_SESSIONS =
  "SELECT pid, usename, xact_start FROM pg_stat_activity WHERE backend_xid IS NOT NULL OR backend_xmin IS NOT NULL ORDER BY 3";

const DROP_TABLE = "BEGIN READ WRITE; DROP TABLE name; COMMIT";

/** `why` changes seldom, because every change is gossiped. */
export function detectStorageIssues(
  registry: Readonly<RegistryState>,
  { storage, takesWrites, dataBytes = 0, replication }: EngineReport,
): Omit<IssueObservation, "of">[] {
  if (storage === undefined || !takesWrites) return [];
  const seen: Omit<IssueObservation, "of">[] = [];
  const lagging = replication.flatMap(({ uuid, address, lagS }) =>
    uuid !== null && address !== null && (lagS ?? 0) > LAG_S_MAX ? hostnameOfNode(registry, uuid) : [],
  );
  if (lagging.length > 0) seen.push({ kind: "database_lagging", why: formatNameList(lagging.toSorted()) });
  const usedBytes = dataBytes + storage.walBytes;
  if (usedBytes > storage.reservedBytes)
    seen.push({
      kind: "database_outgrown",
      why: String(2 ** Math.max(0, Math.ceil(Math.log2((1.5 * usedBytes) / GIB)))),
    });
  if (storage.transactionIdAge > TRANSACTION_ID_AGE_MAX) seen.push({ kind: "database_wraparound", why: "" });
  return seen;
}

/** Describes a primary that muster keeps from growing, in any engine. A switchover follows by itself if it would help. */
export function describeDiskLimit({ name, cliName }: SetInfo, { engine, host }: ReplicaInfo, why: string) {
  const issue = {
    summary: `Database ${name} refuses writes on ${host}: ${why}`,
    meaning: "Applications can only read and delete data, so that the hosts keep the space that they need.",
  };
  return ENGINES[engine].hasStorageFields
    ? {
        ...issue,
        remedy: "Free up space on its hosts, or drop or truncate a large table:",
        command: psqlCommand(cliName, DROP_TABLE),
      }
    : {
        ...issue,
        remedy: "Delete data, or free up space on its hosts. To list them:",
        command: `muster databases show ${cliName}`,
      };
}

/** The `why` of `database_outgrown` is a sufficient size in GiB. */
export function storageIssues({ set, name, cliName, primary }: SetInfo): DetectedIssue[] {
  return (primary?.hostIssues ?? []).flatMap(({ kind, why, since }): DetectedIssue[] => {
    const about = { subject: name, hosts: primary === undefined ? [] : [primary.host], since };
    if (kind === "database_lagging")
      return [
        {
          ...about,
          kind,
          summary: `Database ${name} is more than ${LAG_S_MAX} s ahead of its replica on ${why}`,
          meaning: "Reads there are stale, and a failover to it takes longer.",
          remedy:
            "End long queries on the read port, or relieve that host's disk and network. To watch the lag:",
          command: `muster databases show ${cliName}`,
        },
      ];
    if (kind === "database_outgrown")
      return [
        {
          ...about,
          kind,
          summary: `Database ${name} uses more disk space than it reserves`,
          meaning:
            "Other workloads may be given space that it needs, and a new replica may not fit on its host.",
          remedy: `Delete data, or reserve ${formatBytes(Number(why) * GIB)} for it:`,
          ...raiseDiskReservation({ name, uuid: set.uuid }, Number(why)),
        },
      ];
    if (kind !== "database_wraparound") return [];
    return [
      {
        ...about,
        kind,
        summary: `Database ${name} has rows that are over a billion transaction or multixact IDs old`,
        meaning: "PostgreSQL refuses writes at about two billion, until a vacuum has frozen those rows.",
        remedy:
          "End the oldest transactions, including prepared ones, then run VACUUM. To list the sessions:",
        command: psqlCommand(cliName, "SET ROLE NONE", OLDEST_SESSIONS),
      },
    ];
  });
}
