import { isSameClusterName } from "./compare-cluster-names.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { assert } from "#shared/lib/assert.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { isoSeconds, type EpochMs } from "#shared/lib/time.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** One copy of a cluster's registry that a recovery could start from. */
export interface CopyInfo {
  /** Source of the registry copy. `store`: this host's own; `file`: a backup; `agent`: another agent's. */
  readonly source: "store" | "file" | "agent";
  /** Location of the registry copy: a file path, an agent's address, or this host's name for the local store. */
  readonly where: string;
  /** Peer that holds the registry copy; null for a backup file. */
  readonly peer: MemberId | null;
  readonly clusterId: string;
  readonly clusterName: string;
  readonly incarnation: number;
  /** Id of the recovery behind this copy (`ClusterIdentity.lineage`). Absent for files and never-recovered clusters. */
  readonly lineage?: string;
  /** Term and index of the copy's last entry. The copy with the highest pair is the most complete. */
  readonly term: number;
  readonly index: number;
  /** Timestamp of the registry copy's last log entry. */
  readonly at: EpochMs;
  /** Time since the registry copy was last confirmed to have every committed entry; null if never, or for a file. */
  readonly ageMs: number | null;
}

/** Plan that a recovery executes and a dry run returns. */
export interface RecoveryPlan {
  /** Available registry copies, best first. */
  readonly candidates: readonly CopyInfo[];
  readonly chosen: CopyInfo;
  /** Cluster incarnation after the recovery. */
  readonly incarnation: number;
  /** This host's uid after the recovery. */
  readonly uid: number;
  /** Members that must join again after the recovery, as replacements, with these uids. */
  readonly rejoin: readonly { readonly uid: number; readonly name: string }[];
  /** Agents that could not be queried, and why. Data that only they held is lost. */
  readonly unreachable: readonly { readonly address: string; readonly cause: string }[];
  /** Descriptions of what the recovery may lose; empty if every member's registry copy was inspected. */
  readonly losses: readonly string[];
  /** Doubts about a backup from a backup store. Absent if there are none. */
  readonly warnings?: readonly string[];
}

/** Cluster status that an agent reports, without authentication, to a recovering host. */
export interface AgentClusterStatus {
  /** Address at which the agent was queried. */
  readonly where: string;
  readonly clusterId: string;
  readonly incarnation: number;
  /** Whether the agent currently has a leader. */
  readonly leader: boolean;
  readonly recovering: boolean;
}

/** An address whose registry copy could not be inspected. `denied` means that it rejected the credentials. */
export interface UnavailableCopy {
  readonly address: string;
  readonly cause: string;
  readonly denied: boolean;
}

/** Findings about the surviving copies and agents of a cluster. */
export interface Survey {
  /** This host's cluster and leader status, even if its registry copy is unreadable. Null for a non-member. */
  readonly own: { readonly clusterId: string; readonly incarnation: number; readonly leader: boolean } | null;
  readonly copies: readonly CopyInfo[];
  /** Status of every other agent that responded. */
  readonly witnesses: readonly AgentClusterStatus[];
  readonly unseen: readonly UnavailableCopy[];
  /** Set if the backup file comes from a backup store, which may also hold later incarnations. */
  readonly stored?: {
    readonly lastIncarnation: number;
    readonly hasLoginKeys: boolean;
    readonly warnings?: readonly string[];
  };
}

export interface CopyChoice {
  readonly chosen: CopyInfo;
  /** Registry copies eligible for the recovery, best first, including the chosen one. */
  readonly candidates: readonly CopyInfo[];
  /** Descriptions of registry copies and agents that were found but excluded from the recovery. */
  readonly leftOut: readonly string[];
  /** Doubts about a backup from a backup store. Absent if there are none. */
  readonly warnings?: readonly string[];
  /** Cluster incarnation after the recovery. */
  readonly incarnation: number;
}

const NO_LOGIN_KEYS =
  "the backup is not encrypted, so it lacks the login keys; unless you have a copy, databases get new passwords, and secrets must be entered again";

/** Orders registry copies newest first: by incarnation, then term, then index (Raft dissertation §3.6.1). */
export function byNewestCopy(a: CopyInfo, b: CopyInfo): number {
  return b.incarnation - a.incarnation || b.term - a.term || b.index - a.index;
}

/**
 * Chooses the registry copy to recover from: the backup file if given, otherwise the newest. By Raft's election rule,
 * the newest log has every committed entry found in any of the others.
 *
 * Throws `config_error` if the cluster still has a leader or was already recovered, if there is no copy, or if the
 * copies are from different clusters; `access_denied` if no agent accepted the credentials.
 */
export function chooseCopy(
  survey: Survey,
  request: { readonly clusterName?: string; readonly nodes: readonly string[] },
): CopyChoice {
  const { own, witnesses, stored } = survey;
  const copies = survey.copies.toSorted(byNewestCopy);
  const file = copies.find(({ source }) => source === "file");
  if (file !== undefined && own !== null && file.clusterId !== own.clusterId) {
    const rule = `${file.where} is a backup of the cluster ${file.clusterId}, but this host is a member of ${own.clusterId}`;
    throw new AppError("config_error", { field: "recovery_filename", rule });
  }
  const clusterId = file?.clusterId ?? own?.clusterId ?? onlyCluster(copies);
  const members = witnesses.filter((witness) => clusterId === null || witness.clusterId === clusterId);
  if (own?.leader === true) throw refused("this host's cluster has a leader and does not need recovery");
  refuseWhileAlive(members);
  const first = file ?? copies.find((copy) => copy.clusterId === clusterId);
  if (first === undefined) throw nothingFound(survey, request);
  const { chosen, others, leftOut } = filterByLineage(first, copies);
  refuseRecovered(chosen, members);
  refuseOtherName(chosen, request.clusterName);
  const foreign = witnesses.filter((witness) => !members.includes(witness));
  const named = foreign.map((one) => `${one.where} belongs to another cluster, ${one.clusterId}`);
  const newest = Math.max(chosen.incarnation, own?.incarnation ?? 0, stored?.lastIncarnation ?? 0);
  const lacksKeys = own === null && stored?.hasLoginKeys === false;
  return {
    chosen,
    candidates: [chosen, ...others].toSorted(byNewestCopy),
    leftOut: [...leftOut, ...named, ...(lacksKeys ? [NO_LOGIN_KEYS] : [])],
    incarnation: newest + 1,
    ...(stored?.warnings?.length && { warnings: stored.warnings }),
  };
}

/** Builds the recovery plan. `after` is the registry state that the recovery will produce. */
export function buildRecoveryPlan(
  { chosen, candidates, leftOut, incarnation, warnings }: CopyChoice,
  after: Readonly<RegistryState>,
  context: { readonly self: MemberId; readonly unseen: readonly UnavailableCopy[] },
): RecoveryPlan {
  const members = membersByUid(after);
  const own = after.members.get(context.self);
  assert(own !== undefined, "who recovers a cluster is a member of it");
  const rejoin = members.flatMap(({ peer, uid, name }) => (peer === context.self ? [] : [{ uid, name }]));
  const unreachable = context.unseen.map(({ address, cause }) => ({ address, cause }));
  const losses = [...backupLosses(chosen, candidates), ...unavailableLosses(context.unseen), ...leftOut];
  return {
    candidates,
    chosen,
    incarnation,
    uid: own.uid,
    rejoin,
    unreachable,
    losses,
    ...(warnings && { warnings }),
  };
}

/** Returns the cluster id shared by all registry copies, or null if there are none. Throws if they differ. */
function onlyCluster(copies: readonly CopyInfo[]): string | null {
  const [first] = copies;
  const other = copies.find(({ clusterId }) => clusterId !== first?.clusterId);
  if (first === undefined || other === undefined) return first?.clusterId ?? null;
  const rule = `lists hosts of different clusters: ${first.where} belongs to ${first.clusterName} and ${other.where} to ${other.clusterName}; list hosts of one cluster only`;
  throw new AppError("config_error", { field: "cluster.nodes", rule });
}

/** Selects copies of one lineage: terms and indexes of independent recoveries are not comparable. */
function filterByLineage(
  first: CopyInfo,
  copies: readonly CopyInfo[],
): { readonly chosen: CopyInfo; readonly others: readonly CopyInfo[]; readonly leftOut: readonly string[] } {
  const same = copies.filter(({ clusterId }) => clusterId === first.clusterId);
  // Prefer copies from the same recovery as this host's registry. Without one, the operator must choose.
  const own = same.find(({ source, incarnation }) => source === "store" && incarnation === first.incarnation);
  const anchor = own ?? first;
  const divergent = same.filter((copy) => hasOtherLineage(copy, anchor));
  if (divergent[0] !== undefined && anchor.source === "agent") {
    const rule = `${anchor.where} and ${divergent[0].where} have copies of the registry from two independent recoveries; list only one of these hosts`;
    throw new AppError("config_error", { field: "cluster.nodes", rule });
  }
  const compatible = same.filter((copy) => !hasOtherLineage(copy, anchor));
  const chosen = first.source === "file" ? first : (compatible[0] ?? first);
  const leftOut = divergent.map(
    ({ where }) =>
      `${where} has a copy of the registry from an independent recovery; changes that exist only there are lost`,
  );
  return { chosen, others: compatible.filter((copy) => copy !== chosen), leftOut };
}

function hasOtherLineage(a: CopyInfo, b: CopyInfo): boolean {
  const known = a.lineage !== undefined && b.lineage !== undefined;
  return known && a.incarnation === b.incarnation && a.lineage !== b.lineage;
}

/** Refuses recovery early if an agent has a leader or is recovering: its withheld copy would seem missing. */
function refuseWhileAlive(members: readonly AgentClusterStatus[]): void {
  for (const { where, leader, recovering } of members) {
    if (leader)
      throw refused(
        `${where} reports that the cluster has a leader; join the cluster instead of recovering it`,
      );
    if (recovering)
      throw refused(
        `${where} is already recovering the cluster; join the cluster when that recovery has finished`,
      );
  }
}

function refuseRecovered(chosen: CopyInfo, members: readonly AgentClusterStatus[]): void {
  const later = members.find(({ incarnation }) => incarnation > chosen.incarnation);
  if (later === undefined) return;
  const { where, incarnation } = later;
  throw refused(
    `the cluster was already recovered (${where} reports incarnation ${incarnation}, a number that each recovery increases); rejoin it with \`muster join HOST --uid UID\` (API field: node.identity.uid)`,
  );
}

/** A request may name the cluster, so that no other one is recovered by mistake. */
function refuseOtherName({ where, clusterName }: CopyInfo, expected: string | undefined): void {
  if (expected === undefined || isSameClusterName(expected, clusterName)) return;
  const rule = `the copy of the registry at ${where} belongs to the cluster ${clusterName}`;
  throw new AppError("config_error", { field: "cluster.name", rule });
}

function nothingFound(
  { unseen, own, witnesses }: Survey,
  { nodes }: { readonly nodes: readonly string[] },
): AppError<"config_error" | "access_denied"> {
  if (unseen.some(({ denied }) => denied)) {
    const text = `no host provided a copy of the registry: ${listed(unseen.map(({ address, cause }) => `${address}: ${cause}`))}`;
    return new AppError("access_denied", {}, text);
  }
  const foreign = witnesses.flatMap(({ where, clusterId }) =>
    own === null || clusterId === own.clusterId ? [] : [`${where}: belongs to another cluster, ${clusterId}`],
  );
  const seen = [...foreign, ...unseen.map(({ address, cause }) => `${address}: ${cause}`)];
  const found =
    seen.length === 0
      ? "this host has no copy of the registry"
      : `no copy of the registry was found (${listed(seen)})`;
  const rule = `${found}; run the recovery on a former member, specify a backup in recovery_filename, or list former members in cluster.nodes`;
  return new AppError("config_error", {
    field: nodes.length > 0 ? "cluster.nodes" : "recovery_filename",
    rule,
  });
}

/** Describes the data that a chosen backup file lacks. A copy from any other source is already the newest. */
function backupLosses(chosen: CopyInfo, candidates: readonly CopyInfo[]): string[] {
  if (chosen.source !== "file") return [];
  const newer = candidates.filter((copy) => byNewestCopy(copy, chosen) < 0);
  return [
    `the backup does not contain changes made after ${isoSeconds(chosen.at)}`,
    ...newer.map(
      ({ where, at }) =>
        `${where} has a newer copy of the registry (up to ${isoSeconds(at)}); changes that exist only there are lost`,
    ),
  ];
}

function unavailableLosses(unseen: readonly UnavailableCopy[]): string[] {
  if (unseen.length === 0) return [];
  const who = listed(unseen.map(({ address }) => address));
  return [
    `the registry could not be read from these hosts, so changes that exist only there are lost: ${who}`,
  ];
}

function listed(names: readonly string[]): string {
  const more = names.length - REFUSAL_NAMES_MAX;
  return [...names.slice(0, REFUSAL_NAMES_MAX), ...(more > 0 ? [`and ${more} more`] : [])].join(", ");
}

function refused(rule: string): AppError<"config_error"> {
  return new AppError("config_error", { field: "action", rule });
}
