import type { EngineStatus } from "#shared/model/engine-status.ts";

import type { SetInfo } from "./database-observations.ts";
import type { IssueObservation } from "./issue-tracking.ts";
import type { DetectedIssue } from "./rule-types.ts";

/** A repair can be over before status has shown the damage, whose cause is still there. */
const REPAIR_SHOWN_MS = 86_400_000;

export function detectDamage(
  { uuid: of, report, repairedMs }: EngineStatus,
  now: number,
): IssueObservation[] {
  if (report?.damage !== undefined) return [{ kind: "database_damaged", of, why: report.damage }];
  const isRecent = repairedMs !== undefined && now - repairedMs < REPAIR_SHOWN_MS;
  return isRecent ? [{ kind: "database_repaired", of, why: "", since: repairedMs }] : [];
}

export function damageIssues({ name, cliName, replicas }: SetInfo): DetectedIssue[] {
  const isDamaged = ({ kind }: { readonly kind: string }): boolean => kind === "database_damaged";
  const hasSound = replicas.some(({ hostIssues }) => !hostIssues.some(isDamaged));
  return replicas.flatMap(({ host, hostIssues }) =>
    hostIssues.flatMap(({ kind, why, since }): DetectedIssue[] => {
      const about = { subject: `${name} on ${host}`, hosts: [host], since };
      const checkHost = { command: "journalctl --dmesg --priority=err", on: host };
      if (kind === "database_repaired")
        return [
          {
            ...about,
            kind,
            summary: `Replica of ${name} on ${host} had damaged data, which was replaced from the primary`,
            meaning: "The host's disk or memory may be failing. This notice ends after a day.",
            remedy: "Check the host for hardware errors:",
            ...checkHost,
          },
        ];
      if (kind !== "database_damaged") return [];
      const issue = {
        ...about,
        kind,
        summary: `Replica of ${name} on ${host} has damaged data: ${why}`,
      } as const;
      return [
        hasSound
          ? {
              ...issue,
              meaning:
                "Queries of that data fail there. The replica is resynced once a sound one is the primary.",
              remedy: "If that does not happen, check what each replica waits for:",
              command: `muster databases show ${cliName}`,
            }
          : {
              ...issue,
              meaning:
                "Queries of that data fail, and so do backups. There is no sound replica to copy from.",
              remedy:
                "Drop or reindex what is damaged and take a backup, which verifies all data. Or restore a backup:",
              command: `muster databases restore ${cliName}`,
            },
      ];
    }),
  );
}
