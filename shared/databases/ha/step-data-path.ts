import { isStreaming, type EngineReport } from "#shared/model/engine-status.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { switchoverCommand } from "./desired-replication-role.ts";
import { electPrimary } from "./election.ts";
import { appliedSetReplicas } from "./set-replicas.ts";
import type { SetReplica } from "./replica-set-view.ts";
import type { DataPath, Result, Step, Tenure } from "./step-types.ts";
import { ACK_AGE_S_MAX, BLOCKED_MS, POLL_MS, REPORT_MS, STABLE_MS } from "./timing.ts";
import { majorityOf, quorumOf, supportsWriteQuorum } from "./write-quorum.ts";

// Leases travel between agents, so they say nothing about the database's own port. When replication to most replicas
// stops, the primary's agent has the other hosts connect to each replica's port. It gives up the role only if they
// cannot reach its own, and the election would choose a replica that they can reach. A primary without a write quorum
// stays, because it keeps acknowledging writes that no successor has.

/** How many hosts must fail to connect. The fault of a single one may be its own. */
const WITNESSES_MIN = 2;
/** Interval between probes once it is clear that they lead to no failover. */
const REPROBE_MS = 10_000;

const UNPROBED: DataPath = {
  probeAtMs: 0,
  probedMs: 0,
  isPending: true,
  blockedSinceMs: null,
  blockedPorts: null,
};

export const PORT_BLOCKED = "other hosts cannot connect to the primary's port";

/** Looks for the cause of interrupted replication, and releases the role if a failover would help. */
export function watchDataPath(now: Step, record: Primary, tenure: Tenure, own: EngineReport): void {
  const { state, registry, nowMs, start } = now;
  if (!isReplicationInterrupted(now, tenure, own)) {
    tenure.dataPath = null;
    return;
  }
  const quorum = registry.cluster?.settings.automaticFailover === false ? null : writeQuorumOf(now, record);
  const path = tenure.dataPath ?? { ...UNPROBED, isPending: quorum !== null, probeAtMs: nowMs + POLL_MS };
  tenure.dataPath = path;
  if (now.isDue(path.probeAtMs))
    start({ type: "probePorts", replicaset: record.replicaset, hosts: witnessesOf(now, record) });
  if (path.blockedPorts === null) return;
  tenure.error = `${PORT_BLOCKED}; check the firewalls`;
  // The election may return to this primary, so attempts are spaced. Old findings justify none.
  const mayRelease = nowMs - state.blockedReleaseMs >= STABLE_MS && nowMs - path.probedMs <= REPORT_MS;
  const report = { ...own, blockedPorts: [...path.blockedPorts] };
  if (quorum === null || !mayRelease || !hasSuccessor(now, record, report, quorum))
    tenure.dataPath = { ...path, isPending: false };
  else if (now.role.type === "holds")
    start({ type: "submit", command: switchoverCommand(now.role, null, PORT_BLOCKED) });
}

export function recordPortProbe(
  { registry, local, nowMs }: Step,
  tenure: Tenure,
  { replicaset, startedMs, value = [] }: Extract<Result, { type: "probePorts" }>,
): void {
  if (tenure.dataPath === null) return;
  const { replicas } = appliedSetReplicas(registry, replicaset);
  // A host that connects to no port at all may be firewalled by design.
  const witnesses = value.filter(({ reached }) => reached.length > 0);
  const reaches = ({ peer }: SetReplica, node: string): boolean =>
    witnesses.some(({ host, reached }) => host === peer && reached.includes(node));
  const blocked = replicas
    .map(({ node }) => node)
    .filter((node) => {
      const followers = replicas.filter((one) => one.node !== node && reaches(one, node));
      return followers.length + 1 < majorityOf(replicas.length);
    });
  const failures = witnesses.filter(({ reached }) => !reached.includes(local.uuid)).length;
  if (!blocked.includes(local.uuid) || failures < WITNESSES_MIN) {
    tenure.dataPath = { ...UNPROBED, isPending: false, probeAtMs: nowMs + REPROBE_MS };
    return;
  }
  const blockedSinceMs = tenure.dataPath.blockedSinceMs ?? startedMs;
  const isConfirmed = startedMs - blockedSinceMs >= BLOCKED_MS;
  tenure.dataPath = {
    ...tenure.dataPath,
    probedMs: nowMs,
    blockedSinceMs,
    blockedPorts: isConfirmed ? blocked : null,
    probeAtMs: startedMs + (isConfirmed ? REPROBE_MS : POLL_MS),
  };
}

/** Keeps a former primary's findings for the election of its successor. */
export function trackBlockedPorts({ state, role, registry, assignment, nowMs }: Step): void {
  if (role.type === "holds") state.blockedPorts = state.tenure?.dataPath?.blockedPorts ?? null;
  else if (registry.masters.get(assignment?.replicaset ?? "")?.node !== null) state.blockedPorts = null;
  else if (state.blockedPorts !== null) state.blockedReleaseMs = nowMs;
}

/** Whether fewer than a majority of the set get the primary's writes, although one of the others responds. */
function isReplicationInterrupted(now: Step, tenure: Tenure, own: EngineReport): boolean {
  const others = now.assignment?.others ?? [];
  const responding = others.flatMap((node) => {
    const { report = null, respondedMs = 0 } = now.state.peers[node] ?? {};
    return report === null || respondedMs < tenure.sinceMs ? [] : [{ node, report, respondedMs }];
  });
  const following = responding.filter(({ node, report, respondedMs }) => {
    // Redis keeps a silent link for a minute.
    const ackAgeS = own.replication.find(({ uuid }) => uuid === node)?.lagS ?? 0;
    const lagS = (respondedMs - (tenure.caughtUpMs?.[node] ?? -Infinity)) / 1000;
    const link = report.replication.find(({ uuid }) => uuid === now.local.uuid);
    return isStreaming(link) && Math.max(ackAgeS, lagS) <= ACK_AGE_S_MAX;
  });
  return following.length < responding.length && following.length + 1 < majorityOf(others.length + 1);
}

/** Returns the hosts of the replica set, and a few others, which settle the matter between two replicas. */
function witnessesOf({ registry }: Step, { replicaset }: Primary): MemberId[] {
  const hosts = appliedSetReplicas(registry, replicaset).replicas.flatMap(({ peer }) => peer ?? []);
  const spares = membersByUid(registry)
    .filter(({ peer, failedAt }) => failedAt === null && !hosts.includes(peer))
    .slice(0, WITNESSES_MIN);
  return [...new Set([...hosts, ...spares.map(({ peer }) => peer)])];
}

/** Returns how many replicas have each acknowledged write, or null if only the primary does. */
function writeQuorumOf({ registry, local, engine }: Step, record: Primary): number | null {
  const [applied, set] = [appliedConfiguration(registry), appliedSetOf(registry, local.uuid)];
  return applied && set && supportsWriteQuorum(engine, set) ? quorumOf(applied, set, record) : null;
}

/** Whether the leader would elect another replica, given the latest reports. */
function hasSuccessor(
  { registry, state, local }: Step,
  record: Primary,
  own: EngineReport,
  quorum: number,
): boolean {
  const { replicaset } = record;
  const version = appliedConfiguration(registry)?.version ?? 0;
  const { uuid, generation } = local;
  const step = electPrimary({
    ...appliedSetReplicas(registry, replicaset),
    replicaset,
    version,
    master: { ...record, node: null, former: uuid, released: true, position: own.position, endedIn: version },
    vacantMs: REPORT_MS,
    idleMs: 0,
    recordAgeMs: 0,
    isLeaseExpired: true,
    isUp: () => true,
    isDown: () => false,
    quorum,
    failover: true,
    reportOf: (node) =>
      node === uuid ? { ...own, ...(generation && { generation }) } : (state.peers[node]?.report ?? null),
    predatesRestore: () => false,
    isPending: () => false,
  });
  return step?.type === "master.grant" && step.node !== uuid;
}
