import { byText } from "#shared/lib/canonical-json.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { oneOffOwnerOf } from "#shared/model/one-off-instances.ts";
import {
  fromHostIssues,
  HOST_PROCESSES,
  isHostProcess,
  REPLACED_FILES_MAX,
  WorkloadKind,
  type OutdatedProcess,
  type OutdatedWorkload,
} from "#shared/model/replaced-files.ts";
import { databaseOfReplica } from "#shared/registry/queries/databases.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";

type State = Readonly<RegistryState>;
type Owner = Pick<OutdatedWorkload, "kind" | "id" | "name">;

const NOUNS = { database: "Database", scaling_group: "Scaling group", instance: "Instance" };

/** Reports each workload that runs a program or a library that has been replaced on its host. */
export function outdatedWorkloadIssues(context: IssueContext): DetectedIssue[] {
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
    remedy: "Restart all that is outdated, as far as that needs no downtime:",
    command: "muster restart-outdated",
  }));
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
      const own = all.flatMap(({ key }) => (isHostProcess(key) ? HOST_PROCESSES[key] : []));
      const title =
        owner.kind === "host"
          ? `Host ${owner.name} (${own.join(", ")})`
          : `${NOUNS[owner.kind]} ${owner.name} on ${formatNameList(hosts)}`;
      return { ...owner, title, hosts, files };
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
  if (oneOffOwnerOf(instance) !== undefined) return null;
  const group = registry.scalingGroups.get(groupNodeOf(registry, uuid)?.cluster ?? "");
  return isReconciled(group)
    ? { kind: "scaling_group", id: group.id, name: group.name }
    : { kind: "instance", id: uuid, name: instance.name };
}
