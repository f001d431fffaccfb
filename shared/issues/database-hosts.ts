import { findLostReplicas } from "#shared/databases/plans/lost-replicas.ts";
import {
  commonCollation,
  installationOn,
  whyNotMatching,
} from "#shared/databases/plans/matching-installations.ts";
import { whyNotReplaceable } from "#shared/databases/plans/provision-replica-set.ts";
import { liveReportOf } from "#shared/instances/cluster-view.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { traitsOf } from "#shared/model/engine-kinds.ts";
import { splitStorage } from "#shared/model/storage-fields.ts";

import { observedSets, type SetInfo } from "./database-observations.ts";
import type { DetectedIssue, IssueContext } from "./rule-types.ts";

/** Reports hosts that do not suit a database with the trait `hasStorageFields`. */
export function databaseHostIssues(context: IssueContext): DetectedIssue[] {
  return [
    ...observedSets(context).flatMap((one) => installationIssues(context, one)),
    ...unreplaced(context),
  ];
}

function installationIssues(context: IssueContext, { name, cliName, replicas }: SetInfo): DetectedIssue[] {
  const [first] = replicas;
  if (first === undefined) return [];
  const { engine } = first;
  const { version, extensions = [], collation } = splitStorage(engine, first.node.cfg).storage;
  if (version === undefined) return [];
  // An agent that has just started has not looked yet.
  const reporting = replicas.filter(({ peer }) => liveReportOf(context, peer)?.installations !== undefined);
  const needed = {
    engine,
    version,
    collation: undefined,
    extensions: new Map(extensions.map((one) => [one, ""])),
  };
  const lacking = reporting.flatMap(({ peer, host }): DetectedIssue[] => {
    const reason = whyNotMatching(context, peer, needed);
    if (reason === null) return [];
    return [
      {
        kind: "database_lacks_package",
        subject: `${name} on ${host}`,
        hosts: [host],
        since: null,
        summary: `Host ${host} has a replica of ${name}, but ${reason}`,
        meaning: "The replica may fail to start, or to run queries. Its data is unchanged.",
        remedy: `Install the package on ${host}. Then check the replica:`,
        command: `muster databases show ${cliName}`,
      },
    ];
  });
  const changed = reporting.flatMap(({ peer, host }) => {
    const own = installationOn(context, peer, { engine, version })?.collation;
    return own === undefined || own === (collation ?? own) ? [] : [{ host, own }];
  });
  if (changed.length === 0) return lacking;
  const hosts = changed.map(({ host }) => host);
  const peers = replicas.map(({ peer }) => peer);
  const areEqual =
    changed.length === peers.length && commonCollation(context, peers, { engine, version }) !== undefined;
  const prepare = areEqual
    ? "Run"
    : "Bring all its hosts to the same release of the operating system. Then run";
  return [
    ...lacking,
    {
      kind: "database_collation_changed",
      subject: name,
      hosts,
      since: null,
      summary: `Database ${name} was indexed with ${collation}, but there is now ${changed[0]?.own} on ${formatNameList(hosts)}`,
      meaning:
        "Text may sort differently there, so indexes on text can give wrong results or accept duplicates. Those replicas serve no reads, and are promoted only if all are affected.",
      remedy: `${prepare} \`REINDEX DATABASE\` as the owner, and record the new collation:`,
      command: `muster databases change ${cliName} --accept-collation`,
    },
  ];
}

function unreplaced(context: IssueContext): DetectedIssue[] {
  return findLostReplicas(context.registry, context.now).flatMap(({ database, lost }): DetectedIssue[] => {
    const reason =
      traitsOf(database.engine)?.hasStorageFields === true && whyNotReplaceable(context, database, lost);
    if (typeof reason !== "string") return [];
    return [
      {
        kind: "database_not_replaced",
        subject: database.name,
        hosts: database.replicas.filter(({ uuid }) => lost.includes(uuid)).map(({ hostname }) => hostname),
        since: null,
        summary: `A lost replica of ${database.name} cannot be replaced: ${reason}`,
        meaning:
          "The database has fewer replicas to fail over to. The replacement starts once a host can take it.",
        remedy: "Give a host what it lacks, or add a host with a join token:",
        command: "muster token create",
      },
    ];
  });
}
