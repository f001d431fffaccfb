import type { StoragePaths } from "#agent/ports/inventory.ts";
import type { DatabaseBackupSetting } from "#agent/ports/database-backups.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { ImageSetting } from "#agent/ports/instances.ts";
import type { ApiListener, SocketAddress } from "#agent/ports/listen-address.ts";
import type { ServiceSetting } from "#shared/services/service-config.ts";

import type { Network } from "./address-parsers.ts";
import type { SettingKey } from "./schema.ts";

/** Validated, complete agent configuration. Paths are absolute. */
export interface Config {
  readonly name: string;
  readonly dataDir: string;
  /** Set while the host is in a rehearsal; see `withRehearsalLimits`. */
  readonly isRehearsal?: true;
  readonly api: { readonly listen: readonly ApiListener[]; readonly advertise: readonly string[] };
  readonly mesh: {
    readonly listen: readonly SocketAddress[];
    readonly advertise: readonly SocketAddress[];
    readonly seeds: readonly { readonly host: string; readonly port: number }[];
    readonly beacon: boolean;
  };
  readonly paths: StoragePaths;
  readonly engines: readonly EngineSetting[];
  readonly database: {
    readonly busyTimeoutMs: number;
    readonly endWithAgent: boolean;
    readonly backups: DatabaseBackupSetting;
    /** Listeners for load balancers' health checks of this host's databases. */
    readonly healthListen: readonly SocketAddress[];
    /** IP addresses on which this host serves the proxy ports of replica sets. */
    readonly portListen: readonly string[];
    /** Whether no source sets those addresses. Only then are private ports narrower. */
    readonly isPortListenDefault: boolean;
  };
  readonly services: readonly ServiceSetting[];
  readonly instances: {
    readonly imageSettings: readonly ImageSetting[];
    readonly directory: string;
    readonly exports: string;
    /** Why this host stores no new exports. */
    readonly exportRefusal?: string;
    /** Storage quota per instance, excluding its disks; 0 means unlimited. */
    readonly homeMb: number;
    readonly backupPauseS: number;
    /** Whether this is a host of a trial cluster, which runs programs from the registry as the agent's user. */
    readonly isTrial: boolean;
    /** Directory for instance disks on shared storage; null if there is none. */
    readonly shared: string | null;
    readonly volumeGroup: string | null;
  };
  /** Listen address of the load balancers for scaling groups, `BALANCERS_OFF`, or null for the default. */
  readonly balancer: string | null;
  readonly balancing: {
    /** 0 chooses by the number of cores. */
    readonly threads: number;
    readonly ipv6: "new" | "on" | "off";
    /** The networks (CIDR) of `trusted_proxies`. */
    readonly trusted: readonly string[];
  };
  readonly network: {
    /** The networks (CIDR) that may connect to private ports besides the members. */
    readonly admitted: readonly string[];
    /** The range of the containers' addresses. Null leaves the choice to the cluster. */
    readonly range: string | null;
    readonly hasDirectDatabases: boolean;
    /** The settings whose listeners are private, because they have their default addresses. */
    readonly privateListeners: readonly string[];
  };
  /** Sentinel-protocol listeners where Redis clients discover the primary; an empty list disables them. */
  readonly sentinel: { readonly listen: readonly SocketAddress[]; readonly passwordFile: string | null };
  /** Time without a report after which a self-reporting service counts as down. */
  readonly serviceDownMs: number;
  readonly bootstrap: {
    readonly allowFrom: readonly Network[];
    /** Whether bootstrap is allowed only through the unix socket. */
    readonly socketOnly: boolean;
    readonly openStatus: boolean;
    readonly clockLimitMs: number;
  };
  readonly backup: { readonly intervalMs: number };
  readonly log: {
    readonly level: "trace" | "debug" | "info" | "warn" | "error";
    readonly format: "auto" | "json" | "pretty";
  };
  /** A heartbeat and an election timeout are whole numbers of ticks. */
  readonly raft: {
    readonly tickMs: number;
    readonly heartbeatTicks: number;
    readonly electionTicks: number;
  };
  readonly disk: { readonly reserveBytes: number };
  readonly password: { readonly scryptN: number };
  readonly senlin: {
    /** Networks that webhooks may reach in addition to those allowed by default. */
    readonly webhooksTo: readonly Network[];
    /** Whether scaling groups that still have policies or receivers can be deleted. */
    readonly deletesInUse: boolean;
  };
  /** Paths of the Ganeti API's users file and of the secret for moves between clusters; null if not configured. */
  readonly ganeti: { readonly users: string | null; readonly domainSecret: string | null };
  /** The other ACME settings are read from the registry: see `acmeSettingsOf`. */
  readonly acme: { readonly caFile: string | null };
  readonly openstack: { readonly identity: boolean };
}

/** The effective settings in config file form, for `--print-config`. Loading them reproduces the configuration. */
export type EffectiveSettings = Readonly<Partial<Record<SettingKey, unknown>>>;
