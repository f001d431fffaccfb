import { join } from "node:path";

import type { ClusterCa } from "#agent/api/tls/cluster-ca.ts";
import type { CertificateRenewer } from "#agent/api/tls/certificate-renewer.ts";
import { CERTIFICATE_FILE } from "#agent/api/tls/load-or-create-certificate.ts";
import type { Databases } from "#agent/databases/host-databases.ts";
import type { NetworkHealth } from "#agent/ports/network.ts";
import type { RegistryImages } from "#agent/instances/images/registry-images.ts";
import type { Balancers } from "#agent/instances/balancers/host-balancers.ts";
import type { InstanceManager } from "#agent/instances/instance-manager.ts";
import type { ClusterComponents } from "./cluster.ts";
import type { WiringContext, Host } from "./host.ts";
import { MeshAgentLogs } from "#agent/telemetry/issues/agent-logs-rpc.ts";
import { MeshDiagnostics } from "#agent/telemetry/issues/diagnostics-rpc.ts";
import { GroupLoadSampler } from "#agent/telemetry/issues/group-load-sampler.ts";
import { MeshGroupMetrics } from "#agent/telemetry/issues/group-metrics-rpc.ts";
import { IssueList } from "#agent/telemetry/issues/issue-list.ts";
import { instanceOutputIn, type KeptOutputs } from "#agent/telemetry/issues/kept-outputs.ts";
import { LeasedPrimaries } from "#agent/telemetry/issues/leased-primaries.ts";
import { HistoryRecorder } from "#agent/telemetry/issues/metric-history-recorder.ts";
import { HostIssueMonitor } from "#agent/telemetry/issues/host-issue-monitor.ts";
import { issueMetrics } from "#agent/telemetry/metrics/issue-metrics.ts";
import { siteCertificateMetrics } from "#agent/telemetry/metrics/site-certificate-metrics.ts";
import { Notifier } from "#agent/telemetry/notifications/notifier.ts";
import { receiversOf } from "#agent/telemetry/notifications/receivers.ts";
import { secretExpiryReader } from "#agent/lib/secret-expiry.ts";
import { certificateStatusesOf } from "#shared/acme/certificate-status.ts";
import type { BackupHealth, StoreBackupHealth } from "#agent/ports/registry-backup.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { WorkloadLogQuery } from "#agent/ports/issues-and-diagnostics.ts";
import type { ReplacedFileMonitor } from "#agent/telemetry/issues/replaced-file-monitor.ts";
import type { LeftoverMonitor } from "#agent/telemetry/issues/leftover-monitor.ts";

export interface LocalWorkloads {
  readonly databases: Pick<Databases, "settingOf">;
  readonly reports: LocalInstances;
  readonly instances: Pick<InstanceManager, "usage">;
  readonly balancers: Pick<Balancers, "traffic">;
  readonly keptOutputs: Pick<KeptOutputs, "list" | "locationOf">;
  readonly images: Pick<RegistryImages, "lostFiles">;
  readonly storeBackups: StoreBackupHealth;
  readonly network: NetworkHealth;
  readonly outdated: Pick<ReplacedFileMonitor, "issues" | "on">;
  readonly leftoverMonitor: Pick<LeftoverMonitor, "issues">;
}

/** Builds issue detection and diagnostics for operators. Nothing is checked until this host is running. */
export function openIssues(
  { config, settings, clock, stack, part, logBuffer, timings }: WiringContext,
  { inventory }: Host,
  {
    mesh,
    replica: registry,
    membership,
    split,
    engines,
    databaseBackups,
    logins,
    portProbes,
  }: ClusterComponents,
  parts: LocalWorkloads & {
    readonly backups: BackupHealth;
    readonly certificate: Pick<CertificateRenewer, "notAfter" | "maker" | "forbidden">;
    readonly authority: Pick<ClusterCa, "isUnreadable">;
  },
) {
  const { databases, reports: instances, images, backups, storeBackups, network, keptOutputs } = parts;
  const path = join(config.dataDir, CERTIFICATE_FILE);
  const certificate = () => {
    const { notAfter, maker, forbidden } = parts.certificate;
    if (notAfter === null || maker === null) return null;
    return { path, notAfter, origin: maker, forbidden, lacksKey: parts.authority.isUnreadable };
  };
  const known = { self: mesh.self, registry, membership, inventory, clock, certificate, network };
  const own = {
    engines,
    databaseBackups,
    instances,
    images,
    logins,
    backups,
    storeBackups,
    outdated: parts.outdated,
    leftoverMonitor: parts.leftoverMonitor,
    log: part("issues"),
  };
  const options = settings.options(({ database }) => ({
    backsUp: database.backups.intervalMs > 0,
    isTrial: config.instances.isTrial,
  }));
  const receivers = receiversOf(
    { registry, clock, secrets: logins.secrets },
    settings.options(({ senlin }) => ({ allowed: senlin.webhooksTo })),
  );
  const notifier: Notifier = new Notifier(
    { ...known, transport: mesh, log: part("notify"), receivers, issues: { list: () => issues.list() } },
    config,
  );
  const hostIssues = stack.use(new HostIssueMonitor({ ...known, ...own, notifier }, options));
  hostIssues.start();
  const probePorts = (replicaset: string) => portProbes.reachedFrom(mesh.self, replicaset);
  const leased = stack.use(
    new LeasedPrimaries({ ...known, log: own.log, datagramKey: logins.datagramKey, probePorts }),
  );
  leased.start();
  const secretExpiry = secretExpiryReader(logins.secrets);
  const issues = new IssueList({
    ...known,
    secretExpiry,
    openLogins: logins.open,
    split: () => split.current,
    tooOld: () => mesh.tooOld(),
    leased: () => leased.current,
    refresh: () => hostIssues.refresh(),
  });
  stack.use(notifier).start();
  timings.add(issueMetrics(issues));
  timings.add(
    siteCertificateMetrics(() =>
      certificateStatusesOf({ registry: registry.state, membership }, clock.now(), secretExpiry),
    ),
  );

  const programOf = ({ kind, uuid, prefersKept }: WorkloadLogQuery) => {
    if (kind === "database") {
      const setting = databases.settingOf(uuid);
      return setting?.managed === true
        ? { directory: setting.workDir, unit: `database-${setting.name}` }
        : null;
    }
    const { output, instances: here } = instances.reports();
    const isHere = output !== undefined && here.some((one) => one.uuid === uuid);
    const own = isHere ? instanceOutputIn(output, uuid) : null;
    const { host, deleting } = registry.state.instances.get(uuid) ?? {};
    // A copy is older than the output of an instance that this host still runs, or runs again.
    return host === mesh.self && !deleting && !prefersKept ? own : (keptOutputs.locationOf(uuid) ?? own);
  };
  const diagnostics = new MeshDiagnostics(
    { ...known, transport: mesh, programOf, keptOutputs, datagramKey: logins.datagramKey },
    settings.options((all) => all),
  );
  diagnostics.start();
  const agentLogs = new MeshAgentLogs({ ...known, transport: mesh, logBuffer });
  agentLogs.start();
  const measured = { traffic: () => parts.balancers.traffic(), usage: () => parts.instances.usage };
  const groupLoads = stack.use(new GroupLoadSampler({ ...known, ...measured, log: own.log }));
  groupLoads.start();
  const groups = new MeshGroupMetrics({ ...known, transport: mesh, own: groupLoads });
  groups.start();
  const metricHistory = stack.use(new HistoryRecorder({ ...known, transport: mesh, groups }));
  metricHistory.start();
  return { hostIssues, issues, diagnostics, agentLogs, metricHistory, notifications: notifier };
}
