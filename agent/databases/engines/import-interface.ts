import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Source } from "#shared/databases/desired-state.ts";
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
