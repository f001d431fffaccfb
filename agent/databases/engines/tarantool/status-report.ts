import { isRunning, shardingChecker, type InstanceState, type RunningState } from "./response-schemas.ts";
import { formatPosition } from "./vector-clock.ts";
import type { EngineReport, ReplicationLink } from "#agent/databases/engines/engine-interface.ts";
import type { ReportOf } from "#shared/model/engine-status.ts";

const EMPTY_REPORT = {
  uuid: null,
  takesWrites: false,
  position: formatPosition({}),
  requestsPerSecond: 0,
  connections: 0,
  replication: [],
};

const WRITE_ERRORS = {
  memory: "the memory limit is reached; raise memtx_memory, or delete data",
  disk: "the write-ahead log cannot be written; check whether the disk is full",
};

const NO_FSYNC_WARNING =
  "if several hosts lose power simultaneously, writes acknowledged in the last second may be lost; restart the replicas with `muster databases upgrade NAME --restart`, which sets wal_mode to fsync";

const NO_QUORUM_WARNING =
  "the primary refuses writes because too few replicas are available for a write quorum; bring them back, or lower durability with `muster databases change NAME --durability fast`";

export function reportOf(state: InstanceState): ReportOf<"tarantool"> {
  const { version, uptime } = state;
  const common = { version, uptimeS: uptime, configured: state.status !== "bare" };
  if (!isRunning(state))
    return { ...EMPTY_REPORT, ...common, ...(state.has_data === false ? {} : { history: [] }) };
  return {
    ...common,
    uuid: state.uuid,
    takesWrites: !state.read_only,
    position: formatPosition(state.position),
    turn: state.turn,
    ...(state.is_as_loaded && { reloaded: true }),
    ...(state.diverged === undefined ? {} : { diverged: true }),
    ...(state.is_stuck && { stuck: true }),
    ...(state.has_data ? { history: [state.set_uuid] } : {}),
    ...(state.full === undefined ? {} : { refuses: WRITE_ERRORS[state.full] }),
    ...(state.full === "memory" && { isMemoryFull: true }),
    ...(state.is_short && { lacksQuorum: true }),
    ...(shardingChecker.Check(state.sharding) && { sharding: state.sharding }),
    dataBytes: state.data_bytes,
    ...(state.keeps_promise ? { promise: "safe" } : {}),
    ...warningOf(state),
    requestsPerSecond: state.requests_per_second,
    connections: state.connections,
    replication: linksOf(state),
  };
}

const SELF_CONFIGURED_WARNING =
  "the Tarantool application calls box.cfg itself, so after each start this replica accepts writes that the primary may lack; call box.cfg with read_only = true and without replication";

function warningOf(state: RunningState): Pick<EngineReport, "warning"> {
  if (state.own_start === "open") return { warning: SELF_CONFIGURED_WARNING };
  if (state.is_short) return { warning: NO_QUORUM_WARNING };
  if (state.watchdog_error !== undefined)
    return {
      warning: `the lease watchdog does not run, so a busy primary may acknowledge writes after a failover; restart the database: ${state.watchdog_error}`,
    };
  return state.is_safe && !state.writes_through ? { warning: NO_FSYNC_WARNING } : {};
}

/** Tarantool's errors for a replicated change that conflicts with local data or with the queue loaded at restart. */
const CONFLICT =
  /^(Duplicate key|Space '.*' does not exist|Tuple field|Can't (create|modify|drop) |CONFIRM message arrived for an unknown master|Split-Brain)/;
/** Tarantool's error when the primary's WAL starts after the replica's position. */
const GAP = "Missing .xlog file";

/** Returns why this replica cannot apply its primary's changes and needs a resync; null if no conflict is known. */
export function conflictOf({ replication, predates_master: predatesPrimary }: RunningState): string | null {
  // Check for a WAL gap whatever the replication status, because some Tarantool versions retry forever.
  const gap = predatesPrimary
    ? "it joined the replica set after them"
    : replication.find(({ upstream }) => upstream?.message?.startsWith(GAP))?.upstream?.message;
  if (gap !== undefined) return `the primary no longer has the changes that this replica needs: ${gap}`;
  const messages = replication.flatMap(({ upstream }) =>
    upstream?.status === "stopped" ? (upstream.message ?? []) : [],
  );
  const conflict = messages.find((message) => CONFLICT.test(message));
  return conflict === undefined ? null : `the replica cannot apply a change from the primary: ${conflict}`;
}

function linksOf({ uuid, replication, sources, diverged }: RunningState): ReplicationLink[] {
  const links = replication
    .filter((replica) => replica.uuid !== uuid)
    .flatMap(({ uuid, upstream, downstream }): ReplicationLink[] => {
      if (upstream !== undefined) {
        const { status, peer, lag = null, message = null } = upstream;
        return [{ uuid, address: addressIn(peer), state: status, lagS: lag, error: message }];
      }
      // Tarantool still lists removed members, with a closed connection.
      if (downstream?.status !== "follow") return [];
      return [{ uuid, address: null, state: downstream.status, lagS: null, error: null }];
    });
  const known = new Set(links.map(({ address }) => address));
  const neverReached = sources.map(addressIn).filter((address) => !known.has(address));
  return [
    ...links,
    ...neverReached.map((address) => ({
      uuid: null,
      address,
      state: "disconnected",
      lagS: null,
      error: diverged ?? "not connected yet",
    })),
  ];
}

/** Strips the login from a URI. */
function addressIn(uri: string | undefined): string | null {
  return uri?.slice(uri.lastIndexOf("@") + 1) ?? null;
}
