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

// What a host finds wrong with itself. Texts have no numbers that move: each change is told to all hosts.

const DAY_MS = 86_400_000;
export const CERTIFICATE_NOTICE_MS = 14 * DAY_MS;
/** A disk fills from this part on that is free, and until the second one is again: one that wavers is told of once. */
const FREE_SHARE = { low: 0.1, enough: 0.12 };
const BEHIND_MS = 30_000;
/** Where backups are made only when somebody asks, one is expected this often. */
const ASKED_BACKUP_MS = 2 * DAY_MS;
/** An instance runs well again this long after its last end: the longest wait before a start, and a minute. */
const STEADY_MS = 120_000;

/** A trouble as one look finds it. `since`: where its beginning is known. */
export interface Seen {
  readonly kind: TroubleKind;
  readonly of: string;
  readonly why: string;
  readonly since?: number;
}

/** The certificate that a host's API shows. */
export interface Served {
  readonly path: string;
  readonly notAfter: number;
  readonly maker: Maker;
  /** The cluster has an authority, whose key this host cannot decrypt. */
  readonly lacksKey: boolean;
  /** Names of this host that clients need, and that the cluster's CA may not sign. */
  readonly forbidden?: readonly string[];
}

export interface OwnAgent {
  readonly halted: string | null;
  readonly diskFull: { readonly path: string } | null;
  readonly ageMs: number | null;
  readonly storage: readonly StoragePath[];
  /** Null: the API does without TLS. */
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
 * Of the databases that replicate in a set.
 *
 * @param askedBackups where this host makes no backups by itself: when the newest one of each set was made; else null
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

/** An instance since it was last ordered to start: whoever restarts it begins anew. */
export function runOf({ uuid, started, restarted }: Instance): string {
  return `${uuid}/${Math.max(started, restarted)}`;
}

/** One that fails stays in trouble for the moments in which it runs. */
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

/** What a look has found, each since the look that found it first. */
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
