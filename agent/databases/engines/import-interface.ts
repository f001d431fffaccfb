import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Login, Source } from "#shared/databases/desired-state.ts";
import type { SourceFacts } from "#shared/databases/source/source-facts.ts";
import type { SourceSettings } from "#shared/databases/source/source-settings.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";

/** Inspects data from outside the cluster: a dump file, or a server to follow. Rejections are for the operator. */
export interface ImportDriver {
  /** Returns a file's format, and the memory that its data used when it was saved (or 0). Null if it is no dump. */
  readonly describeDump: (
    path: WorkloadPath,
  ) => Promise<{ readonly format: EngineRelease | null; readonly memoryBytes: number } | null>;
  /** Checks that a server can be followed, without changing it. */
  readonly probeSource: (source: Source) => Promise<SourceFacts>;
  /** Observes a server until its position is known to be final. */
  readonly probeQuietSource: (
    source: Source,
    clock: Pick<Clock, "sleep">,
    signal: AbortSignal,
  ) => Promise<SourceFacts>;
  readonly readSourceSettings: (source: Source) => Promise<SourceSettings>;
}

/** A running server whose data is copied once. */
export interface ServerToCopy {
  /** With the password. */
  readonly url: string;
  /** The IP address of the URL's host, which the agent may call. */
  readonly address: string;
  /** The certificate of the cluster's CA, in PEM. */
  readonly authority: string | undefined;
}

export interface SqlTransfer {
  readonly clock: Clock;
  /** The primary on this host, at `HOST:PORT`, with its engine options and the application's login. */
  readonly target: {
    readonly address: string;
    readonly workDir: string;
    readonly cfg: Readonly<Record<string, unknown>>;
    readonly login: Login;
    readonly requiresTls: boolean;
  };
  /** An empty directory that only the agent can enter. */
  readonly scratch: string;
  readonly signal: AbortSignal;
  readonly appendLog: (line: string) => void;
}

export interface SqlImport extends SqlTransfer {
  readonly job: number;
  readonly source: ServerToCopy | { readonly content: AsyncIterable<Buffer> };
}

/** Moves data as SQL dumps, through a running primary. Rejections are for the operator. */
export interface SqlDumpDriver {
  /** Loads all of a dump into an empty database, or nothing. Idempotent for one job. Returns the data's locale. */
  readonly load: (request: SqlImport) => Promise<{ readonly locale: string }>;
  /** Dumps the application's data into the scratch directory. Returns the file's path. */
  readonly save: (request: SqlTransfer) => Promise<string>;
}
