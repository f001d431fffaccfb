import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";
import { databases, isShadowed } from "#shared/registry/queries/databases.ts";
import { formatStagedChanges, stagedChanges } from "#shared/registry/queries/staged-changes.ts";

import type { DetectedIssue, IssueContext } from "./rule-types.ts";

/** Advises of staged changes to running databases, which nothing else in status shows. */
export function stagedTopologyIssues({ registry, openLogins = inClearText }: IssueContext): DetectedIssue[] {
  const changes = stagedChanges(registry, openLogins);
  if (changes.length === 0) return [];
  return [
    {
      kind: "topology_staged",
      subject: "",
      hosts: [],
      since: null,
      summary: `Staged topology changes are not applied: ${formatStagedChanges(changes)}`,
      meaning: "The databases run as before. The next `muster topology apply` publishes these changes.",
      remedy: "Review them:",
      command: "muster topology diff",
    },
  ];
}

/** Muster before 0.6 reused the name of a running database whose deletion or renaming was only staged. */
export function sharedNameIssues({ registry }: IssueContext): DetectedIssue[] {
  return databases(registry)
    .filter((database) => isShadowed(registry, database))
    .map(({ id, name, replicas }) => ({
      kind: "database_name_shared",
      subject: id,
      hosts: [...new Set(replicas.map(({ hostname }) => hostname))],
      since: null,
      summary: `Two databases are named ${name}`,
      meaning: `Commands, manifests and workloads use the newer one. The older one, ${id}, still runs and may hold data that the newer one lacks.`,
      remedy: "Give the older one another name, then check its data:",
      command: `muster databases change ${id} --name ${name.slice(0, 50)}-old`,
    }));
}
