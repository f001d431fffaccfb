import { isBackupLate } from "#shared/databases/backup-policy.ts";
import { cliNameOrId, formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { lostInstances, lostVolumes } from "./lost-data.ts";
import { isAliveOrSuspect, type DetectedIssue, type IssueContext } from "./rule-types.ts";
import { storedDatabases, storedDisks, storedVolumes, type StoredDisks } from "./stored-data.ts";

// Reports the volumes and disks that the loss of their host would destroy, with one issue for each cause.
// databases.ts reports a database without a recent backup.

const HOUR_MS = 3_600_000;

type Gap = "unscheduled" | "overdue" | "on_host";

const TEXTS: Readonly<Record<Gap, Pick<DetectedIssue, "kind" | "summary" | "meaning" | "remedy">>> = {
  unscheduled: {
    kind: "disks_not_backed_up",
    summary: "No backups are scheduled for",
    meaning: "Their data is gone if their host is lost, or if it is deleted by mistake.",
    remedy:
      "Set `backup_interval_h` in the manifest: 24 for daily backups, or 0 if the data needs none. To see all data and its backups:",
  },
  overdue: {
    kind: "disks_backup_overdue",
    summary: "There is no recent backup of",
    meaning: "A restore would lose more than two backup intervals of writes.",
    remedy: "Back up now with `SNAPSHOT`. To see all data and its backups:",
  },
  on_host: {
    kind: "disks_backed_up_on_host",
    summary: "No backup leaves the host for",
    meaning: "If a host is lost, so are its data and the backups of that data.",
    remedy:
      "Store backups in a bucket or on a network share; see docs/guides/BACKUPS.md. If the data needs none, set `backup_interval_h: 0`. To see all data and its backups:",
  },
};

export function uncoveredDataIssues(context: IssueContext): DetectedIssue[] {
  const { registry } = context;
  const lost = new Set([...lostInstances(context), ...lostVolumes(context)]);
  const gapOf = gapFinder(context);
  const ofDisks = Map.groupBy(storedDisks(registry), ({ instance, intervalH }) =>
    lost.has(instance) ? null : gapOf(instance, intervalH),
  );
  const ofVolumes = Map.groupBy(storedVolumes(registry), ({ volume, uuid, intervalH }) =>
    lost.has(volume) ? null : gapOf({ ...volume, uuid, changedAt: volume.createdAt }, intervalH),
  );
  return [
    ...[...ofDisks].flatMap(([gap, all]) => {
      const [only] = all.length === 1 ? all : [];
      const snapshot = `muster instances snapshot ${only ? cliNameOrId(only.name, only.uuid) : "NAME"}`;
      return describeGap(gap, "", `the volumes or disks of ${formatNameList(ownersOf(all))}`, snapshot);
    }),
    ...[...ofVolumes].flatMap(([gap, all]) => {
      const names = formatNameList(all.map(({ name }) => name));
      return all.length === 1
        ? describeGap(gap, "volumes", `the volume ${names}`, `muster volumes snapshot ${names}`)
        : describeGap(gap, "volumes", `the volumes ${names}`, "muster volumes snapshot NAME");
    }),
  ];
}

function describeGap(gap: Gap | null, subject: string, what: string, snapshot: string): DetectedIssue[] {
  if (gap === null) return [];
  const text = TEXTS[gap];
  const [summary, remedy] = [`${text.summary} ${what}`, text.remedy.replace("SNAPSHOT", snapshot)];
  return [{ ...text, subject, hosts: [], since: null, summary, remedy, command: "muster backup list" }];
}

/** Names the data that needs backups, and whose hosts all keep those to themselves. */
export function dataBackedUpOnHosts(context: IssueContext): string[] {
  const staysOnHosts = (hosts: readonly MemberId[]) =>
    hosts.length > 0 && hosts.every((peer) => keepsBackups(context, peer));
  const databases = storedDatabases(context.registry).filter(
    ({ set, hosts }) => set.backupIntervalH !== 0 && staysOnHosts(hosts),
  );
  const staysOnOwner = ({ intervalH = 0, hosts }: Pick<StoredDisks, "intervalH" | "hosts">) =>
    intervalH > 0 && staysOnHosts(hosts.slice(0, 1));
  return [
    ...databases.map(({ name }) => `database ${name}`),
    ...storedVolumes(context.registry).flatMap((one) => (staysOnOwner(one) ? `volume ${one.name}` : [])),
    ...ownersOf(storedDisks(context.registry).filter(staysOnOwner)),
  ];
}

type Subject = Pick<Instance, "uuid" | "host" | "made" | "createdAt" | "changedAt">;

function gapFinder(context: IssueContext): (subject: Subject, intervalH: number | undefined) => Gap | null {
  const { registry, membership, now } = context;
  const reports = new Map(
    registry.members.keys().flatMap((peer) => {
      const view = membership.view(peer);
      const { instances = [], containerVolumes } = (isAliveOrSuspect(view) && view.report?.instances) || {};
      return [...instances, ...(containerVolumes?.reports ?? [])].map(
        (report) => [`${peer}/${"uuid" in report ? report.uuid : report.id}`, report] as const,
      );
    }),
  );
  return ({ uuid, host, made, createdAt, changedAt }, intervalH) => {
    if (!made || intervalH === 0) return null;
    if (intervalH === undefined) return "unscheduled";
    if (host === null) return null;
    const intervalMs = intervalH * HOUR_MS;
    const { newestBackupAt: newestMs, backupError } = reports.get(`${host}/${uuid}`) ?? {};
    // A failed backup has an issue of its own. The schedule may be as new as the instance's last change.
    const isKnown = newestMs !== undefined && backupError === undefined;
    if (isKnown && isBackupLate(now, { newestMs, sinceMs: changedAt, intervalMs })) return "overdue";
    const isFirstLate = isBackupLate(now, { newestMs: null, sinceMs: createdAt, intervalMs });
    return isFirstLate && keepsBackups(context, host) ? "on_host" : null;
  };
}

function keepsBackups({ membership }: IssueContext, peer: MemberId): boolean {
  const { place, isTrial } = membership.view(peer).report?.backupStore ?? {};
  return place === "host" && isTrial !== true;
}

/** Names a scaling group once for all its instances. */
function ownersOf(all: readonly StoredDisks[]): string[] {
  return [...new Set(all.map(({ name, group }) => (group ? `scaling group ${group.name}` : name)))];
}
