import { warningLine } from "#shared/lib/log-warnings.ts";
import { isLikeChosenPort } from "#shared/model/former-chosen-ports.ts";
import { ROLE_CHANGES_MAX } from "#shared/registry/limits.ts";
import type { DesiredState } from "#shared/registry/records/desired-state.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ClusterAtLevel6, DesiredStateAtLevel6 } from "./markers.ts";

// What the markers mean in a cluster that has yet to reach level 7. At level 7, each function changes nothing.

type State = Pick<RegistryState, "level" | "cluster">;

const markersOf = ({ cluster }: State): Partial<ClusterAtLevel6> => cluster ?? {};

/** Whether a managed replica set is a shard without having that role. Below level 5, all were. */
export function isImplicitShard(state: State, uuid: string): boolean {
  return state.level < 5 || markersOf(state).implicitShards?.includes(uuid) === true;
}

/** Returns when a database was created, if its primary's history is complete. */
function creationTimeOf({ masters }: Pick<RegistryState, "masters">, uuid: string): number | undefined {
  const { history = [] } = masters.get(uuid) ?? {};
  return history[0]?.event === "elected" && history.length < ROLE_CHANGES_MAX ? history[0].at : undefined;
}

/**
 * Whether muster may have chosen a database's public port. A port is taken as named only if its number or the
 * database's age shows that it was.
 */
export function mayHaveChosenPort(state: State & Pick<RegistryState, "masters">, set: ReplicaSet): boolean {
  const { uuid, port = 0, copies, isPortPrivate } = set;
  const { predatesImageRetention: hadDataAtLevel5, openPortsUntil = Infinity } = markersOf(state);
  if (!hadDataAtLevel5 || isPortPrivate || copies === undefined) return false;
  return isLikeChosenPort(port) && (creationTimeOf(state, uuid) ?? 0) <= openPortsUntil;
}

/** Whether old image versions stay unless the setting says otherwise. */
export function keepsImageVersions(state: State): boolean {
  return state.level < 6 || markersOf(state).predatesImageRetention === true;
}

/** Whether a workload is served only over IPv4, because it is older than level 6. */
export function lacksIpv6(state: State, workload: ScalingGroup | Instance): boolean {
  const createdAt = "initAt" in workload ? workload.initAt : workload.createdAt;
  return createdAt <= (markersOf(state).openPortsUntil ?? -1);
}

/** Returns the field of `database.change` that makes the hosts with 0.6.0 refuse direct writes, as all others do. */
export function endingDirectWrites(state: State, change: { readonly direct_writes?: false }): object {
  return state.level > 6 || change.direct_writes === undefined ? {} : { direct_writes: false };
}

/** Whether the registry can store that `fast` is a choice, and that a database is to grow. The raise infers both. */
export function storesDatabaseChoices({ level }: Pick<RegistryState, "level">): boolean {
  return level > 6;
}

/** Whether a volume can have a name, can grow by itself, and starts with the files that its container has at its path. */
export function hasVolumeRecords({ level }: Pick<RegistryState, "level">): boolean {
  return level > 6;
}

/** Whether workloads' values are stored encrypted. Agents of 0.6.0 would pass a ciphertext on as it is. */
export function storesEncryptedValues({ level }: Pick<RegistryState, "level">): boolean {
  return level > 6;
}

/** Whether the registry can store when a CA wants a certificate renewed. */
export function storesRenewalWindows({ level }: Pick<RegistryState, "level">): boolean {
  return level > 6;
}

/** Returns the line for the log of a job that chooses `fast`, if the raise would take that for the former default. */
export function unstoredChoiceWarnings(state: State, name: string): string[] {
  const text = `the cluster stores fast as a choice only once all hosts are upgraded, and may make ${name} safe then; run \`muster databases change ${name} --durability fast\` after the upgrade`;
  return storesDatabaseChoices(state) ? [] : [warningLine(text)];
}

/** Spells out the behavior that a group from 0.4.0 has inherited. */
export function withInheritedBehavior(stored: DesiredStateAtLevel6): DesiredState {
  const { inherited } = stored;
  if (inherited === undefined) return stored;
  return {
    ...stored,
    ...(inherited.includes("exclusive") && { isExclusive: true }),
    ...(inherited.includes("restart") && { restart: "on-failure" }),
    ...(inherited.includes("auto_replace") && { autoReplace: false }),
  };
}

/** Whether a group stops an instance before it starts the successor, unless it has a load balancer or says otherwise. */
export function stopsFirst({ inherited }: DesiredStateAtLevel6): boolean {
  return inherited !== undefined;
}

/** Returns the field of `scalinggroup.define` that makes the frozen rules take a spec's behavior as it is. */
export function endingInheritance(stored: DesiredStateAtLevel6 | undefined): object {
  return stored?.inherited === undefined ? {} : { named: stored.inherited };
}
