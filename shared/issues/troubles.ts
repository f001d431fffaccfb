import { TROUBLE_CHARS_MAX, TROUBLES_PER_HOST_MAX } from "#shared/lib/limits.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { Maker } from "#shared/model/api-certificate.ts";
import type { EngineStatus } from "#shared/model/engines.ts";
import type { StoragePath } from "#shared/model/hardware.ts";
import type { InstanceReport } from "#shared/model/instances.ts";
import type { Trouble, TroubleKind } from "#shared/model/troubles.ts";
import { appliedSetOf } from "#shared/registry/queries/configuration.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// Detects a host's own issues. Messages contain no fluctuating numbers, since every change is gossiped.

const DAY_MS = 86_400_000;
export const CERTIFICATE_NOTICE_MS = 14 * DAY_MS;
/** Free space thresholds with hysteresis: the issue starts below `low` and ends at `enough`. */
const FREE_SHARE = { low: 0.1, enough: 0.12 };
const BEHIND_MS = 30_000;
/** How often a manual backup is expected when automatic backups are off. */
const ASKED_BACKUP_MS = 2 * DAY_MS;
/** A failing instance counts as recovered this long after its last exit: the maximum backoff plus a minute. */
const STEADY_MS = 120_000;

/** A host issue as found by one poll. `since` is set if its start time is known. */
export interface Seen {
  readonly kind: TroubleKind;
  readonly of: string;
  readonly why: string;
  readonly since?: number;
}

/** The certificate that a host's API serves. */
export interface Served {
  readonly path: string;
  readonly notAfter: number;
  readonly maker: Maker;
  /** Whether the cluster has a CA whose key this host cannot decrypt. */
  readonly lacksKey: boolean;
  /** Names of this host that clients need, and that the cluster's CA may not sign. */
  readonly forbidden?: readonly string[];
}

export interface OwnAgent {
  readonly halted: string | null;
  readonly diskFull: { readonly path: string } | null;
  readonly ageMs: number | null;
  readonly storage: readonly StoragePath[];
  /** Null if the API does not use TLS. */
  readonly certificate: Served | null;
  readonly backupFailure: string | null;
  readonly logins: { readonly reason: string | null; readonly unreadable: readonly string[] };
}

export function agentTroubles(own: OwnAgent, before: readonly Trouble[], now: number): Seen[] {
  const { halted, diskFull, ageMs, storage, certificate, backupFailure, logins } = own;
  const seen: Seen[] = [];
  if (diskFull !== null) seen.push({ kind: "disk_full", of: diskFull.path, why: "" });
  else if (halted !== null) seen.push({ kind: "halted", of: "", why: halted });
  else if ((ageMs ?? 0) > BEHIND_MS)
    seen.push({ kind: "behind", of: "", why: "", since: now - (ageMs ?? 0) });

  const disks = new Map(storage.map((one) => [one.mount_point ?? one.path, one]));
  for (const [of, { size, free }] of disks) {
    const share = has(before, "disk_filling", of) ? FREE_SHARE.enough : FREE_SHARE.low;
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
  if (certificate?.maker === "older") seen.push({ kind: "certificate_older", of: "", why: "" });
  if (certificate?.lacksKey === true && certificate.maker !== "operator")
    seen.push({ kind: "authority_unreadable", of: "", why: "" });
  const forbidden = certificate?.maker === "operator" ? [] : (certificate?.forbidden ?? []);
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
export function databaseTroubles(
  registry: Readonly<RegistryState>,
  statuses: readonly EngineStatus[],
  { askedBackups, now }: { readonly askedBackups: ReadonlyMap<string, number> | null; readonly now: number },
): Seen[] {
  return statuses.flatMap((status) => {
    const { uuid: of, backup } = status;
    const set = appliedSetOf(registry, of);
    if (set === undefined) return [];
    const fault = faultOf(status, registry.masters.get(set.uuid)?.node ?? null);
    const seen: Seen[] = fault === null ? [] : [{ ...fault, of }];
    const newestMs = backup?.newestMs ?? askedBackups?.get(set.uuid) ?? null;
    const since = newestMs === null ? {} : { since: newestMs };
    if (typeof backup?.error === "string")
      seen.push({ kind: "database_backup_failed", of, why: backup.error });
    else if (backup?.isLate === true) seen.push({ kind: "database_backup_late", of, why: "", ...since });
    else if (askedBackups !== null && now - (newestMs ?? -Infinity) > ASKED_BACKUP_MS)
      seen.push({ kind: "database_backup_late", of, why: "database.backup_interval_h is 0", ...since });
    return seen;
  });
}

function faultOf({ uuid, report, error }: EngineStatus, writer: string | null): Omit<Seen, "of"> | null {
  if (report === null) return { kind: "database_down", why: error ?? "" };
  if (report.takesWrites && report.refuses !== undefined)
    return { kind: "database_full", why: report.refuses };
  if (writer !== null && writer !== uuid) {
    const link = report.replication.find((one) => one.uuid === writer);
    if (report.diverged === true || link?.error !== null)
      return { kind: "database_adrift", why: error ?? link?.error ?? "" };
  }
  const why = error ?? report.warning;
  return why === undefined ? null : { kind: "database_faulty", why };
}

/** Returns an instance id that changes with each requested start or restart, which resets its issues. */
export function runOf({ uuid, started, restarted }: Instance): string {
  return `${uuid}/${Math.max(started, restarted)}`;
}

/** Detects failing instances. A crash-looping instance keeps its issue during the moments that it runs. */
export function instanceTroubles(
  { instances }: Pick<RegistryState, "instances">,
  reports: readonly InstanceReport[],
  { before, now }: { readonly before: readonly Trouble[]; readonly now: number },
): Seen[] {
  return reports.flatMap(({ uuid, state, end }): Seen[] => {
    const instance = instances.get(uuid);
    if (instance?.wanted !== "up" || state === "ended") return [];
    const of = runOf(instance);
    const goesOn = end !== undefined && now - end.at < STEADY_MS && has(before, "instance_failing", of);
    return state === "failed" || goesOn ? [{ kind: "instance_failing", of, why: "" }] : [];
  });
}

/** Converts observations to host issues, keeping the time at which each was first seen. */
export function dated(seen: readonly Seen[], before: readonly Trouble[], now: number): Trouble[] {
  return seen.slice(0, TROUBLES_PER_HOST_MAX).map(({ kind, of, why, since = now }) => ({
    kind,
    of,
    why: why.slice(0, TROUBLE_CHARS_MAX).toWellFormed(),
    since: before.find((one) => one.kind === kind && one.of === of)?.since ?? Math.round(since),
  }));
}

export function has(troubles: readonly Trouble[], kind: string, of: string): boolean {
  return troubles.some((one) => one.kind === kind && one.of === of);
}
