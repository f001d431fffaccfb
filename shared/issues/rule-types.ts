import type { SecretExpiry } from "#shared/acme/certificate-status.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { ClosedPort } from "#shared/model/unavailable-database-port.ts";
import type { HostFacts } from "#shared/model/host-facts.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import type { RemedyAction } from "#shared/model/issues.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { SettingsReport } from "#shared/model/settings.ts";
import type { BackupStoreReport } from "#shared/model/backup-places.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";

/** All issue kinds and their severities, in display order: causes come before their effects. */
export const ISSUE_KINDS = {
  rehearsal: "warning",
  split: "critical",
  agent_too_old: "critical",
  majority_lost: "critical",
  halted: "critical",
  disk_full: "critical",
  mass_failure: "critical",
  host_down: "critical",
  image_file_lost: "critical",
  secret_lost: "critical",
  database_lost: "critical",
  database_no_writer: "critical",
  database_unreachable: "critical",
  database_dropped: "critical",
  database_connections_full: "critical",
  database_full: "critical",
  database_damaged: "critical",
  sharding_not_bootstrapped: "critical",
  sharding_unreachable: "critical",
  sharding_buckets_missing: "critical",
  sharding_buckets_doubled: "critical",
  volume_unavailable: "critical",
  volume_lost: "critical",
  elastic_down: "critical",
  balancer_no_backend: "critical",
  instance_unreachable: "critical",
  instance_disks_lost: "critical",
  workload_awaits_data: "critical",
  instance_failing: "critical",
  instance_unhealthy: "critical",
  authority_expired: "critical",
  certificate_expired: "critical",
  site_certificate_missing: "critical",
  site_certificate_expired: "critical",
  logins_unreadable: "critical",
  address_wrong: "warning",
  firewall_failed: "warning",
  tunnel_blocked: "warning",
  tunnel_missing: "warning",
  balancer_failed: "warning",
  balancer_port_blocked: "warning",
  disk_filling: "warning",
  database_down: "warning",
  database_adrift: "warning",
  database_faulty: "warning",
  database_repaired: "warning",
  database_lagging: "warning",
  database_outgrown: "warning",
  database_wraparound: "warning",
  database_lacks_package: "warning",
  database_collation_changed: "warning",
  database_not_replaced: "warning",
  database_port_closed: "warning",
  database_name_shared: "warning",
  database_no_failover: "warning",
  database_not_grown: "warning",
  database_not_safe: "warning",
  database_not_backed_up: "warning",
  sharding_not_configured: "warning",
  sharding_shard_waiting: "warning",
  sharding_move_stuck: "warning",
  sharding_router_faulty: "warning",
  sharding_alert: "warning",
  volume_faulty: "warning",
  volume_filling: "warning",
  volume_unmirrored: "warning",
  volume_standby_short: "warning",
  instance_unmirrored: "warning",
  instance_backup_failed: "warning",
  volume_backup_failed: "warning",
  disks_not_backed_up: "warning",
  disks_backup_overdue: "warning",
  disks_backed_up_on_host: "warning",
  instance_exposed: "warning",
  instance_over_memory: "warning",
  containers_cannot_restart: "warning",
  instance_secret_outdated: "warning",
  elastic_degraded: "warning",
  task_failed: "warning",
  task_missed: "warning",
  service_failing: "warning",
  leader_overloaded: "warning",
  host_behind: "warning",
  clock_off: "warning",
  authority_expiring: "warning",
  certificate_expiring: "warning",
  site_certificate_expiring: "warning",
  login_token_expired: "warning",
  login_token_expiring: "warning",
  authority_unreadable: "warning",
  authority_constrained: "warning",
  certificate_self_signed: "warning",
  backup_failed: "warning",
  notification_failed: "warning",
  settings_rejected: "warning",
  restart_required: "warning",
  outdated_workload: "warning",
  outdated_host_processes: "warning",
  settings_differ: "warning",
  images_differ: "warning",
  versions_differ: "warning",
  host_drained: "warning",
  service_disabled: "warning",
  volume_single_copy: "warning",
  backups_stay_on_hosts: "warning",
  backups_lack_login_keys: "warning",
  outdated_defaults: "warning",
  authority_renewal_pending: "warning",
  backup_keys_missing: "warning",
  topology_staged: "warning",
  leftovers_take_space: "warning",
} as const;
type IssueKind = keyof typeof ISSUE_KINDS;

/** The warnings about a lasting choice of the operator's. They fail no check and raise no alert. */
export const ADVISORY_KINDS: ReadonlySet<string> = new Set<IssueKind>([
  "rehearsal",
  "volume_single_copy",
  "backups_stay_on_hosts",
  "backups_lack_login_keys",
  "outdated_defaults",
  "authority_renewal_pending",
  "backup_keys_missing",
  "database_repaired",
  "topology_staged",
  "leftovers_take_space",
]);

/** The output of an issue rule. See `Issue` in the model. */
export interface DetectedIssue {
  readonly kind: IssueKind;
  readonly subject: string;
  readonly hosts: readonly string[];
  /** When the issue started, by the local agent's clock, or null if that was not recorded. */
  readonly since: number | null;
  readonly summary: string;
  readonly meaning: string;
  readonly remedy: string;
  readonly command: string;
  /** Host on which to run the issue's suggested command. If omitted, any host will do. */
  readonly on?: string;
  /** The API action equivalent to the issue's suggested command. See remedies.ts. */
  readonly action?: RemedyAction;
}

/** An agent's view of another host. See `Membership`. */
export interface ObservedHost {
  readonly report: {
    readonly facts: HostFacts;
    readonly services?: readonly ServiceReport[];
    readonly instances?: HostInstances;
    readonly closedPorts?: readonly ClosedPort[];
    /** The issues that the host detected itself. */
    readonly troubles?: readonly HostIssue[];
    readonly settings?: SettingsReport;
    readonly backupStore?: BackupStoreReport;
  } | null;
  readonly liveness: "alive" | "suspect" | "dead" | "left" | "unknown";
  readonly lastSeenMsAgo: number | null;
  readonly clockOffsetMs: number | null;
  readonly clockAlarm: boolean;
}

/** A replica that holds a lease according to its watchdog, and the nodes of its set that this host can connect to. */
export interface LeasedPrimary {
  readonly node: string;
  readonly reached: readonly string[];
}

/** All inputs of the issue rules. They are in the agent's memory, so no host is queried. */
export interface IssueContext {
  readonly now: EpochMs;
  readonly self: MemberId;
  /** How long this agent has been running. */
  readonly uptimeMs: number;
  readonly registry: Readonly<RegistryState>;
  readonly membership: { view(peer: MemberId): ObservedHost };
  readonly consensus: {
    readonly quorum: boolean;
    readonly electing: boolean;
    readonly halted: string | null;
    readonly ageMs: number | null;
    readonly missing: readonly MemberId[];
    readonly config: { readonly voters: readonly MemberId[] };
  };
  /** The members that this agent refuses as too old, with the versions that they run. */
  readonly tooOld?: ReadonlyMap<MemberId, string> | undefined;
  /** The primaries on silent hosts, by replica set. Known only without a quorum. */
  readonly leased?: ReadonlyMap<string, LeasedPrimary> | undefined;
  readonly secretExpiry?: SecretExpiry | undefined;
  /** Reads when a chain of PEM certificates is valid. */
  readonly validityOf?: (chain: string) => { readonly notBefore: number; readonly notAfter: number } | null;
  readonly openLogins?: DecryptLogins | undefined;
  readonly split: { readonly incarnation: number; readonly peer: MemberId } | null;
}

/** A suspect host or an election that lasts longer than this is no longer a brief pause. */
export const PAUSE_MS_MAX = 5000;
/** How old a host's copy of the registry may be before the host counts as lagging. */
export const REGISTRY_AGE_MS_MAX = 30_000;

/** Whether a host is up, or was a moment ago. */
export function isResponding({ liveness, lastSeenMsAgo }: ObservedHost): boolean {
  return liveness === "alive" || (liveness === "suspect" && (lastSeenMsAgo ?? 0) < PAUSE_MS_MAX);
}

/** Whether a host fails to respond. An agent that has just started may simply not have heard from it yet. */
export function isSilent({ membership, uptimeMs }: IssueContext, peer: MemberId): boolean {
  const view = membership.view(peer);
  return view.liveness === "unknown" ? uptimeMs >= PAUSE_MS_MAX : !isResponding(view);
}

/** Whether this host has no quorum, and no election is about to restore it. */
export function hasLostQuorum({ quorum, electing, ageMs }: IssueContext["consensus"]): boolean {
  return !quorum && !(electing && (ageMs ?? 0) < PAUSE_MS_MAX);
}

/** Whether the cluster may have moved on without this host, so that its registry proves nothing. */
export function isRegistryStale(consensus: IssueContext["consensus"]): boolean {
  const { halted, ageMs } = consensus;
  return hasLostQuorum(consensus) || halted !== null || (ageMs ?? 0) > REGISTRY_AGE_MS_MAX;
}

/** Whether the registry and these hosts' reports are current. Every remedy that discards data requires that. */
export function hasCurrentFacts(
  { consensus, membership }: Pick<IssueContext, "consensus" | "membership">,
  hosts: readonly MemberId[],
): boolean {
  const areUp = hosts.every((peer) => membership.view(peer).liveness === "alive");
  return consensus.quorum && !isRegistryStale(consensus) && areUp;
}

export function isAliveOrSuspect({ liveness }: ObservedHost): boolean {
  return liveness === "alive" || liveness === "suspect";
}

/** Returns a host's issues, timed by the local clock. Empty if it is unresponsive: its report may be stale. */
export function hostIssuesAt(
  { membership }: Pick<IssueContext, "membership">,
  peer: MemberId,
): readonly HostIssue[] {
  const hostView = membership.view(peer);
  const reported = isAliveOrSuspect(hostView) ? (hostView.report?.troubles ?? []) : [];
  return reported.map((one) => ({ ...one, since: one.since - (hostView.clockOffsetMs ?? 0) }));
}
