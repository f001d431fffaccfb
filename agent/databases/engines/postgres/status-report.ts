import type {
  DesiredEngineState,
  EngineReport,
  Position,
  ReplicationLink,
} from "#agent/databases/engines/engine-interface.ts";
import { connectionLimitOf } from "#shared/databases/engines/postgres/access.ts";
import { hasRequestedLibraries, LIBRARIES } from "#shared/databases/engines/postgres/statement-statistics.ts";
import { SHARED_LIMITS, type Settings } from "#shared/databases/engines/postgres/options.ts";
import { confirmationsOf } from "#shared/databases/engines/postgres/server-settings.ts";
import { INITIAL_TIMELINE, positionIn } from "#shared/databases/engines/postgres/timelines.ts";
import type { ServerStatus } from "./control.ts";
import type { GuardState } from "./guard/messages.ts";
import { POSTGRES_OPTIONS, postgresOptionsOf } from "#shared/model/postgres-options.ts";

const NO_DATA: Position = "0:0";
/** PostgreSQL crashes if it cannot write WAL. Below both limits, the space lasts for a switchover under heavy writes. */
const NEARLY_FULL = { bytes: 512 * 2 ** 20, share: 0.2 };

/** A replica at one moment. */
export interface Snapshot {
  readonly guard: GuardState;
  /** Null without a server, while it starts or stops, and until a standby has read all its WAL. */
  readonly server: ServerStatus | null;
}

/** What only the driver knows. */
interface Context {
  readonly uuid: string;
  readonly desired: DesiredEngineState | null;
  readonly settings: Settings | null;
  /** Whether the promotion is complete. */
  readonly isOpen: boolean;
  /** Why a standby does not stream. `mustRejoin`: waiting does not help. */
  readonly obstacle: { readonly reason: string; readonly mustRejoin: boolean } | null;
  /** Whether the server has streamed from a primary since it started. */
  readonly hasStreamed: boolean;
  readonly transactionsPerSecond: number;
  readonly warning: string | null;
}

/** Null while it is unknown. What `initdb` has created counts as no data, because no client has written to it. */
export function positionOf({
  guard: { hasData, hasRewoundWal, wal, task },
  server,
}: Snapshot): Position | null {
  if (task?.type === "rewind") return null;
  if (!hasData || task !== null || wal?.history.timeline === INITIAL_TIMELINE) return NO_DATA;
  // Rewound data may never become consistent without its primary, so no election may wait for it.
  if (hasRewoundWal && server === null) return NO_DATA;
  return wal === null || server === null ? null : positionIn(wal.history, server.endLsn);
}

/** A standby that has diverged connects too, for a moment, but not on its primary's timeline. */
export function isStreamingFrom({ guard, server }: Snapshot, address: string): boolean {
  return server?.upstream?.address === address && server.upstream.timeline === guard.wal?.target;
}

export function reportOf(snapshot: Snapshot, context: Context): EngineReport {
  const { guard, server } = snapshot;
  const { uuid, desired, isOpen, obstacle, warning } = context;
  const position = positionOf(snapshot);
  const takesWrites = isOpen && server !== null && guard.primary?.hasLapsed === false;
  const confirming = server?.standbys.filter(({ confirms }) => confirms).length ?? 0;
  const pendingOptions = server === null ? [] : pendingOptionsOf(server, context);
  const { task } = guard;
  return {
    uuid: task?.type === "clone" ? null : uuid,
    version: server?.version ?? guard.version,
    product: "postgres",
    configured: guard.server !== null || task !== null,
    takesWrites,
    position: position ?? NO_DATA,
    ...(position !== NO_DATA && { history: position === null || server === null ? [] : [server.systemId] }),
    ...(task !== null &&
      task.type !== "initialize" && {
        sync: { phase: "receiving", bytes: task.bytes, totalBytes: task.totalBytes || null },
      }),
    ...(obstacle?.mustRejoin === true && server?.isInRecovery === true && { diverged: true }),
    ...(server?.damage !== undefined && { damage: server.damage }),
    ...(hasOtherCollation(server, desired) && { hasOtherCollation: true }),
    ...(server?.isInRecovery === true && !context.hasStreamed && { reloaded: true }),
    ...(takesWrites && confirming < confirmationsOf(desired?.replicaSet ?? null) && { lacksQuorum: true }),
    ...(desired?.replicaSet?.promise === "safe" && { promise: "safe" }),
    ...(pendingOptions.length > 0 && { pendingOptions }),
    ...(warning !== null && { warning }),
    ...storageOf(snapshot, desired),
    dataBytes: guard.dataBytes,
    requestsPerSecond: context.transactionsPerSecond,
    connections: server?.connections ?? 0,
    ...(server?.storage && { connectionLimit: connectionLimitOf(server.settings) }),
    ...(server?.isDropped === true && { isDropped: true }),
    uptimeS: server?.uptimeS ?? 0,
    replication: linksOf(snapshot, context),
  };
}

function hasOtherCollation(server: ServerStatus | null, desired: DesiredEngineState | null): boolean {
  const recorded = desired?.cfg[POSTGRES_OPTIONS.collation];
  return recorded !== undefined && (server?.collation ?? recorded) !== recorded;
}

function storageOf(
  { guard, server }: Snapshot,
  desired: DesiredEngineState | null,
): Pick<EngineReport, "storage" | "refuses"> {
  if (server?.storage === undefined) return {};
  const { totalBytes, freeBytes, unreplayedBytes, transactionIdAge } = server.storage;
  const reservedBytes = desired === null ? totalBytes : postgresOptionsOf(desired.cfg).diskBytes;
  const { walBytes } = guard;
  return {
    storage: {
      walBytes,
      reservedBytes,
      freeBytes,
      unreplayedBytes,
      transactionIdAge,
      transactions: server.transactions,
    },
    ...(freeBytes < Math.min(NEARLY_FULL.bytes, totalBytes * NEARLY_FULL.share) && {
      refuses: "its disk is nearly full",
    }),
  };
}

/** A limit that the guard has raised for a standby is on the command line, where PostgreSQL sees no pending change. */
function pendingOptionsOf(
  { pendingRestart, settings: running }: ServerStatus,
  { settings, desired }: Context,
): string[] {
  const limits = SHARED_LIMITS.filter(
    (name) => settings !== null && Number(running[name]) !== Number(settings[name]),
  );
  // The library that muster adds by itself is no reason for a restart.
  const isOptional = (name: string): boolean =>
    name === LIBRARIES && hasRequestedLibraries(desired?.cfg ?? {}, running[name]);
  return [...new Set([...pendingRestart.filter((name) => !isOptional(name)), ...limits])];
}

function linksOf(snapshot: Snapshot, { uuid, desired, obstacle }: Context): ReplicationLink[] {
  const { server } = snapshot;
  const { master: primary = null, peers = [] } = desired?.replicaSet ?? {};
  if (server === null) return [];
  if (!server.isInRecovery)
    return server.standbys.map(({ uuid: node, lagS }) => {
      const address = peers.find((peer) => peer.uuid === node)?.address ?? null;
      return { uuid: node, address, state: "streaming", lagS, error: null };
    });
  const { upstream } = server;
  if (upstream !== null && isStreamingFrom(snapshot, upstream.address)) {
    const node = peers.find(({ address }) => address === upstream.address)?.uuid ?? null;
    return [{ uuid: node, address: upstream.address, state: "streaming", lagS: upstream.lagS, error: null }];
  }
  if (primary === null || primary.uuid === uuid) return [];
  return [{ ...primary, state: "disconnected", lagS: null, error: obstacle?.reason ?? "it is connecting" }];
}
