import type { SocketAddress } from "./listen-address.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RedisFile } from "#shared/lib/redis-credential-files.ts";
import type { SlowestQueries } from "#shared/model/slowest-queries.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";

/** Queries hosts for the status of their databases. */
export interface EngineReports {
  /**
   * Returns the current status of all databases on a local or remote host. With `node`, the others may be missing.
   * Rejects with `AppError` on timeout.
   */
  of(peer: MemberId, node?: string): Promise<readonly EngineStatus[]>;
  /** They are in no status, which every user may read. Rejects if the host or the replica does not respond. */
  slowestQueries?(peer: MemberId, node: string): Promise<SlowestQueries>;
}

/** Operator-supplied options for a database. */
export interface EngineCfg {
  readonly uuid: string;
  readonly cfg: Readonly<Record<string, unknown>>;
}

export interface EngineOptionsError {
  readonly uuid: string;
  readonly reason: string;
}

/** Validates options against the databases on a host, without changing anything. */
export interface EngineOptionsValidator {
  /** Returns validation errors from the host's responsive databases. Rejects if the host is unresponsive. */
  validate(peer: MemberId, cfgs: readonly EngineCfg[]): Promise<readonly EngineOptionsError[]>;
}

/** Paths of operator-supplied Redis credential files, by setting name. Reread for each connection. */
export type RedisFiles = Readonly<Partial<Record<RedisFile, string>>>;

/** A database as this host's configuration declares it. */
export interface EngineSetting {
  readonly engine: EngineKind;
  /** The database's name, unique on its host. */
  readonly name: string;
  /** The database's configured uuid. If null, it keeps its existing one or gets a new one. */
  readonly uuid: string | null;
  readonly workDir: string;
  readonly listen: SocketAddress;
  /** Command that starts the database. If null, the engine's packaged binary is used. */
  readonly command: readonly [string, ...string[]] | null;
  /** Whether the agent keeps the database running. */
  readonly managed: boolean;
  /** Whether the database runs in its own systemd unit. If omitted, it does. */
  readonly isolated?: boolean;
  readonly files?: RedisFiles;
}

/** Issues certificates from the cluster's CA for the replicas of databases. See shared/databases/tls.ts. */
export interface ReplicaCertificates {
  /** Returns a new key and its certificate chain, in PEM. Rejects if this host cannot sign. */
  issue(commonName: string): Promise<{ readonly certificate: string; readonly key: string }>;
}
