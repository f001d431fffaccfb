import { formatBytes } from "#shared/lib/human-readable-format.ts";
import type { EngineReport, ReplicationLink } from "#shared/model/engine-status.ts";
import type { SyncStatus } from "#shared/model/sync-status.ts";
import { isInFullSync, isLoading } from "./ha/readiness.ts";

type Phase = SyncStatus["phase"];

const PHASES: Readonly<Record<Phase, string>> = {
  waiting: "waiting to sync",
  paused: "sync paused",
  receiving: "syncing",
  loading: "loading",
  persisting: "writing its append-only file",
};

/** Describes a replica's load or full sync, or returns null if it has none. `link` is its link to `primary`. */
export function syncStatusOf(
  report: EngineReport,
  link: ReplicationLink | undefined,
  primary: EngineReport | null,
): SyncStatus | null {
  const phase = phaseOf(report, link);
  if (phase === null) return null;
  const { bytes = null, totalBytes = null } = report.sync ?? {};
  const { syncRestarts: restarts = 0 } = report;
  const isCopying = phase !== "paused" && phase !== "persisting";
  const unknownCause = "the sync was interrupted; the logs of this replica and of its source say why";
  const reason = (primary && describeOverflow(primary)) ?? (restarts > 0 ? unknownCause : null);
  const attempt = restarts > 0 ? [`attempt ${restarts + 1}`] : [];
  return {
    phase,
    bytes,
    total_bytes: totalBytes,
    restarts,
    restart_reason: isCopying ? reason : null,
    summary: [PHASES[phase], ...amountText(bytes, totalBytes), ...attempt].join(", "),
  };
}

/** Says that a primary has dropped a replica at its buffer limit, or returns null. */
export function describeOverflow({ overflowedLimitBytes: limit }: EngineReport): string | null {
  if (limit === undefined) return null;
  return `the primary dropped a replica that fell behind by its client-output-buffer-limit of ${formatBytes(limit)}; raise that option, or write less during the sync`;
}

function phaseOf(report: EngineReport, link: ReplicationLink | undefined): Phase | null {
  if (report.takesWrites) return null;
  if (report.sync !== undefined) return report.sync.phase;
  // Tarantool reports no amounts.
  if (report.configured && isLoading(report)) return "loading";
  if (isInFullSync(report)) return "receiving";
  if (link?.error === null) return report.lacksAof === true ? "persisting" : null;
  if (report.isSyncPaused === true) return "paused";
  return link !== undefined && report.syncRestarts !== undefined ? "waiting" : null;
}

function amountText(bytes: number | null, totalBytes: number | null): string[] {
  if (bytes === null) return [];
  if (totalBytes === null) return [`${formatBytes(bytes)} so far`];
  return [`${Math.min(100, Math.floor((100 * bytes) / totalBytes))}% of ${formatBytes(totalBytes)}`];
}
