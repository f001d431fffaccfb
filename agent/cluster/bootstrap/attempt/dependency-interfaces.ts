import type { RunStep } from "./step-recorder.ts";
import type { LookUp } from "#agent/cluster/bootstrap/discovery/dns-lookup.ts";
import type { ResolvePeer } from "#agent/cluster/bootstrap/discovery/resolve-peer.ts";
import type { Backups, ReadStoredBackup } from "#agent/ports/registry-backup.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { JoinProofs, Passwords, Scram } from "#agent/ports/credentials.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { Log } from "#agent/ports/log.ts";
import type { ClusterRuntime } from "#agent/ports/registry.ts";
import type { BootstrapStore, IdentityStore } from "#agent/ports/cluster-stores.ts";
import type { JoinTransport } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** What identifies this host, whether it is in a cluster or not. */
interface LocalHost {
  /** Peer id, derived from the host's key. */
  readonly peer: MemberId;
  readonly uuid: string;
  readonly name: string;
  readonly softwareVersion: string;
}

/**
 * Checks a storage directory, creating a missing one if `mayCreate` is set. Resolves with the file system size in bytes
 * (null if unknown); rejects with `path_error`.
 */
export type CheckDirectory = (
  path: string,
  options: { readonly mayCreate: boolean },
) => Promise<{ readonly totalBytes: number | null }>;

export interface CopyCompression {
  pack(text: Uint8Array): Promise<Uint8Array>;
  /** Decompresses a registry copy. Rejects if the result would be larger than `bytes`. */
  unpack(packed: Uint8Array, bytes: number): Promise<Uint8Array>;
}

export interface BootstrapDeps {
  readonly store: BootstrapStore;
  readonly identity: IdentityStore;
  readonly runtime: ClusterRuntime;
  readonly transport: JoinTransport;
  readonly inventory: Inventory;
  readonly passwords: Passwords;
  readonly scram: Scram;
  readonly proofs: JoinProofs;
  readonly backups: Backups;
  /** Absent if this host cannot recover from a backup store. */
  readonly readStoredBackup?: ReadStoredBackup;
  readonly clock: Clock;
  readonly log: Log;
  readonly host: LocalHost;
  readonly resolvePeer: ResolvePeer;
  /** Resolves a host name to all its IP addresses. If absent, each name is treated as one agent. */
  readonly lookUp?: LookUp;
  /** URLs of this agent's REST API at this moment: `https://10.0.0.1:9443`. */
  readonly apiUrls: () => readonly string[];
  /** Storage directory check. Defaults to checking the real file system. */
  readonly checkDirectory?: CheckDirectory;
  /** The agent's data directory. Storage directories outside it must already exist. If absent, any may be created. */
  readonly dataDir?: string;
  /** Directory of the API's Unix socket. Absent if there is no socket or it is inside the data directory. */
  readonly socketDirectory?: string;
  /** Rejects if this host, of the given name, must not talk to or from these addresses. */
  readonly requireTunnel?: (name: string, addresses: readonly string[]) => Promise<void>;
  /** Compression for registry transfers. Defaults to zstd. */
  readonly compression?: CopyCompression;
  /** Generates the id of a new cluster. Default: a random UUID. */
  readonly newClusterId?: () => string;
  /**
   * Runs one step of the attempt under the name that users see: preflight, hash, found, commit (create); preflight, contact,
   * authenticate, admit, catch_up (join); preflight, survey, backup, write, start (recover).
   */
  readonly step: RunStep;
}

/** Dependencies of the bootstrap driver, which supplies the omitted ones for each attempt. */
export type DriverDeps = Omit<BootstrapDeps, "resolvePeer" | "lookUp" | "step">;
