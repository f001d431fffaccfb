import { awaitsSafe, growthOf, whyNotMadeSafe } from "#shared/databases/plans/pending-defaults.ts";
import { cliNameOrId } from "#shared/lib/human-readable-format.ts";
import { databases, type Database } from "#shared/registry/queries/databases.ts";
import { REPLICAS_DEFAULT } from "#shared/registry/records/replica-set.ts";

import { scaleDatabase } from "./remedies.ts";
import type { DetectedIssue, IssueContext } from "./rule-types.ts";

/** Reports the databases that still lack their default replicas or durability. */
export function databaseDefaultIssues(context: IssueContext): DetectedIssue[] {
  return databases(context.registry)
    .filter(({ isHosted }) => isHosted)
    .flatMap((database) => [...growthIssues(context, database), ...durabilityIssues(context, database)]);
}

function subjectOf({ name, replicas }: Database) {
  return { subject: name, hosts: replicas.map(({ hostname }) => hostname), since: null };
}

function growthIssues(context: IssueContext, database: Database): DetectedIssue[] {
  const { id, name, replicaCount } = database;
  const growth = growthOf(context, database);
  if (growth === null) return [];
  const { count, obstacle } = growth;
  const has = replicaCount === 1 ? "only one replica" : `only ${replicaCount} replicas`;
  const keep = `To keep ${has}, run \`muster databases scale ${cliNameOrId(name, id)} ${replicaCount}\`.`;
  return [
    {
      kind: "database_not_grown",
      ...subjectOf(database),
      summary: `Database ${name} has ${has}, and ${obstacle === null ? "is about to" : "cannot"} grow to ${count}${obstacle === null ? "" : `: ${obstacle}`}`,
      meaning: `The cluster had too few hosts when the database got its replicas. ${keep}`,
      remedy: `Muster adds the replicas once the hosts can run them, for one database at a time. To add them now:`,
      ...scaleDatabase({ name, uuid: id }, count),
    },
  ];
}

function durabilityIssues(context: IssueContext, database: Database): DetectedIssue[] {
  if (!awaitsSafe(context.registry, database)) return [];
  const { id, name, replicaCount } = database;
  const change = `muster databases change ${cliNameOrId(name, id)} --durability`;
  const reason =
    replicaCount < REPLICAS_DEFAULT
      ? `it has fewer than ${REPLICAS_DEFAULT} replicas`
      : whyNotMadeSafe(context, database);
  return [
    {
      kind: "database_not_safe",
      ...subjectOf(database),
      summary: `Database ${name} does not have the default durability, safe${reason === null ? "" : `: ${reason}`}`,
      meaning: `A failover or a power outage can lose acknowledged writes. To accept that, run \`${change} fast\`.`,
      ...(replicaCount === 2
        ? {
            remedy: "Add a third replica, and muster then makes the database safe:",
            ...scaleDatabase({ name, uuid: id }, REPLICAS_DEFAULT),
          }
        : {
            remedy: "Make the database safe. If that needs force, the command says why:",
            command: `${change} safe`,
          }),
    },
  ];
}
