import type { Position } from "#shared/model/engine-status.ts";
import type { LoginRole } from "#shared/model/database-logins.ts";
import type { DiskStage } from "./disk-pressure.ts";
import type { ReplicaTrust } from "./tls.ts";

export interface Login {
  readonly name: string;
  readonly password: string;
}

export interface RoleLogin extends Login {
  readonly role: LoginRole;
}

/** A replaced password that stays valid until a time, in milliseconds since the epoch. */
export interface PreviousPassword extends Login {
  readonly untilMs: number;
}

/** An external Redis that a database follows until its cut-over. */
export interface Source {
  /** `HOST:PORT`. */
  readonly address: string;
  readonly login: Login | null;
}

/** Whether a Redis replica may connect to its primary. `unchanged`: the primary's version is unknown. */
export type SyncPermission = "granted" | "denied" | "unchanged";

/** Another database of the same replica set. */
export interface Peer {
  readonly uuid: string;
  /** The peer's address as `HOST:PORT`. */
  readonly address: string;
}

/** The part of a replica's desired state that follows from its host's disk. See disk-pressure.ts. */
export interface DiskLimits {
  /**
   * Set while the database must not grow. Clients can then only read and delete. With `overrun`, an engine whose
   * clients can override that shuts them out.
   */
  readonly diskLimit?: DiskStage;
  /** Set while a second copy of the data would not fit, so that the engine must not write one to shorten its log. */
  readonly pausesCompaction?: true;
}

/** The complete desired state of a database. Anything absent from it is removed from the database. */
export interface DesiredEngineState extends DiskLimits {
  /** The application's database login; null for none. */
  readonly user: Login | null;
  readonly replUser: Login | null;
  /** Tarantool: the login for vshard, if that cannot use `user`. */
  readonly vshardUser?: Login;
  /** Further logins, if the engine has them. */
  readonly logins?: readonly RoleLogin[];
  readonly previousPasswords?: readonly PreviousPassword[];
  /** The engine's own options, as the operator wrote them. */
  readonly cfg: Readonly<Record<string, unknown>>;
  /** The replica set that the database replicates in. If null, it keeps its data and accepts writes. */
  readonly replicaSet: {
    readonly uuid: string;
    /** The primary, which may be this database itself. */
    readonly master: Peer;
    /** All other replicating members, including the primary. */
    readonly peers: readonly Peer[];
    /** Whether the set has had data. If so, an empty primary must fetch it instead of bootstrapping a new set. */
    readonly exists?: boolean;
    /**
     * Position that the primary must reach before accepting writes. A node beyond it has writes that the set lacks.
     * Absent if unknown.
     */
    readonly from?: Position;
    /** The replicas that a new primary may catch up from. Others may have diverged, or predate a restore. */
    readonly inSync?: readonly string[];
    /** The primary's term, and a position that it has published in it. Absent while the role is vacant. */
    readonly epoch?: { readonly term: number; readonly at?: string };
    /** See `Primary.timeline`. */
    readonly timeline?: number;
    /** If set, writes are acknowledged only once enough replicas have them. */
    readonly promise?: "safe";
    /** The write quorum, while new replicas keep it below a majority. */
    readonly quorum?: number;
    /** Absent means `granted`. */
    readonly sync?: SyncPermission;
    /** Redis: the application may write only through the replica set's proxy port. See proxy-user-variants.ts. */
    readonly writesViaPort?: true;
    readonly hasReadPort?: true;
    /** Replicate over TLS. Redis then accepts nothing else, as the proxy serves its plaintext clients. */
    readonly tls?: ReplicaTrust;
    /** Refuse clients without TLS. */
    readonly requiresTls?: true;
    /** Redis: replicate from this server instead of `master`. */
    readonly source?: Source;
    /** The node belongs to the set but neither replicates nor accepts writes. */
    readonly isOff?: boolean;
  } | null;
}
