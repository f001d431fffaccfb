import { whyNotReady } from "#shared/databases/ha/readiness.ts";
import { quorumOf } from "#shared/databases/ha/write-quorum.ts";
import { placedReplicasOf, type PlacedReplica } from "#shared/databases/plans/provision-replica-set.ts";
import { whyNotPromotable } from "#shared/databases/plans/switchover.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { instanceViews, type InstanceView } from "#shared/instances/status-views.ts";
import { needsOf, placeVolumes } from "#shared/instances/volumes/placement.ts";
import { redundancyOf, reportOfVolume, switchoverHostOf } from "#shared/instances/volumes/redundancy.ts";
import { votersBlockingRestart } from "#shared/jobs/rolling-restart.ts";
import { cliNameOrId, formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { HOST_RESTARTED } from "#shared/model/instance-reports.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import type { RebootObstacle } from "#shared/model/reboot-obstacle.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { databases, type Database } from "#shared/registry/queries/databases.ts";
import { holdOf } from "#shared/registry/queries/held-workloads.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import {
  labelOf,
  standbyOf,
  volumeSetsOf,
  volumesOn,
  type VolumeSet,
} from "#shared/registry/queries/volumes.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { hasIssue } from "./issue-tracking.ts";

// Decides whether a host can go down without an outage. Its shutdown moves the leadership, the primaries, the volumes and
// the groups' requests by itself, so they only need somewhere to go.

export interface RebootFacts extends ClusterView {
  readonly voters: readonly MemberId[];
  /** The voters that have just confirmed that their registry is current. */
  readonly currentVoters: ReadonlySet<MemberId>;
  /** Returns a replica's status of this moment, or undefined if its host does not respond. */
  readonly statusOf: (node: string) => EngineStatus | undefined;
}

const passing = (text: string): RebootObstacle => ({ text, remedy: null });

export function rebootObstacles(facts: RebootFacts, host: Member): RebootObstacle[] {
  const running = instanceViews(facts).filter(
    ({ instance, report }) =>
      instance.wanted === "up" &&
      !instance.deleting &&
      report?.state !== "ended" &&
      holdOf(facts.registry, instance) === null,
  );
  return [
    ...absentHosts(facts, host),
    ...quorumObstacles(facts, host),
    ...databasesOn(facts, host).flatMap((database) => databaseObstacles(facts, database, host)),
    ...instanceObstacles(facts, running, host),
    ...startingInstances(facts, running),
    ...laggingDisks(facts, running),
    ...laggingVolumes(facts),
    ...jobsOn(facts, host),
  ];
}

/** Returns the databases with an enabled replica on a host. */
export function databasesOn(view: ClusterView, { peer }: Member): Database[] {
  const own = new Set(view.registry.members.get(peer)?.engines?.map(({ uuid }) => uuid));
  return databases(view.registry).filter(({ replicas }) =>
    replicas.some(({ uuid, off }) => !off && own.has(uuid)),
  );
}

function absentHosts(facts: RebootFacts, host: Member): RebootObstacle[] {
  return membersByUid(facts.registry).flatMap(({ peer, name, outOfService }) => {
    if (peer === host.peer || outOfService === "offline") return [];
    const { liveness, report } = facts.membership.view(peer);
    if (report?.shutdown?.isReboot === true) return passing(`host ${name} is rebooting`);
    if (liveness === "alive" && report !== null && report.shutdown === undefined) return [];
    return passing(
      `host ${name} is down; if it stays down, run \`muster role ${cliNameOrId(name, peer)} offline\``,
    );
  });
}

function quorumObstacles({ registry, voters, currentVoters }: RebootFacts, host: Member): RebootObstacle[] {
  if (!voters.includes(host.peer)) return [];
  const others = membersByUid(registry).filter(
    ({ peer, outOfService }) => peer !== host.peer && outOfService !== "offline",
  );
  const text = `the cluster has no quorum without ${host.name}`;
  if (others.length < 2) return [{ text, remedy: "run three hosts, none of them offline" }];
  if (voters.length < 3) return [passing(`${text}, until three hosts vote; see \`muster members\``)];
  const absent = votersBlockingRestart(host.peer, voters, (peer) => currentVoters.has(peer));
  const names = formatNameList(absent.map((peer) => nameOf(registry, peer)));
  return absent.length === 0 ? [] : [passing(`the quorum needs ${names} to be back and up to date`)];
}

function databaseObstacles(facts: RebootFacts, database: Database, host: Member): RebootObstacle[] {
  const { registry, statusOf } = facts;
  const { id, name, record, source } = database;
  const all = placedReplicasOf(facts, database).filter(({ off }) => !off);
  const others = all.filter(({ place }) => place?.peer !== host.peer);
  const [primary, applied] = [registry.masters.get(id), appliedConfiguration(registry)];
  const quorum = (applied && quorumOf(applied, record, primary)) ?? 1;
  const scale = `muster databases scale ${cliNameOrId(name, id)} ${Math.max(3, all.length + 1)}`;
  if (others.length < quorum) {
    const lack = others.length === 0 ? "has no replica on another host" : "loses its write quorum";
    return [{ text: `database ${name} ${lack}`, remedy: `run \`${scale}\`` }];
  }
  const writer = all.find(({ uuid }) => uuid === primary?.node);
  if (writer === undefined || (source === null && statusOf(writer.uuid)?.report?.takesWrites !== true))
    return [passing(`database ${name} has no primary that accepts writes`)];

  const faults = all.flatMap((replica) =>
    replica === writer ? [] : (faultOf(facts, database, replica) ?? []),
  );
  const countWithout = (some: readonly Fault[]) =>
    others.filter((replica) => !some.some((fault) => fault.replica === replica)).length;
  // The primary that remains needs a replica that can take over, if the database is large enough to have one.
  const needed = Math.max(quorum, Math.min(2, others.length));
  const elsewhere = faults.filter(({ replica }) => others.includes(replica));
  const lasting = elsewhere.filter(({ remedy }) => remedy !== null);
  if (countWithout(lasting) < needed) return lasting.map(({ text, remedy }) => ({ text, remedy }));
  const awaited = faults.filter(
    (fault) => fault.isRecovering || (countWithout(faults) < needed && elsewhere.includes(fault)),
  );
  if (awaited.length > 0) return awaited.map(({ text }) => passing(text));
  if (others.includes(writer)) return [];
  const reasons = others.map(
    (replica) =>
      faults.find((fault) => fault.replica === replica)?.reason ?? whyNotPromotable(facts, replica),
  );
  if (reasons.includes(null)) return [];
  const why = others.map(({ hostname }, index) => `${hostname} ${reasons[index]}`).join(", ");
  const text = `no replica can take over as the primary of database ${name}: ${why}`;
  return [{ text, remedy: "make one eligible, for example with `muster undrain`" }];
}

/** Why a replica is not in sync. */
interface Fault extends RebootObstacle {
  readonly replica: PlacedReplica;
  readonly reason: string;
  /** Whether it is expected to be in sync soon. Such a replica is awaited even if the database could do without it. */
  readonly isRecovering: boolean;
}

function faultOf(facts: RebootFacts, { id, name }: Database, replica: PlacedReplica): Fault | null {
  const { uuid, hostname, place } = replica;
  const fault = (reason: string, remedy: string | null, isRecovering = false): Fault => {
    return { replica, reason, remedy, isRecovering, text: `the replica of ${name} on ${hostname} ${reason}` };
  };
  const member = facts.registry.members.get(place?.peer ?? "");
  if (member === undefined) return fault("has no host", "follow `muster status`");
  if (member.outOfService === "offline") return fault("is offline", `bring ${hostname} back into service`);
  const isListed = facts.registry.masters.get(id)?.readiness?.ready.includes(uuid) !== false;
  const notReady = whyNotReady(facts.statusOf(uuid)?.report ?? null, isListed);
  if (notReady === null) return null;
  const report = liveReportOf(facts, member.peer);
  if (hasIssue(report?.troubles ?? [], "database_needs_resync", uuid))
    return fault(notReady.reason, "follow `muster status`, which names the resync");
  const isDown = report === null || hasIssue(report.troubles ?? [], "database_down", uuid);
  return fault(notReady.reason, null, notReady.state !== "stopped" && !isDown);
}

const isReady = ({ report }: InstanceView): boolean =>
  report?.state === "up" && (report.health?.state ?? "passing") === "passing";

/** The host's instances that nothing on another host stands in for. */
function instanceObstacles(
  facts: RebootFacts,
  running: readonly InstanceView[],
  host: Member,
): RebootObstacle[] {
  const { registry } = facts;
  const switched = new Set(
    volumeSetsOf(registry, volumesOn(registry, host.peer).owned)
      .flatMap((set) => (willSwitchOver(facts, set) ? set.users : []))
      .filter((one) => runOwnerOf(one) === undefined),
  );
  const isDraining = liveJobs(registry).some(({ locks }) =>
    locks.some(({ object }) => object === `drains/${host.name}`),
  );
  const remedy = isDraining ? null : `run \`muster drain ${cliNameOrId(host.name, host.peer)}\``;
  const nodeOf = ({ instance }: InstanceView) => groupNodeOf(registry, instance.uuid);
  const byOwner = Map.groupBy(
    running,
    (one) => registry.scalingGroups.get(nodeOf(one)?.cluster ?? "") ?? one.instance,
  );
  return [...byOwner].flatMap(([owner, all]) => {
    const others = all.filter((one) => one.host?.peer !== host.peer);
    if (others.length === all.length || all.some(({ instance }) => switched.has(instance))) return [];
    if ("uuid" in owner) {
      const task = runOwnerOf(owner)?.name;
      if (task !== undefined) return passing(`a run of ${task} has not finished`);
      return { text: `instance ${owner.name} runs only on ${host.name}`, remedy };
    }
    if (others.length === 0) return { text: `scaling group ${owner.name} runs only on ${host.name}`, remedy };
    const isServing = (one: InstanceView): boolean =>
      isReady(one) && nodeOf(one)?.status === "active" && nodeOf(one)?.leaving === null;
    return others.some(isServing)
      ? []
      : passing(`scaling group ${owner.name} has no ready instance on another host`);
  });
}

/** Whether the shutdown hands a set over to a host that can run its users, once the other obstacles have passed. */
function willSwitchOver(facts: RebootFacts, set: VolumeSet): boolean {
  const states = new Set(set.volumes.map((one) => redundancyOf(facts, set, one).state));
  if (!states.isSubsetOf(new Set(["redundant", "syncing"]))) return false;
  const peer = standbyOf(set) ?? "";
  const report = liveReportOf(facts, peer);
  if (states.has("syncing") || (peer !== "" && (report === null || report.shutdown !== undefined)))
    return true;
  const choice = { beside: set.host, among: new Set([peer]) };
  return (
    switchoverHostOf(facts, set) !== null && placeVolumes(facts, needsOf(set, peer), choice).host !== null
  );
}

/** The instances that a host has yet to bring back. One that keeps failing is not awaited, nor one that a rollout adds. */
function startingInstances({ registry }: RebootFacts, running: readonly InstanceView[]): RebootObstacle[] {
  const starting = running.filter((one) => {
    const { instance, host, report, status } = one;
    if (host === null || status === "ERROR_nodedown" || status === "ERROR_nodeoffline") return false;
    if (runOwnerOf(instance) !== undefined || groupNodeOf(registry, instance.uuid)?.work) return false;
    const hasCrashed = (report?.end?.why ?? HOST_RESTARTED) !== HOST_RESTARTED;
    return !isReady(one) && !hasCrashed && report?.state !== "failed" && report?.health?.state !== "failing";
  });
  return [...Map.groupBy(starting, ({ host }) => host?.name)].map(([host, all]) =>
    passing(`host ${host} is still starting ${formatNameList(all.map(({ instance }) => instance.name))}`),
  );
}

function laggingDisks({ registry }: RebootFacts, running: readonly InstanceView[]): RebootObstacle[] {
  return running.flatMap(({ instance: { name, replica } }) => {
    const holder = registry.members.get(replica?.host ?? "");
    if (replica?.state !== "behind" || holder === undefined || holder.outOfService === "offline") return [];
    return passing(`the disk replica of ${name} on ${holder.name} is not in sync`);
  });
}

function laggingVolumes(facts: RebootFacts): RebootObstacle[] {
  const { registry } = facts;
  return volumeSetsOf(registry, registry.volumes.values()).flatMap((set) =>
    set.volumes.flatMap((volume) => {
      const redundancy = redundancyOf(facts, set, volume);
      if (redundancy.state !== "syncing") return [];
      const { why } = reportOfVolume(facts, volume) ?? {};
      const replica = `the replica of the volume ${labelOf(registry, volume)} on ${nameOf(registry, redundancy.peer)}`;
      return passing(`${replica} is not in sync${why === undefined ? "" : `: ${why}`}`);
    }),
  );
}

function jobsOn({ registry }: RebootFacts, host: Member): RebootObstacle[] {
  return liveJobs(registry).flatMap((job) => {
    const step = awaitedStep(job);
    const tasks = step?.do === "hosts" ? step.tasks : [];
    const isBusy = tasks.some(({ peer, outcome }) => peer === host.peer && outcome === null);
    return isBusy ? passing(`job ${job.id} is at work on ${host.name}`) : [];
  });
}
