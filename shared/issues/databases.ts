import { failoverGapOf, VOTERS_MIN } from "#shared/databases/availability.ts";
import { parseMemorySize } from "#shared/model/memory-size.ts";
import { supportsWriteQuorum, majorityOf } from "#shared/databases/ha/write-quorum.ts";
import { shellQuote, formatNameList, cliNameOrId } from "#shared/lib/human-readable-format.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { optionsThatVoidSafe } from "#shared/model/durability-options.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

import { accessIssues } from "./database-access.ts";
import { damageIssues } from "./database-damage.ts";
import { observedSets, type ReplicaInfo, type SetInfo } from "./database-observations.ts";
import { describeDiskLimit, storageIssues } from "./database-storage.ts";
import { writeOutageOf } from "./database-write-outages.ts";
import { hasIssue } from "./issue-tracking.ts";
import { lostDatabases } from "./lost-data.ts";
import { hasCurrentFacts, isAliveOrSuspect, type DetectedIssue, type IssueContext } from "./rule-types.ts";
import { backUp, raiseMemoryLimit, reinitializeReplica, switchPrimary } from "./remedies.ts";

const MIB = 2 ** 20;

/** Returns the issues of all replica sets in the applied configuration. */
export function databaseIssues(context: IssueContext): DetectedIssue[] {
  const setInfos = observedSets(context);
  const lost = lostDatabases(context);
  return [
    ...setInfos.flatMap((setInfo) => {
      if (lost.includes(setInfo.set)) return [];
      const outage = writeOutageOf(context, setInfo);
      return [
        ...(outage === null ? failoverIssues(context, setInfo) : [outage]),
        ...replicaIssues(context, setInfo, outage === null),
        ...accessIssues(setInfo),
        ...damageIssues(setInfo),
        ...storageIssues(setInfo),
        ...ignoredOptionIssues(setInfo),
        ...safeWithoutPortIssues(setInfo),
        ...backupIssues(setInfo),
      ];
    }),
    ...closedPortIssues(context, setInfos),
  ];
}

/** Reports replicas that protect less than they seem to. Failover turned off is a plain choice; for one replica, see database-defaults.ts. */
function failoverIssues(
  { registry, consensus }: IssueContext,
  { set, name, cliName, replicas }: SetInfo,
): DetectedIssue[] {
  const gap = failoverGapOf(registry, set, consensus.config.voters.length);
  // With enough hosts, voters are missing only by an operator's choice.
  const lacksHosts = registry.members.size < VOTERS_MIN;
  if (gap?.cause !== "write_quorum" && !(gap?.cause === "voters" && lacksHosts)) return [];
  const issue = {
    kind: "database_no_failover",
    subject: name,
    hosts: replicas.map(({ host }) => host),
    since: null,
    summary: `Database ${name} does not survive the loss of a host: ${gap.reason}`,
    meaning: "Applications can write now, but the loss of one host can stop all writes.",
  } as const;
  if (!lacksHosts)
    return [{ ...issue, remedy: "Add a third replica:", command: `muster databases scale ${cliName} 3` }];
  const remedy = "The cluster needs three hosts. To add a host, create a join token for it:";
  return [{ ...issue, remedy, command: "muster token create" }];
}

function replicaIssues(context: IssueContext, setInfo: SetInfo, isWritable: boolean): DetectedIssue[] {
  const { set, name, cliName, replicas, primary } = setInfo;
  return replicas.flatMap((replica) =>
    replica.hostIssues.flatMap(({ kind, why, cause, since }): DetectedIssue[] => {
      const { host, node, peer } = replica;
      const about = { subject: `${name} on ${host}`, hosts: [host], since };
      const because = why === "" ? "" : `: ${why}`;
      const logs = `muster logs ${cliName} --on ${cliNameOrId(host, peer)}`;
      const mayResync =
        primary !== undefined &&
        !hasIssue(primary.hostIssues, "database_down", primary.node.uuid) &&
        hasCurrentFacts(context, [peer, primary.peer]) &&
        hasIssue(replica.hostIssues, "database_needs_resync", node.uuid);
      const wait = { remedy: "If the replica does not recover by itself, check its log:", command: logs };
      if (kind === "database_down")
        return [
          {
            ...about,
            kind,
            summary: `Replica of ${name} on ${host} is down${because}`,
            meaning: `Database ${name} cannot fail over to this replica.`,
            ...wait,
            ...(replicas.length === 1 && {
              meaning: `Database ${name} has no other replica.`,
              remedy: "If the replica's files are corrupt, restore a backup. Check its log:",
            }),
            ...(mayResync && {
              remedy: `See \`${logs}\`. If the replica's files are corrupt, resync it from the primary:`,
              ...reinitializeReplica(node, set),
            }),
          },
        ];
      if (kind === "database_full" && cause === "disk")
        return [{ ...about, kind, ...describeDiskLimit(setInfo, replica, why) }];
      if (kind === "database_full")
        return [{ ...about, kind, ...describeFull(name, set, replica, { why, cause }) }];
      // During an outage, the remaining replica issues are only symptoms.
      if (!isWritable && !mayResync) return [];
      if (kind === "database_adrift")
        return [
          {
            ...about,
            kind,
            summary: `Replica of ${name} on ${host} is not replicating${because}`,
            meaning: `The replica is falling behind, so ${name} has one less replica to fail over to.`,
            ...wait,
            ...(mayResync && {
              remedy:
                "If the replica can reach the primary's port and is not still loading data, resync it. Its old data is retained on its host:",
              ...reinitializeReplica(node, set),
            }),
          },
        ];
      if (kind !== "database_faulty") return [];
      return [
        {
          ...about,
          kind,
          summary: `Replica of ${name} on ${host} has a problem${because}`,
          meaning: "The replica still responds.",
          remedy: "Check the status of each replica:",
          command: `muster databases show ${cliName}`,
        },
      ];
    }),
  );
}

/** Reports a `safe` Redis set that has no proxy port; only the proxy can wait for its write quorum. */
function safeWithoutPortIssues({ set, name, cliName, replicas }: SetInfo): DetectedIssue[] {
  if (set.promise !== "safe" || replicas.length < 2 || supportsWriteQuorum(replicas[0]?.engine, set))
    return [];
  return [
    {
      kind: "database_faulty",
      subject: name,
      hosts: replicas.map(({ host }) => host),
      since: null,
      summary: `Database ${name} cannot provide safe durability, because it has no proxy port`,
      meaning: "Redis acknowledges a write before it replicates it, so a failover can lose the write.",
      remedy: "Set a port for the database, and connect its applications to that port:",
      command: `muster databases change ${cliName} --port PORT`,
    },
  ];
}

/** Reports stored options that the drivers override because the database is `safe`. */
function ignoredOptionIssues({ set, name, cliName, replicas }: SetInfo): DetectedIssue[] {
  if (set.promise !== "safe") return [];
  const majority = majorityOf(set.nodes.filter(({ off }) => !off).length);
  const ignoredBy = ({ engine, node }: ReplicaInfo): string[] =>
    optionsThatVoidSafe(engine, node.cfg, majority);
  const options = [...new Set(replicas.flatMap(ignoredBy))];
  if (options.length === 0) return [];
  return [
    {
      kind: "database_faulty",
      subject: name,
      hosts: replicas.filter((replica) => ignoredBy(replica).length > 0).map(({ host }) => host),
      since: null,
      summary: `Database ${name} ignores its setting of ${options.join(", ")}, because it uses durability mode safe`,
      meaning: "With that setting, acknowledged writes could be lost.",
      remedy: "Change the durability to fast, or remove the setting:",
      command: `muster databases change ${cliName} ${options.map((option) => `--option ${option}=`).join(" ")}`,
    },
  ];
}

function describeFull(
  name: string,
  { uuid }: ReplicaSet,
  { node, engine, host }: ReplicaInfo,
  { why, cause }: { readonly why: string; readonly cause: string | undefined },
) {
  const { option, defaultBytes } = ENGINES[engine].memory;
  const limit = parseMemorySize(node.cfg[option]) ?? defaultBytes ?? 0;
  const issue = ENGINES[engine].hasStorageFields
    ? {
        summary: `Database ${name} is about to stop on ${host}: ${why}`,
        meaning:
          "The replica crashes once the disk is full. Its role moves to a ready replica that has space, if there is one.",
      }
    : {
        summary: `Database ${name} refuses writes on ${host}: ${why}`,
        meaning: "Applications can only read and delete data.",
      };
  if (limit === 0 || cause !== "memory")
    return {
      ...issue,
      remedy: `Free up space on ${host}, or switch over to another replica:`,
      ...switchPrimary({ name, uuid }),
    };
  const doubleMemory = raiseMemoryLimit({ name, uuid }, Math.ceil((2 * limit) / MIB));
  return {
    ...issue,
    remedy: "Delete data, or double the database's memory limit if its hosts have enough memory:",
    ...doubleMemory,
  };
}

/** Reports a failed or overdue backup. All hosts must agree on overdue, since each may see different backups. */
function backupIssues({ set, name, replicas }: SetInfo): DetectedIssue[] {
  const reachable = replicas.filter((replica) => replica.isReachable);
  const ofKind = (desired: string) =>
    reachable.flatMap(({ hostIssues }) => hostIssues.filter(({ kind }) => kind === desired));
  const [failed] = ofKind("database_backup_failed");
  const late = ofKind("database_backup_late");
  const reported =
    failed ?? (late.length === reachable.length ? late.toSorted((a, b) => b.since - a.since)[0] : undefined);
  if (reported === undefined) return [];
  const lacking =
    reachable.length === replicas.length
      ? `Database ${name} has no recent backup`
      : `Database ${name} has no recent backup on any reachable host`;
  return [
    {
      kind: "database_not_backed_up",
      subject: name,
      hosts: reachable.map(({ host }) => host),
      since: reported.since,
      summary: `${failed === undefined ? lacking : `Backup of database ${name} failed`}${reported.why === "" ? "" : `: ${reported.why}`}`,
      meaning: "Replicas do not replace backups: data that is deleted by mistake is lost on all of them.",
      remedy: "Create a backup now:",
      ...backUp({ name, uuid: set.uuid }),
    },
  ];
}

function closedPortIssues(
  { registry, membership }: IssueContext,
  setInfos: readonly SetInfo[],
): DetectedIssue[] {
  const closed = membersByUid(registry).flatMap(({ peer, name: host }) => {
    const hostView = membership.view(peer);
    return isAliveOrSuspect(hostView)
      ? (hostView.report?.closedPorts ?? []).map((one) => ({ ...one, host }))
      : [];
  });
  return [...Map.groupBy(closed, ({ port }) => port)].flatMap(([port, all]): DetectedIssue[] => {
    const name = setInfos.find(({ set }) => set.port === port || set.readPort === port)?.name;
    const [first] = all;
    if (name === undefined || first === undefined) return [];
    const hosts = all.map(({ host }) => host);
    return [
      {
        kind: "database_port_closed",
        subject: `${name}:${port}`,
        hosts,
        since: null,
        summary: `Port ${port} of database ${name} is closed on ${formatNameList(hosts)}: ${first.reason}`,
        meaning: "Applications cannot reach the database through this port on those hosts.",
        remedy:
          "Free the port; the agent then opens it automatically. To find the process that uses the port:",
        command: `ss -ltnp ${shellQuote(`sport = :${port}`)}`,
        on: first.host,
      },
    ];
  });
}
