import type { FastifyPluginAsync } from "fastify";

import { dashboardRoutes } from "#agent/api/dashboard/routes.ts";
import type { ApiDeps, Jobs } from "#agent/api/ports.ts";
import { registerErrorFormat } from "#agent/api/http/error-responses.ts";
import { trimBodies } from "#agent/api/http/trim-body-fields.ts";
import type { Authorities } from "#agent/ports/credentials.ts";
import type { Consoles, Usages } from "#agent/ports/instances.ts";
import type { AgentLogs, Diagnostics, Issues, RecentHistory } from "#agent/ports/issues-and-diagnostics.ts";
import type { Metrics } from "#agent/ports/metrics.ts";
import type { LocalServices } from "#agent/ports/services.ts";
import { NATIVE_PREFIX } from "#shared/contract/native-request.ts";
import type { BackupHeader } from "#shared/contract/registry-backup-format.ts";
import type { ClusterSettings } from "#agent/ports/settings.ts";

import { toNativeError } from "./errors.ts";
import { auditRoutes } from "./audit.ts";
import { authorityRoutes } from "./certificate-authority.ts";
import { backupRoutes } from "./registry-backup.ts";
import { clusterRoutes } from "./cluster.ts";
import { consoleRoutes } from "./consoles.ts";
import { databaseCreationRoutes } from "./database-creation.ts";
import { databaseLoginRoutes } from "./database-logins.ts";
import { databaseSetRoutes } from "./database-replica-sets.ts";
import { databaseRoutes } from "./database-list-and-backups.ts";
import { eventRoutes } from "./change-event-route.ts";
import { groupRoutes } from "./host-groups.ts";
import { healthRoutes } from "./liveness-and-readiness.ts";
import { hostRoutes } from "./hosts.ts";
import { hostOperationRoutes } from "./host-operations.ts";
import { networkRoutes } from "./networks.ts";
import { tagRoutes } from "./tags.ts";
import { issueRoutes } from "./issues.ts";
import { jobRoutes } from "./jobs.ts";
import { metricHistoryRoutes } from "./metric-history.ts";
import { leaderRoutes } from "./leader-transfer.ts";
import { leaveRoutes } from "./leave-cluster.ts";
import { loginTokenRoutes } from "./login-tokens.ts";
import { logRoutes } from "./logs.ts";
import { memberRoutes } from "./members.ts";
import { meshRoutes } from "./mesh-identity.ts";
import { metricsRoutes } from "./metrics.ts";
import { revocationRoutes } from "./user-revocation.ts";
import { serviceRoutes } from "./services.ts";
import { sessionRoutes } from "./browser-sessions.ts";
import { restartRoutes } from "./rolling-restart.ts";
import { settingsRoutes } from "./settings.ts";
import { statusRoutes } from "./agent-status.ts";
import { tokenRoutes } from "./join-tokens.ts";
import { usageRoutes } from "./instance-usage.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import { userRoutes } from "./users.ts";
import { secretRoutes } from "./secrets.ts";
import { imageRoutes } from "./images.ts";
import { manifestRoutes } from "./manifest.ts";
import { instanceRoutes } from "./instances.ts";
import { instanceOperationRoutes } from "./instance-operations.ts";
import { instanceImportRoutes } from "./instance-imports.ts";
import { scalingGroupRoutes } from "./scaling-groups.ts";
import { instanceBackupRoutes } from "./instance-backups.ts";
import type { BackupListing } from "#agent/ports/backup-store.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";

export interface NativeDeps extends ApiDeps {
  /** The cluster's incarnation as this agent has it on disk; null before it is in a cluster. */
  readonly incarnation: () => number | null;
  readonly metrics: Metrics;
  readonly services: LocalServices;
  readonly settings: ClusterSettings;
  readonly imageFiles: ImageFiles;
  readonly secrets: Pick<Secrets, "encrypt" | "open">;
  readonly issues: Issues;
  readonly diagnostics: Diagnostics;
  /** Access to instance consoles. If absent, the console routes are disabled. */
  readonly consoles?: Consoles;
  /** Manages the cluster's certificate authority. If absent, no CA can be created. */
  readonly authorities?: Authorities;
  /** Source of instance resource usage. If absent, the usage routes are disabled. */
  readonly usages?: Usages;
  /** Lists the hosts' backups of VMs. If absent, none are listed. */
  readonly instanceBackups?: BackupListing<InstanceBackup>;
  /** Source of recent metrics. If absent, the metric history routes are disabled. */
  readonly metricHistory?: RecentHistory;
  /** Reads the agents' logs. If absent, the API returns them empty. */
  readonly agentLogs?: AgentLogs;
  /** Packs the local registry replica as a backup. Throws `not_in_cluster`. */
  readonly packBackup: () => Promise<{ readonly head: BackupHeader; readonly bytes: Buffer }>;
}

/** muster's own API, for the CLI, probes and other agents: docs/reference/api/native.md. */
export const nativeApi: FastifyPluginAsync<NativeDeps & { readonly jobs: Jobs }> = async (app, deps) => {
  trimBodies(app, { fields: ["group", "name", "to"], whole: ["manifest", "env", "files", "params"] });
  registerErrorFormat(app, toNativeError, { paths: [NATIVE_PREFIX] });
  const options = { ...deps, prefix: NATIVE_PREFIX };
  await app.register(healthRoutes, options);
  await app.register(meshRoutes, options);
  await app.register(memberRoutes, options);
  await app.register(clusterRoutes, options);
  await app.register(leaderRoutes, options);
  await app.register(leaveRoutes, options);
  await app.register(statusRoutes, options);
  await app.register(hostRoutes, options);
  await app.register(hostOperationRoutes, options);
  await app.register(groupRoutes, options);
  await app.register(networkRoutes, options);
  await app.register(tagRoutes, options);
  await app.register(settingsRoutes, options);
  await app.register(restartRoutes, options);
  await app.register(issueRoutes, options);
  await app.register(logRoutes, options);
  await app.register(eventRoutes, options);
  await app.register(backupRoutes, options);
  await app.register(tokenRoutes, options);
  await app.register(loginTokenRoutes, options);
  await app.register(auditRoutes, options);
  await app.register(authorityRoutes, options);
  await app.register(jobRoutes, options);
  await app.register(revocationRoutes, options);
  await app.register(databaseCreationRoutes, options);
  await app.register(databaseSetRoutes, options);
  await app.register(databaseLoginRoutes, options);
  await app.register(databaseRoutes, options);
  await app.register(metricsRoutes, options);
  await app.register(serviceRoutes, options);
  await app.register(userRoutes, options);
  await app.register(secretRoutes, options);
  await app.register(imageRoutes, options);
  await app.register(manifestRoutes, options);
  await app.register(instanceRoutes, options);
  await app.register(instanceOperationRoutes, options);
  await app.register(instanceImportRoutes, options);
  await app.register(instanceBackupRoutes, options);
  await app.register(scalingGroupRoutes, options);
  await app.register(consoleRoutes, options);
  await app.register(usageRoutes, options);
  await app.register(metricHistoryRoutes, options);
  await app.register(sessionRoutes, options);
  await app.register(dashboardRoutes, options);
};
