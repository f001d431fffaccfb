import type { RecoveryStore } from "#shared/model/registry-backups.ts";
import type { ClusterPolicy, DnsSuffix } from "#shared/registry/records/cluster.ts";

/** Credentials for a join: exactly one of password, token or client certificate. Empty strings count as absent. */
export interface JoinCredentials {
  /** An administrator's user name and password. */
  readonly username: string;
  readonly password: string;
  /** A join token as text: see agent/cluster/bootstrap/protocol/join-token-encoding.ts. */
  readonly token?: string;
  /** PEM certificate and key. The CN must name an administrator, and the issuer be in `trusted_ca`. */
  readonly clientCert?: string;
  readonly clientKey?: string;
  /** PEM CA that must have issued the remote API's certificate, which makes the peer id it reports trustworthy. */
  readonly trustedCa?: string;
}

/**
 * A bootstrap request, after the API dialect has validated and translated it. Source: the bootstrap API's create and
 * join bodies and its documented object.
 */
export interface BootstrapRequest {
  readonly clusterName?: string;
  /**
   * API addresses (`host` or `host:port`) of agents to join or recover from. IPv6 needs brackets with a port. Empty for
   * create.
   */
  readonly nodes: readonly string[];
  /** API port for agent addresses in `nodes` that lack one. Default 9443. */
  readonly apiPort: number;
  readonly credentials: JoinCredentials;
  readonly identity: {
    /** The uid of the failed node that this host replaces, or, in a recovery, the node that it becomes. */
    readonly uid?: number;
    readonly name?: string;
    /** Internal address of this host; default: chosen from its addresses. */
    readonly addr?: string;
    readonly externalAddrs: readonly string[];
    readonly rackId?: string;
    readonly secondRackId?: string;
    readonly overrideRackId?: boolean;
    readonly acceptServers?: boolean;
    readonly useInternalIpv6?: boolean;
  };
  readonly limits: { readonly maxListeners?: number; readonly maxRedisServers?: number };
  readonly paths: { readonly persistent?: string; readonly ephemeral?: string; readonly bigstore?: string };
  readonly bigstore: { readonly enabled?: boolean; readonly driver?: string };
  readonly rackAware: boolean;
  readonly policy: Partial<ClusterPolicy>;
  readonly dnsSuffixes: readonly DnsSuffix[];
  readonly license?: string;
  /** Path of the backup to recover the cluster from: absolute, or relative to the persistent or ephemeral path. */
  readonly recoveryFilename?: string;
  /** The backup store to recover the cluster from, instead of a file. */
  readonly recoveryStore?: RecoveryStore;
  /** Recovers the cluster as a rehearsal, which leaves the original cluster and its backup store alone. */
  readonly isRehearsal?: boolean;
  /** Joins only a cluster all of whose members have at least this version. */
  readonly requiredVersion?: string;
  /** Number of retries after transient errors (`connect_error`). Defaults to 0. */
  readonly maxRetries: number;
  /** Longest wait between bootstrap retries, in seconds. */
  readonly retryTimeS: number;
}
