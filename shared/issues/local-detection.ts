import { whyNotWritable } from "#shared/databases/availability.ts";
import { describeOverflow } from "#shared/databases/sync-status.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { CertificateOrigin } from "#shared/model/api-certificate.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import type { StoragePath } from "#shared/model/host-facts.ts";
import { HOST_RESTARTED, type InstanceReport } from "#shared/model/instance-reports.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import type { BackupGap } from "#shared/model/registry-backups.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { detectAccessIssues } from "./database-access.ts";
import { detectDamage } from "./database-damage.ts";
import { detectStorageIssues } from "./database-storage.ts";
import { expiryOf } from "./expiry.ts";
import { EXITED, hasIssue, type IssueObservation } from "./issue-tracking.ts";
import { REGISTRY_AGE_MS_MAX } from "./rule-types.ts";
import { isLoading, whyNotReady } from "#shared/databases/ha/readiness.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { holdsData } from "#shared/databases/ha/replica-set-view.ts";

// Detects a host's own issues.

const DAY_MS = 86_400_000;
/** Free space thresholds with hysteresis: the issue starts below `low` and ends at `enough`. */
const FREE_SHARE = { low: 0.1, enough: 0.12 };
/** A disk is full below both limits, since a file system may leave its last blocks unused. */
const FULL_BELOW = { share: 0.01, bytes: 16 * 2 ** 20 };
/** The `why` of a `disk_filling` issue whose disk is full. */
export const FULL = "full";
/** The `of` of a `backup_failed` issue that is about the backup store. */
export const IN_STORE = "store";
/** How often a manual backup is expected when automatic backups are off. */
const MANUAL_BACKUP_INTERVAL_MS = 2 * DAY_MS;
/** A single restart of a full sync is no issue: any lost connection causes one. */
const SYNC_RESTARTS_MAX = 1;
/** How many lost secrets, and lost image files, a host reports at a time, so that they displace no other issue. */
export const LOST_ISSUES_MAX = 8;

export interface CertificateStatus {
  readonly path: string;
  readonly notAfter: number;
  readonly origin: CertificateOrigin;
  /** Whether the cluster has a CA whose key this host cannot decrypt. */
  readonly lacksKey: boolean;
  /** Names of this host that clients need, and that the cluster's CA may not sign. */
  readonly forbidden?: readonly string[];
}

export interface LocalAgentStatus {
  readonly halted: string | null;
  readonly diskFull: { readonly path: string } | null;
  readonly ageMs: number | null;
  readonly isOverloadedLeader?: boolean;
  readonly storage: readonly StoragePath[];
  /** Status of the agent's API certificate. Null if the API does not use TLS. */
  readonly certificate: CertificateStatus | null;
  readonly backupFailure: string | null;
  /** Why the leader could not copy the registry or an image file to the backup store. */
  readonly storeFailure?: string | null | undefined;
  readonly backupGap?: BackupGap | null | undefined;
  readonly logins: {
    readonly reason: string | null;
    readonly unreadable: readonly string[];
    readonly lost?: {
      readonly nodes: readonly string[];
      readonly secrets: readonly { readonly name: string; readonly keyId: string }[];
    };
  };
}

export function detectAgentIssues(
  own: LocalAgentStatus,
  before: readonly HostIssue[],
  now: number,
): IssueObservation[] {
  const { halted, diskFull, ageMs, storage, certificate, backupFailure, logins } = own;
  const seen: IssueObservation[] = [];
  if (diskFull !== null) seen.push({ kind: "disk_full", of: diskFull.path, why: "" });
  else if (halted !== null) seen.push({ kind: "halted", of: "", why: halted });
  else if ((ageMs ?? 0) > REGISTRY_AGE_MS_MAX)
    seen.push({ kind: "behind", of: "", why: "", since: now - (ageMs ?? 0) });
  if (own.isOverloadedLeader === true) seen.push({ kind: "leader_overloaded", of: "", why: "" });

  const disks = new Map(storage.map((one) => [one.mount_point ?? one.path, one]));
  for (const [of, { size, free }] of disks) {
    const share = hasIssue(before, "disk_filling", of) ? FREE_SHARE.enough : FREE_SHARE.low;
    if (size === null || free === null || free >= size * share) continue;
    const isFull = free < Math.min(size * FULL_BELOW.share, FULL_BELOW.bytes);
    seen.push({ kind: "disk_filling", of, why: isFull ? FULL : "" });
  }

  const expiry = certificate && expiryOf("certificate", certificate, now);
  if (certificate !== null && expiry !== null) {
    const { path: of, notAfter } = certificate;
    const why = isoSeconds(epochMs(notAfter));
    seen.push({ kind: `certificate_${expiry}`, of, why, ...(expiry === "expired" && { since: notAfter }) });
  }
  if (certificate?.origin === "older") seen.push({ kind: "certificate_older", of: "", why: "" });
  if (certificate?.lacksKey === true && certificate.origin !== "operator")
    seen.push({ kind: "authority_unreadable", of: "", why: "" });
  const forbidden = certificate?.origin === "operator" ? [] : (certificate?.forbidden ?? []);
  if (forbidden.length > 0) seen.push({ kind: "authority_constrained", of: "", why: forbidden.join(", ") });
  if (backupFailure !== null) seen.push({ kind: "backup_failed", of: "", why: backupFailure });
  else if (own.storeFailure) seen.push({ kind: "backup_failed", of: IN_STORE, why: own.storeFailure });
  if (own.backupGap) seen.push({ kind: "backup_gap", of: own.backupGap, why: "" });
  if (logins.reason !== null) {
    const nodes = logins.unreadable.length === 0 ? "" : ` (${logins.unreadable.join(" ")})`;
    seen.push({ kind: "logins_unreadable", of: "", why: logins.reason + nodes });
  }
  const { nodes = [], secrets = [] } = logins.lost ?? {};
  if (nodes.length > 0) seen.push({ kind: "logins_lost", of: "", why: "" });
  for (const { name, keyId } of secrets.slice(0, LOST_ISSUES_MAX))
    seen.push({ kind: "secret_lost", of: name, why: keyId });
  return seen;
}

/**
 * Detects the issues of local databases that belong to a replica set.
 *
 * @param manualBackups Time of each set's newest backup if automatic backups are off, otherwise null.
 */
export function detectDatabaseIssues(
  registry: Readonly<RegistryState>,
  statuses: readonly EngineStatus[],
  {
    manualBackups,
    now,
  }: { readonly manualBackups: ReadonlyMap<string, number> | null; readonly now: number },
): IssueObservation[] {
  return statuses.flatMap((status) => {
    const { uuid: of, backup } = status;
    const set = appliedSetOf(registry, of);
    if (set === undefined) return [];
    const fault = databaseIssueOf(registry, set, status);
    const seen: IssueObservation[] = fault === null ? [] : [{ ...fault, of }];
    if (status.report !== null)
      seen.push(...detectStorageIssues(registry, status.report).map((one) => ({ ...one, of })));
    if (status.report !== null)
      seen.push(...detectAccessIssues(status.report).map((one) => ({ ...one, of })));
    seen.push(...detectDamage(status, now));
    const newestMs = backup?.newestMs ?? manualBackups?.get(set.uuid) ?? null;
    const since = newestMs === null ? {} : { since: newestMs };
    if (isEmptyAndVacant(registry, set, status)) seen.push({ kind: "database_empty", of, why: "" });
    if (set.backupIntervalH === 0) return seen;
    const isManual = manualBackups !== null && set.backupIntervalH === undefined;
    if (typeof backup?.error === "string")
      seen.push({ kind: "database_backup_failed", of, why: backup.error });
    else if (backup?.isLate === true) seen.push({ kind: "database_backup_late", of, why: "", ...since });
    else if (isManual && now - (newestMs ?? -Infinity) > MANUAL_BACKUP_INTERVAL_MS)
      seen.push({ kind: "database_backup_late", of, why: "database.backup_interval_h is 0", ...since });
    return seen;
  });
}

/** Whether a replica is without data while its set, which has had some, has no primary. */
function isEmptyAndVacant(
  registry: Readonly<RegistryState>,
  set: ReplicaSet,
  { uuid, report }: EngineStatus,
) {
  const { node, begun } = registry.masters.get(set.uuid) ?? {};
  if (node !== null || begun !== true || report === null || isLoading(report)) return false;
  const engine = nodeLocationsOf(registry).get(uuid)?.engine;
  return engine !== undefined && !holdsData(report, engine);
}

function databaseIssueOf(
  registry: Readonly<RegistryState>,
  set: ReplicaSet,
  { uuid, report, error: fullError, awaits }: EngineStatus,
): Omit<IssueObservation, "of"> | null {
  // An issue omits the advice to force a promotion, which may be stale by the time it is read.
  const error = awaits ?? fullError;
  const obstacle = { why: error ?? "", ...(awaits !== undefined && { cause: "election" as const }) };
  if (report === null) return { kind: "database_down", ...obstacle };
  if (report.takesWrites && report.refuses !== undefined) {
    const cause = report.isMemoryFull === true ? "memory" : report.onlyDeletes && "disk";
    return { kind: "database_full", why: report.refuses, ...(cause && { cause }) };
  }
  const { node: primary = null, begun = false } = registry.masters.get(set.uuid) ?? {};
  if (begun && set.source === undefined) {
    if (primary === null) return { kind: "database_unwritable", ...obstacle };
    const refusal = primary === uuid ? whyNotWritable(registry, set, report) : null;
    if (refusal !== null)
      return { kind: "database_unwritable", why: (report.takesWrites ? null : error) ?? refusal };
  }
  // Not `database_adrift`, whose remedy is yet another sync.
  if (error === null && (report.syncRestarts ?? 0) > SYNC_RESTARTS_MAX)
    return { kind: "database_faulty", why: "its full sync keeps restarting" };
  if (primary !== null && primary !== uuid) {
    const link = report.replication.find((one) => one.uuid === primary);
    const isSyncing = error === null && whyNotReady(report)?.state === "syncing";
    if (report.diverged === true || (link?.error !== null && !isSyncing))
      return { kind: "database_adrift", why: error ?? link?.error ?? "" };
  }
  const why = error ?? describeOverflow(report) ?? report.warning;
  return why === undefined ? null : { kind: "database_faulty", why };
}

/** Returns an instance id that changes with each requested start or restart, which resets its issues. */
export function instanceRunId({ uuid, started, restarted }: Instance): string {
  return `${uuid}/${Math.max(started, restarted)}`;
}

/** Returns what last stopped an instance: its own exit, its host's reboot, or a start that failed. */
export function failureCauseOf({ end, hasFailedToStart }: InstanceReport): "exit" | "reboot" | "start" {
  if (end === undefined || hasFailedToStart) return "start";
  return end.why === HOST_RESTARTED ? "reboot" : "exit";
}

export function detectInstanceIssues(
  { instances }: Pick<RegistryState, "instances">,
  reports: readonly InstanceReport[],
): IssueObservation[] {
  return reports.flatMap((report): IssueObservation[] => {
    const { uuid, state } = report;
    const instance = instances.get(uuid);
    const cause = failureCauseOf(report);
    return instance?.wanted === "up" && state === "failed" && cause !== "reboot"
      ? [{ kind: "instance_failing", of: instanceRunId(instance), why: cause === "exit" ? EXITED : "" }]
      : [];
  });
}
