import { join } from "node:path";

import type { ClusterAuthority } from "#agent/api/authority.ts";
import type { CertificateKeeper } from "#agent/api/certificate-keeper.ts";
import { CERTIFICATE_FILE } from "#agent/api/certificate.ts";
import type { Databases } from "#agent/databases/databases.ts";
import type { Group } from "#agent/group.ts";
import type { Base, Host } from "#agent/host.ts";
import { MeshAgentLogs } from "#agent/issues/agent-logs.ts";
import { MeshInquiries } from "#agent/issues/inquiries.ts";
import { IssueList } from "#agent/issues/issue-list.ts";
import { DayRecord } from "#agent/issues/last-day.ts";
import { TroubleWatch } from "#agent/issues/trouble-watch.ts";
import { issueMetrics } from "#agent/metrics/issue-metrics.ts";
import type { BackupHealth } from "#agent/ports/backup.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { LogWish } from "#agent/ports/issues.ts";

export interface Running {
  readonly databases: Pick<Databases, "settingOf">;
  readonly instances: LocalInstances;
}

/** Builds issue detection and diagnostics for operators. Nothing is checked until this host is running. */
export function openIssues(
  { config, clock, stack, part, keptLog, work }: Base,
  { inventory }: Host,
  { mesh, replica: registry, membership, split, engines, databaseBackups, logins }: Group,
  parts: Running & {
    readonly backups: BackupHealth;
    readonly certificate: Pick<CertificateKeeper, "notAfter" | "maker" | "forbidden">;
    readonly authority: Pick<ClusterAuthority, "isUnreadable">;
  },
) {
  const { databases, instances, backups } = parts;
  const path = join(config.dataDir, CERTIFICATE_FILE);
  const certificate = () => {
    const { notAfter, maker, forbidden } = parts.certificate;
    if (notAfter === null || maker === null) return null;
    return { path, notAfter, maker, forbidden, lacksKey: parts.authority.isUnreadable };
  };
  const known = { self: mesh.self, registry, membership, inventory, clock, certificate };
  const own = { engines, databaseBackups, instances, logins, backups, log: part("issues") };
  const backsUp = config.database.backups.intervalMs > 0;
  const troubles = stack.use(new TroubleWatch({ ...known, ...own }, { backsUp }));
  troubles.start();
  const issues = new IssueList({ ...known, split: () => split.current, refresh: () => troubles.refresh() });
  work.add(issueMetrics(issues));

  const programOf = ({ kind, uuid }: LogWish) => {
    if (kind === "database") {
      const setting = databases.settingOf(uuid);
      return setting?.managed === true ? { folder: setting.workDir, unit: `database-${setting.name}` } : null;
    }
    const { output, instances: here } = instances.reports();
    const isHere = output !== undefined && here.some((one) => one.uuid === uuid);
    return isHere ? { folder: join(output, uuid), unit: `instance-${uuid}` } : null;
  };
  const inquiries = new MeshInquiries({ ...known, transport: mesh, programOf }, config);
  inquiries.start();
  const agentLogs = new MeshAgentLogs({ ...known, transport: mesh, keptLog });
  agentLogs.start();
  const lastDay = stack.use(new DayRecord({ ...known, transport: mesh }));
  lastDay.start();
  return { troubles, issues, inquiries, agentLogs, lastDay };
}
