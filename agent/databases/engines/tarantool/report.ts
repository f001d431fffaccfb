import { isRunning, type Look, type Running } from "./answers.ts";
import { writePosition } from "./position.ts";
import type { EngineReport, ReplicationLink } from "#agent/databases/engines/engine.ts";

const NOTHING = {
  uuid: null,
  takesWrites: false,
  position: writePosition({}),
  requestsPerSecond: 0,
  connections: 0,
  replication: [],
};

/** Why writes are rejected, by exhausted resource. */
const FULL = {
  memory: "its memory is full; raise memtx_memory, or delete data",
  disk: "its journal cannot be written, as on a full disk",
};

const NOT_ON_DISK =
  "when the power of several hosts fails at once, writes that were answered in the last second may be lost: set wal_mode to fsync, and restart it";

const TOO_FEW =
  "it refuses writes, as too few nodes of its set are there to have each: bring them back, or do without until then: muster databases change NAME --promise fast";

export function reportOf(look: Look): EngineReport {
  const { version, uptime } = look;
  const common = { version, uptimeS: uptime, configured: look.status !== "bare" };
  if (!isRunning(look)) return { ...NOTHING, ...common, ...(look.has_data === false ? {} : { history: [] }) };
  return {
    ...common,
    uuid: look.uuid,
    takesWrites: !look.read_only,
    position: writePosition(look.position),
    turn: look.turn,
    ...(look.is_as_loaded && { reloaded: true }),
    ...(look.diverged === undefined ? {} : { diverged: true }),
    ...(look.is_stuck && { stuck: true }),
    ...(look.has_data ? { history: [look.set_uuid] } : {}),
    ...(look.full === undefined ? {} : { refuses: FULL[look.full] }),
    dataBytes: look.data_bytes,
    ...(look.keeps_promise ? { promise: "safe" } : {}),
    ...warningOf(look),
    requestsPerSecond: look.requests_per_second,
    connections: look.connections,
    replication: linksOf(look),
  };
}

const OWN_START =
  "its program calls box.cfg itself, and lets in writes at each start that another master may lack: have it call that with read_only = true and without replication";

function warningOf(look: Running): Pick<EngineReport, "warning"> {
  if (look.own_start === "open") return { warning: OWN_START };
  if (look.is_short) return { warning: TOO_FEW };
  return look.is_safe && !look.writes_through ? { warning: NOT_ON_DISK } : {};
}

/** Tarantool's errors for a replicated change that conflicts with local data or with the queue loaded at restart. */
const CONFLICT =
  /^(Duplicate key|Space '.*' does not exist|Tuple field|Can't (create|modify|drop) |CONFIRM message arrived for an unknown master)/;
/** Tarantool's error when the primary's WAL starts after the replica's position. */
const GAP = "Missing .xlog file";

/** Returns why this replica cannot apply its primary's changes and needs a resync; null if no conflict is known. */
export function conflictOf({ replication }: Running): string | null {
  // Check for a WAL gap in any link status, because some versions retry forever.
  const gap = replication.find(({ upstream }) => upstream?.message?.startsWith(GAP))?.upstream?.message;
  if (gap !== undefined) return `its master no longer has the changes that it lacks: ${gap}`;
  const messages = replication.flatMap(({ upstream }) =>
    upstream?.status === "stopped" ? (upstream.message ?? []) : [],
  );
  const conflict = messages.find((message) => CONFLICT.test(message));
  return conflict === undefined ? null : `it cannot take a change of its master: ${conflict}`;
}

function linksOf({ uuid, replication, sources, diverged }: Running): ReplicationLink[] {
  const links = replication
    .filter((member) => member.uuid !== uuid)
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
      error: diverged ?? "it was not reached yet",
    })),
  ];
}

/** Strips the login from a URI. */
function addressIn(uri: string | undefined): string | null {
  return uri?.slice(uri.lastIndexOf("@") + 1) ?? null;
}
