import { parseMemorySize } from "#shared/databases/backup-policy.ts";
import { supportsWriteQuorum, majorityOf } from "#shared/databases/ha/write-quorum.ts";
import { nodeLocationsOf } from "#shared/databases/ha/replica-set-members.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { shellQuote, formatNameList, cliNameOrId } from "#shared/lib/human-readable-format.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { optionsThatVoidSafe } from "#shared/model/durability-options.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

import { START_AGENT } from "./cluster.ts";
import { isAliveOrSuspect, hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";
import { allowFailover, backUp, raiseMemoryLimit, reinitializeReplica, switchPrimary } from "./remedies.ts";

const MIB = 2 ** 20;

interface ReplicaInfo {
  readonly node: RegisteredNode;
  readonly engine: EngineKind;
  readonly peer: MemberId;
  readonly host: string;
  readonly isReachable: boolean;
  readonly hostIssues: readonly HostIssue[];
}

/** A replica set as the issue rules see it. `cliName` is how suggested commands refer to it. */
interface SetInfo {
  readonly set: ReplicaSet;
  readonly name: string;
  readonly cliName: string;
  readonly replicas: readonly ReplicaInfo[];
}

/** Returns the issues of all replica sets in the applied configuration. */
export function databaseIssues(context: IssueContext): DetectedIssue[] {
  const { registry, membership } = context;
  const applied = appliedConfiguration(registry);
  if (applied === null) return [];
  const locations = nodeLocationsOf(registry);
  const nodes = new Map(applied.nodes.map((node) => [node.uuid, node]));
  const reported = new Map([...registry.members.keys()].map((peer) => [peer, hostIssuesAt(context, peer)]));
  const setInfos = applied.replicaSets.flatMap((set): SetInfo[] => {
    const replicas = set.nodes.flatMap(({ uuid, off }): ReplicaInfo[] => {
      const [node, location] = [nodes.get(uuid), locations.get(uuid)];
      if (off || node === undefined || location === undefined) return [];
      const { peer, engine } = location;
      const hostIssues = (reported.get(peer) ?? []).filter(({ of }) => of === uuid);
      const host = nameOf(registry, peer);
      return [{ node, engine, peer, host, isReachable: isAliveOrSuspect(membership.view(peer)), hostIssues }];
    });
    const name = set.name ?? set.uuid;
    // Skip a replica set that exists only in the registry and runs on no host.
    return replicas.length === 0 ? [] : [{ set, name, cliName: cliNameOrId(name, set.uuid), replicas }];
  });
  return [
    ...setInfos.flatMap((setInfo) => {
      const noPrimary = noPrimaryIssues(context, setInfo);
      return [
        ...noPrimary,
        ...replicaIssues(setInfo, noPrimary.length === 0),
        ...ignoredOptionIssues(setInfo),
        ...safeWithoutPortIssues(setInfo),
        ...backupIssues(setInfo),
      ];
    }),
    ...closedPortIssues(context, setInfos),
  ];
}

function noPrimaryIssues(
  { registry, membership, consensus, now }: IssueContext,
  { set, name, cliName, replicas }: SetInfo,
): DetectedIssue[] {
  // Without quorum the primary record may be stale, and the primary may be running on a failsafe lease.
  if (!consensus.quorum || set.source !== undefined) return [];
  const primary = registry.masters.get(set.uuid);
  const writer = replicas.find(({ node }) => node.uuid === primary?.node);
  const isLost = (replica: ReplicaInfo): boolean =>
    ["dead", "left"].includes(membership.view(replica.peer).liveness);
  const isDown = (replica: ReplicaInfo): boolean =>
    replica.hostIssues.some(({ kind }) => kind === "database_down");
  // A gracefully stopped agent leaves its primary an extended lease.
  const unseenMs = (replica: ReplicaInfo): number => membership.view(replica.peer).lastSeenMsAgo ?? 0;
  const isWithinLease = writer !== undefined && unseenMs(writer) < (primary?.leaseMs ?? 0);
  if (writer !== undefined && !isDown(writer) && (isWithinLease || !isLost(writer))) return [];
  const problems = replicas.flatMap((replica) =>
    replica.hostIssues.flatMap((one) =>
      one.kind.startsWith("database_backup") ? [] : [{ ...one, host: replica.host }],
    ),
  );
  const lost = replicas.filter(isLost);
  // No host reports a problem, so the replica set is being created or is switching its primary.
  if (problems.length === 0 && lost.length === 0) return [];
  const last = replicas.find(({ node }) => node.uuid === (primary?.node ?? primary?.former));
  const awaited = last !== undefined && isLost(last) ? last : lost[0];
  const explanation =
    problems.find(({ why }) => why.includes("waits")) ?? problems.find(({ why }) => why !== "");
  const issue = {
    kind: "database_no_writer",
    subject: name,
    hosts: replicas.map(({ host }) => host),
    since:
      last === undefined
        ? null
        : isLost(last)
          ? now - unseenMs(last)
          : (last.hostIssues.find(({ kind }) => kind === "database_down")?.since ?? null),
    summary: `Database ${name} has no primary`,
  } as const;
  const meaning = `Applications cannot write to the database.${explanation === undefined ? "" : ` On ${explanation.host}: ${explanation.why}.`}`;
  if (
    registry.cluster?.settings.automaticFailover === false &&
    replicas.some((one) => one.isReachable && !isDown(one))
  )
    return [
      {
        ...issue,
        meaning: "Applications cannot write to the database, and automatic failover is off.",
        remedy: "Turn automatic failover on, so that a replica is promoted:",
        ...allowFailover(),
      },
    ];
  if (awaited === undefined)
    return [
      {
        ...issue,
        meaning,
        remedy: "Check the status of each replica:",
        command: `muster databases show ${cliName}`,
      },
    ];
  const remedy = `An up-to-date replica is normally promoted within seconds. If that does not happen, bring host ${awaited.host} back online:`;
  return [{ ...issue, meaning, remedy, command: START_AGENT, on: awaited.host }];
}

function replicaIssues({ set, name, cliName, replicas }: SetInfo, hasPrimary: boolean): DetectedIssue[] {
  return replicas.flatMap((replica) =>
    replica.hostIssues.flatMap(({ kind, why, since }): DetectedIssue[] => {
      const { host, node, peer } = replica;
      const about = { subject: `${name} on ${host}`, hosts: [host], since };
      const because = why === "" ? "" : `: ${why}`;
      const logs = `muster logs ${cliName} --on ${cliNameOrId(host, peer)}`;
      const reinitialize = reinitializeReplica(node, set);
      if (kind === "database_down")
        return [
          {
            ...about,
            kind,
            summary: `Replica of ${name} on ${host} is down${because}`,
            meaning: `Database ${name} cannot fail over to this replica.`,
            ...(hasPrimary
              ? {
                  remedy: `See \`${logs}\`. If the replica's files are corrupt, resync it from the primary:`,
                  ...reinitialize,
                }
              : {
                  remedy:
                    "If the replica's files are corrupt and there is no other replica, restore a backup. Check its log:",
                  command: logs,
                }),
          },
        ];
      if (kind === "database_full") return [{ ...about, kind, ...describeFull(name, set, replica, why) }];
      // Without a primary, the remaining replica issues are only symptoms.
      if (!hasPrimary) return [];
      if (kind === "database_adrift")
        return [
          {
            ...about,
            kind,
            summary: `Replica of ${name} on ${host} is not replicating${because}`,
            meaning: `The replica is falling behind, so ${name} has one less replica to fail over to.`,
            remedy:
              "If the replica can reach the primary's port and is not still loading data, resync it. Its old data is retained on its host:",
            ...reinitialize,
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

function describeFull(name: string, { uuid }: ReplicaSet, { node, engine, host }: ReplicaInfo, why: string) {
  const { option, defaultBytes } = ENGINES[engine].memory;
  const limit = parseMemorySize(node.cfg[option]) ?? defaultBytes ?? 0;
  const issue = {
    summary: `Database ${name} refuses writes on ${host}: ${why}`,
    meaning: "Applications can only read and delete data.",
  };
  if (limit === 0 || !/memory/.test(why))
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
