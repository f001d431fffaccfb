import type { ApiDeps } from "#agent/api/ports.ts";
import type { BackupListing, IncarnationListing } from "#agent/ports/backup-store.ts";
import type { Authorities } from "#agent/ports/credentials.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import type { Consoles, RetainedFileListing, Usages } from "#agent/ports/instances.ts";
import type {
  AgentLogs,
  Diagnostics,
  Issues,
  OutdatedProcesses,
  RecentHistory,
} from "#agent/ports/issues-and-diagnostics.ts";
import type { Metrics } from "#agent/ports/metrics.ts";
import type { Notifications } from "#agent/ports/notifications.ts";
import type { LocalServices } from "#agent/ports/services.ts";
import type { ClusterSettings } from "#agent/ports/settings.ts";
import type { BackupHeader } from "#shared/contract/registry-backup-format.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import type { LeftoverListing } from "#agent/ports/leftovers.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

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
  /** Lists this host's backup store by incarnation. If absent, it counts as empty. */
  readonly storeIncarnations?: IncarnationListing;
  /** Lists the hosts' retained files. If absent, none are listed. */
  readonly retainedFiles?: RetainedFileListing;
  /** Lists the hosts' leftover directories. If absent, none are listed. */
  readonly leftovers?: LeftoverListing;
  /** Asks the hosts what runs replaced files. If absent, nothing does. */
  readonly outdated?: OutdatedProcesses;
  /** Source of recent metrics. If absent, the metric history routes are disabled. */
  readonly metricHistory?: RecentHistory;
  /** Tests the webhook and the heartbeat. If absent, neither counts as configured. */
  readonly notifications?: Notifications;
  /** Reads the agents' logs. If absent, the API returns them empty. */
  readonly agentLogs?: AgentLogs;
  /** Masks the secrets and values of any host's instance in its output. */
  readonly redact?: (instance: Partial<Instance>, output: string) => string;
  /** Packs the local registry replica as a backup. Throws `not_in_cluster`. */
  readonly packBackup: () => Promise<{ readonly head: BackupHeader; readonly bytes: Buffer }>;
}
