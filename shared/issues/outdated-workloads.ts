import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { pendingDefaultsOf } from "#shared/instances/pending-defaults.ts";
import { redundancyOf, reportOfVolume } from "#shared/instances/volumes/redundancy.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import {
  fromHostIssues,
  HOST_PROCESSES,
  instanceKey,
  isHostProcess,
  REPLACED_FILES_MAX,
  WorkloadKind,
  type OutdatedProcess,
  type OutdatedWorkload,
} from "#shared/model/replaced-files.ts";
import { describeDefaults, VOLUME_REPLICAS } from "#shared/model/start-defaults.ts";
import { databaseOfReplica } from "#shared/registry/queries/databases.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { volumeSetsOf, volumesOn } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { hostIssuesAt, isAliveOrSuspect, type DetectedIssue, type IssueContext } from "./rule-types.ts";

type State = Readonly<RegistryState>;
type Owner = Pick<OutdatedWorkload, "kind" | "id" | "name">;

const NOUNS = { database: "Database", scaling_group: "Scaling group", instance: "Instance" };

const RESTART = {
  remedy: "Restart all that is outdated, as far as that needs no downtime:",
  command: "muster restart-outdated",
};

export function outdatedWorkloadIssues(context: IssueContext): DetectedIssue[] {
  return [...replacedFileIssues(context), ...pendingDefaultIssues(context)];
}

/** Reports each workload that runs a program or a library that has been replaced on its host. */
function replacedFileIssues(context: IssueContext): DetectedIssue[] {
  const byHost = membersByUid(context.registry).map(
    ({ peer }) => [peer, fromHostIssues(hostIssuesAt(context, peer))] as const,
  );
  return outdatedWorkloadsOf(context.registry, byHost).map(({ kind, name, hosts, title, files }) => ({
    kind: kind === "host" ? "outdated_host_processes" : "outdated_workload",
    subject: name,
    hosts,
    since: null,
    summary: `${title} still runs files that an update has replaced${files.length === 0 ? "" : `: ${files.join(", ")}`}`,
    meaning: "A process keeps running the files that it started with, including their security flaws.",
    ...RESTART,
  }));
}

/** Reports each workload that a start would give a default which its processes lack. */
function pendingDefaultIssues({ registry, membership }: IssueContext): DetectedIssue[] {
  const byHost = membersByUid(registry).map(({ peer }) => {
    const view = membership.view(peer);
    const reports = isAliveOrSuspect(view) ? view.report?.instances?.instances : undefined;
    return [peer, awaitingDefaults(registry, reports ?? [])] as const;
  });
  return outdatedWorkloadsOf(registry, byHost).map(({ name, hosts, title, defaults = [] }) => ({
    kind: "outdated_defaults",
    subject: name,
    hosts,
    since: null,
    summary: `${title} gets ${describeDefaults(defaults).join(" and ")} at its next start`,
    meaning: "An upgrade restarts no workload, so a process keeps the defaults that it started with.",
    ...RESTART,
  }));
}

/** Returns those of a host's instances that wait for a default. */
export function awaitingDefaults(registry: State, reports: readonly InstanceReport[]): OutdatedProcess[] {
  return reports.flatMap((report) => {
    const instance = report.missingDefaults && registry.instances.get(report.uuid);
    const host = registry.members.get(instance?.host ?? "");
    const defaults = instance && host ? pendingDefaultsOf(instance, report, host.addr) : [];
    return defaults.length === 0 ? [] : { key: instanceKey(report.uuid), files: [], defaults };
  });
}

/** Returns those of a host's instances whose restart gives a volume its replica. Several users must all stop at once. */
export function awaitingReplicas(view: ClusterView, host: MemberId): OutdatedProcess[] {
  return volumeSetsOf(view.registry, volumesOn(view.registry, host).owned).flatMap((set) => {
    const [user, ...others] = set.users;
    const isDue = (volume: Volume): boolean =>
      redundancyOf(view, set, volume).state === "plain" && reportOfVolume(view, volume)?.why === undefined;
    if (user === undefined || others.length > 0 || !set.volumes.some(isDue)) return [];
    return { key: instanceKey(user.uuid), files: [], defaults: [VOLUME_REPLICAS] };
  });
}

/** Groups the hosts' outdated processes by what restarts them, in the order in which to do that. */
export function outdatedWorkloadsOf(
  registry: State,
  byHost: readonly (readonly [MemberId, readonly OutdatedProcess[]])[],
): OutdatedWorkload[] {
  const found = byHost.flatMap(([peer, processes]) =>
    processes.flatMap((process) => {
      const owner = ownerOf(registry, peer, process.key);
      return owner === null ? [] : { ...process, owner, host: nameOf(registry, peer) };
    }),
  );
  return [...Map.groupBy(found, ({ owner }) => owner.id).values()]
    .flatMap((all) => {
      const owner = all[0]?.owner;
      if (owner === undefined) return [];
      const hosts = [...new Set(all.map(({ host }) => host))].toSorted(byText);
      const files = [...new Set(all.flatMap((one) => one.files))].slice(0, REPLACED_FILES_MAX);
      const defaults = [...new Set(all.flatMap((one) => one.defaults ?? []))];
      const own = all.flatMap(({ key }) => (isHostProcess(key) ? HOST_PROCESSES[key] : []));
      const title =
        owner.kind === "host"
          ? `Host ${owner.name} (${own.join(", ")})`
          : `${NOUNS[owner.kind]} ${owner.name} on ${formatNameList(hosts)}`;
      return { ...owner, title, hosts, files, ...(defaults.length > 0 && { defaults }) };
    })
    .toSorted((a, b) => rankOf(a) - rankOf(b) || byText(a.name, b.name));
}

const rankOf = ({ kind }: Owner): number => WorkloadKind.enum.indexOf(kind);

/** Returns null for what has left the host, and for a one-off instance, which ends by itself. */
function ownerOf(registry: State, peer: MemberId, key: string): Owner | null {
  if (isHostProcess(key)) return { kind: "host", id: peer, name: nameOf(registry, peer) };
  const [type, uuid = ""] = key.split("/");
  if (type === "database") {
    const database = databaseOfReplica(registry, uuid);
    return database === undefined ? null : { kind: "database", id: database.id, name: database.name };
  }
  const instance = registry.instances.get(uuid);
  if (instance?.host !== peer || instance.wanted !== "up" || instance.deleting) return null;
  if (runOwnerOf(instance) !== undefined) return null;
  const group = registry.scalingGroups.get(groupNodeOf(registry, uuid)?.cluster ?? "");
  return isReconciled(group)
    ? { kind: "scaling_group", id: group.id, name: group.name }
    : { kind: "instance", id: uuid, name: instance.name };
}
