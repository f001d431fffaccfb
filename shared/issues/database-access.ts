import type { EngineReport } from "#shared/model/engine-status.ts";

import type { SetInfo } from "./database-observations.ts";
import type { IssueObservation } from "./issue-tracking.ts";
import { psqlCommand } from "./psql-command.ts";
import type { DetectedIssue } from "./rule-types.ts";

// The issues of a primary that runs well, but that the application cannot connect to.

const SESSIONS =
  "SELECT usename, client_addr, application_name, state, count(*) FROM pg_stat_activity GROUP BY 1, 2, 3, 4 ORDER BY 5 DESC";

export function detectAccessIssues({
  takesWrites,
  isDropped,
  connections,
  connectionLimit = Infinity,
}: EngineReport): Omit<IssueObservation, "of">[] {
  if (!takesWrites) return [];
  if (isDropped === true) return [{ kind: "database_dropped", why: "" }];
  return connections >= connectionLimit
    ? [{ kind: "database_connections_full", why: String(connectionLimit) }]
    : [];
}

/** The `why` of `database_connections_full` is the limit. */
export function accessIssues({ name, cliName, primary }: SetInfo): DetectedIssue[] {
  return (primary?.hostIssues ?? []).flatMap(({ kind, why, since }): DetectedIssue[] => {
    const about = { subject: name, hosts: primary === undefined ? [] : [primary.host], since };
    if (kind === "database_dropped")
      return [
        {
          ...about,
          kind,
          summary: `Database ${name} was dropped or renamed with SQL`,
          meaning:
            "Applications cannot connect with its URL. Muster does not create an empty one in its place.",
          remedy: `To start empty, run CREATE DATABASE in \`muster databases psql ${cliName}\`. To get the data back, restore a moment before the statement:`,
          command: `muster databases restore ${cliName} --at TIME`,
        },
      ];
    if (kind !== "database_connections_full") return [];
    return [
      {
        ...about,
        kind,
        summary: `Database ${name} has used up its ${why} connections`,
        meaning: "Applications cannot open further connections.",
        remedy: "Shrink the applications' pools, or raise the option max_connections. To see who holds them:",
        command: psqlCommand(cliName, "SET ROLE NONE", SESSIONS),
      },
    ];
  });
}
