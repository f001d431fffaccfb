import { HOST_ISSUE_CHARS_MAX, ISSUES_PER_HOST_MAX } from "#shared/lib/limits.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { CertificateOrigin } from "#shared/model/api-certificate.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import type { StoragePath } from "#shared/model/host-facts.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import type { HostIssue, HostIssueKind } from "#shared/model/host-issues.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// Detects a host's own issues. Messages contain no fluctuating numbers, since every change is gossiped.

const DAY_MS = 86_400_000;
export const CERTIFICATE_NOTICE_MS = 14 * DAY_MS;
/** Free space thresholds with hysteresis: the issue starts below `low` and ends at `enough`. */
const FREE_SHARE = { low: 0.1, enough: 0.12 };
const BEHIND_MS = 30_000;
/** How often a manual backup is expected when automatic backups are off. */
const MANUAL_BACKUP_INTERVAL_MS = 2 * DAY_MS;
/** A failing instance counts as recovered this long after its last exit: the maximum backoff plus a minute. */
const STEADY_MS = 120_000;

/** A host issue as found by one poll. `since` is set if its start time is known. */
export interface IssueObservation {
  readonly kind: HostIssueKind;
  readonly of: string;
  readonly why: string;
  readonly since?: number;
}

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
  readonly storage: readonly StoragePath[];
  /** Status of the agent's API certificate. Null if the API does not use TLS. */
  readonly certificate: CertificateStatus | null;
  readonly backupFailure: string | null;
  readonly logins: { readonly reason: string | null; readonly unreadable: readonly string[] };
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
  else if ((ageMs ?? 0) > BEHIND_MS)
    seen.push({ kind: "behind", of: "", why: "", since: now - (ageMs ?? 0) });

  const disks = new Map(storage.map((one) => [one.mount_point ?? one.path, one]));
  for (const [of, { size, free }] of disks) {
    const share = hasIssue(before, "disk_filling", of) ? FREE_SHARE.enough : FREE_SHARE.low;
    if (size !== null && free !== null && free < size * share)
      seen.push({ kind: "disk_filling", of, why: "" });
  }

  if (certificate !== null && now > certificate.notAfter - CERTIFICATE_NOTICE_MS) {
    const { path: of, notAfter } = certificate;
    const why = isoSeconds(epochMs(notAfter));
    seen.push(
      now > notAfter
        ? { kind: "certificate_expired", of, why, since: notAfter }
        : { kind: "certificate_expiring", of, why },
    );
  }
  if (certificate?.origin === "older") seen.push({ kind: "certificate_older", of: "", why: "" });
  if (certificate?.lacksKey === true && certificate.origin !== "operator")
    seen.push({ kind: "authority_unreadable", of: "", why: "" });
  const forbidden = certificate?.origin === "operator" ? [] : (certificate?.forbidden ?? []);
  if (forbidden.length > 0) seen.push({ kind: "authority_constrained", of: "", why: forbidden.join(", ") });
  if (backupFailure !== null) seen.push({ kind: "backup_failed", of: "", why: backupFailure });
  if (logins.reason !== null) {
    const nodes = logins.unreadable.length === 0 ? "" : ` (${logins.unreadable.join(" ")})`;
    seen.push({ kind: "logins_unreadable", of: "", why: logins.reason + nodes });
  }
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
    const fault = databaseIssueOf(status, registry.masters.get(set.uuid)?.node ?? null);
    const seen: IssueObservation[] = fault === null ? [] : [{ ...fault, of }];
    const newestMs = backup?.newestMs ?? manualBackups?.get(set.uuid) ?? null;
    const since = newestMs === null ? {} : { since: newestMs };
    if (typeof backup?.error === "string")
      seen.push({ kind: "database_backup_failed", of, why: backup.error });
    else if (backup?.isLate === true) seen.push({ kind: "database_backup_late", of, why: "", ...since });
    else if (manualBackups !== null && now - (newestMs ?? -Infinity) > MANUAL_BACKUP_INTERVAL_MS)
      seen.push({ kind: "database_backup_late", of, why: "database.backup_interval_h is 0", ...since });
    return seen;
  });
}

function databaseIssueOf(
  { uuid, report, error }: EngineStatus,
  primary: string | null,
): Omit<IssueObservation, "of"> | null {
  if (report === null) return { kind: "database_down", why: error ?? "" };
  if (report.takesWrites && report.refuses !== undefined)
    return { kind: "database_full", why: report.refuses };
  if (primary !== null && primary !== uuid) {
    const link = report.replication.find((one) => one.uuid === primary);
    if (report.diverged === true || link?.error !== null)
      return { kind: "database_adrift", why: error ?? link?.error ?? "" };
  }
  const why = error ?? report.warning;
  return why === undefined ? null : { kind: "database_faulty", why };
}

/** Returns an instance id that changes with each requested start or restart, which resets its issues. */
export function instanceRunId({ uuid, started, restarted }: Instance): string {
  return `${uuid}/${Math.max(started, restarted)}`;
}

/** Detects failing instances. A crash-looping instance keeps its issue during the moments that it runs. */
export function detectInstanceIssues(
  { instances }: Pick<RegistryState, "instances">,
  reports: readonly InstanceReport[],
  { before, now }: { readonly before: readonly HostIssue[]; readonly now: number },
): IssueObservation[] {
  return reports.flatMap(({ uuid, state, end }): IssueObservation[] => {
    const instance = instances.get(uuid);
    if (instance?.wanted !== "up" || state === "ended") return [];
    const of = instanceRunId(instance);
    const isStillFailing =
      end !== undefined && now - end.at < STEADY_MS && hasIssue(before, "instance_failing", of);
    return state === "failed" || isStillFailing ? [{ kind: "instance_failing", of, why: "" }] : [];
  });
}

/** Converts observations to host issues, keeping the time at which each was first seen. */
export function withStartTimes(
  seen: readonly IssueObservation[],
  before: readonly HostIssue[],
  now: number,
): HostIssue[] {
  return seen.slice(0, ISSUES_PER_HOST_MAX).map(({ kind, of, why, since = now }) => ({
    kind,
    of,
    why: why.slice(0, HOST_ISSUE_CHARS_MAX).toWellFormed(),
    since: before.find((one) => one.kind === kind && one.of === of)?.since ?? Math.round(since),
  }));
}

export function hasIssue(issues: readonly HostIssue[], kind: string, of: string): boolean {
  return issues.some((one) => one.kind === kind && one.of === of);
}
