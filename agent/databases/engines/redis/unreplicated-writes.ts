import { on } from "node:events";
import { addAbortSignal } from "node:stream";

import type { Position } from "#agent/databases/engines/engine-interface.ts";
import { ACTION_MS } from "#shared/databases/ha/timing.ts";
import type { Access } from "./connection-credentials.ts";
import { isAtOrAfter, splitPosition } from "#shared/model/replication-positions.ts";
import { hasReached, historiesOf, positionOf, type Info, type StartupPosition } from "./parse-info.ts";
import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";

/** A fenced Redis that previously accepted writes. */
interface FormerPrimary {
  readonly info: Info;
  /** The replication position loaded at startup, if Redis has received no data since. */
  readonly start: StartupPosition | null;
  readonly fencedAt: { readonly position: Position; readonly runId: string } | null;
}

/**
 * Describes the writes that a former primary may have beyond `from`, where the new primary started. Returns null if
 * there are none.
 *
 * @param isIdle Checks that nothing was written after a position.
 */
export async function describeUnreplicatedWrites(
  { info, start, fencedAt }: FormerPrimary,
  from: Position,
  isIdle: (position: Position) => Promise<boolean>,
): Promise<string | null> {
  if (historiesOf(info).length === 0) return null;
  if (start !== null && !start.isAll) return "the replica restarted and may have writes";
  const wasFencedInThisRun = fencedAt?.runId === info.get("run_id");
  const end = start?.position ?? (wasFencedInThisRun ? (fencedAt?.position ?? "") : positionOf(info));
  const isWithin = isAtOrAfter(from, inFormerHistory(end, info)) || isAtOrAfter(from, end);
  return isWithin || (start === null && (await isIdle(from))) ? null : "the replica has writes";
}

/** Maps the position of a promoted Redis without new writes into its previous replication history. */
function inFormerHistory(position: Position, info: Info): Position {
  const { history, offset } = splitPosition(position);
  const isNew = history === info.get("master_replid") && offset < Number(info.get("second_repl_offset"));
  return isNew ? `${info.get("master_replid2")}:${offset}` : position;
}

/** What a primary sends to its replicas even without client writes. */
const HEARTBEATS =
  /\*\d\r\n\$\d\r\n(?:PING|SELECT\r\n\$\d+\r\n\d+|REPLCONF\r\n\$6\r\nGETACK\r\n\$1\r\n\*)\r\n/giy;
/** The most backlog to scan for client writes. Pings take over a week to reach this size. */
const IDLE_BYTES_MAX = 1_048_576;

/**
 * Whether a primary has replicated only heartbeats since `position`. Reads the backlog with `PSYNC`, as a replica
 * would. Returns false if unknown.
 */
export async function isIdleAfter(
  { login, renamed, ...endpoint }: Access & { readonly host: string; readonly port: number },
  info: Info,
  position: Position,
): Promise<boolean> {
  const { history, offset } = splitPosition(position);
  const bytes = Number(info.get("master_repl_offset")) - offset;
  if (!hasReached(info, position) || bytes > IDLE_BYTES_MAX) return false;
  if (bytes === 0) return true;
  // Requesting an offset outside the backlog would trigger a full sync.
  const firstOffset = Number(info.get("repl_backlog_first_byte_offset"));
  if (info.get("repl_backlog_active") !== "1" || firstOffset > offset + 1) return false;
  const connection = new PipelineConnection({ ...endpoint, renamed: Object.fromEntries(renamed) });
  const socket = addAbortSignal(AbortSignal.timeout(ACTION_MS), connection.socket);
  try {
    // Redis accepts `PSYNC` only when no reply is pending.
    if (login !== null) await connection.send([["AUTH", login.name, login.password]]);
    const chunks = on(socket, "data", { close: ["close"] }) as AsyncIterable<[string]>;
    const [reply] = await connection.send([["PSYNC", history, String(offset + 1)]]);
    if (typeof reply !== "string" || !reply.startsWith("CONTINUE")) return false;
    let received = "";
    for await (const [text] of chunks) {
      const stream = (received += text).slice(`+${reply}\r\n`.length);
      if (stream.length >= bytes) return stream.slice(0, bytes).replace(HEARTBEATS, "") === "";
    }
    return false;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}
