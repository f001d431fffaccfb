import type { SocketAddress } from "#agent/ports/listen.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RedisFile } from "#shared/lib/redis-files.ts";
import type { EngineStatus } from "#shared/model/engines.ts";

/** Asks hosts how the databases on them are. */
export interface EngineReports {
  /** All of one host, this one or another, as they are now. Rejects with AppError when the host does not answer in time. */
  of(peer: MemberId): Promise<readonly EngineStatus[]>;
}

/** Options of the operator for a database. */
export interface EngineCfg {
  readonly uuid: string;
  readonly cfg: Readonly<Record<string, unknown>>;
}

/** A database that would not take its options, and why. */
export interface EngineFault {
  readonly uuid: string;
  readonly reason: string;
}

/** Asks hosts whether the databases on them would take options. Nothing is changed. */
export interface EngineJudges {
  /** What is wrong on one host, as far as its databases answer. Rejects when the host does not, or is too old to know. */
  judge(peer: MemberId, cfgs: readonly EngineCfg[]): Promise<readonly EngineFault[]>;
}

/** Where the operator tells how to get into a Redis: paths by the names of their settings. They are read anew for each connection. */
export type RedisFiles = Readonly<Partial<Record<RedisFile, string>>>;

/** A database as this host's configuration declares it. */
export interface EngineSetting {
  readonly engine: EngineKind;
  /** Unique on its host. */
  readonly name: string;
  /** Null: the one that it has, or else a new one. */
  readonly uuid: string | null;
  /** Its own folder. */
  readonly workDir: string;
  readonly listen: SocketAddress;
  /** What the agent starts; null: the engine as its package installs it. */
  readonly command: readonly [string, ...string[]] | null;
  /** Whether the agent keeps it running. */
  readonly managed: boolean;
  /** False: it runs as the agent's user, not in a unit of its own. Left out: true. */
  readonly isolated?: boolean;
  readonly files?: RedisFiles;
}
