import { once } from "node:events";
import { connect as connectTcp, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";

import { encode } from "#shared/databases/discovery/resp-encoder.ts";
import type { Access } from "./connection-credentials.ts";
import { splitPosition, type Info } from "./parse-info.ts";

/** Commands that a primary sends to its replicas even without client writes. */
const IDLE_COMMANDS = new Set(["PING", "REPLCONF", "SELECT"]);
/** The most Redis backlog to scan for client writes. Idle replication traffic takes years to reach this size. */
const IDLE_BYTES_MAX = 1_048_576;
const RESPONSE_MS_MAX = 3000;

interface Endpoint {
  readonly host: string;
  readonly port: number;
  readonly access: Access;
}

/**
 * Whether a primary has replicated only heartbeats since `position`. Reads the backlog with `PSYNC`, as a replica
 * would. Returns false if unknown.
 */
export async function isIdleAfter(endpoint: Endpoint, info: Info, position: string): Promise<boolean> {
  const { history, offset } = splitPosition(position);
  const bytes = Number(info.get("master_repl_offset")) - offset;
  const isOwn =
    history === info.get("master_replid") ||
    (history === info.get("master_replid2") && offset < Number(info.get("second_repl_offset")));
  const isInBacklog =
    info.get("repl_backlog_active") === "1" &&
    Number(info.get("repl_backlog_first_byte_offset")) <= offset + 1;
  if (bytes === 0 && isOwn) return true;
  // Requesting an offset outside the backlog would trigger a full sync.
  if (!isOwn || !isInBacklog || bytes < 0 || bytes > IDLE_BYTES_MAX) return false;
  const sent = await readAfter(endpoint, { history, offset, bytes });
  return sent !== null && parseCommandNames(sent).every((name) => IDLE_COMMANDS.has(name));
}

async function readAfter(
  { host, port, access }: Endpoint,
  { history, offset, bytes }: { readonly history: string; readonly offset: number; readonly bytes: number },
): Promise<string | null> {
  const { login, tls, renamed } = access;
  const secure = tls !== null;
  const socket: Socket = secure
    ? connectTls({ host, port, ...tls, checkServerIdentity: () => undefined })
    : connectTcp({ host, port });
  try {
    const signal = AbortSignal.timeout(RESPONSE_MS_MAX);
    await once(socket, secure ? "secureConnect" : "connect", { signal });
    signal.addEventListener("abort", () => socket.destroy());
    const psync = encode([renamed.get("PSYNC") ?? "PSYNC", history, String(offset + 1)], 2);
    // Redis accepts `PSYNC` only when no reply is pending.
    let hasSentPsync = login === null;
    socket.write(login === null ? psync : encode(["AUTH", login.name, login.password], 2));
    let received = "";
    for await (const data of socket) {
      received += (data as Buffer).toString("latin1");
      const end = received.indexOf("\r\n") + 2;
      if (end === 1) continue;
      if (!received.startsWith(hasSentPsync ? "+CONTINUE" : "+OK")) return null;
      if (hasSentPsync) {
        if (received.length >= end + bytes) return received.slice(end, end + bytes);
      } else {
        hasSentPsync = true;
        received = received.slice(end);
        socket.write(psync);
      }
    }
    return null;
  } catch {
    return null;
  } finally {
    socket.destroy();
  }
}

/** Returns the command names in a replication stream, with "?" for an unparsable remainder. */
function parseCommandNames(sent: string): readonly string[] {
  const names: string[] = [];
  for (let at = 0; at < sent.length;) {
    const head = /^\*(\d+)\r\n/.exec(sent.slice(at, at + 32));
    if (head === null) return [...names, "?"];
    at += head[0].length;
    for (let n = 0; n < Number(head[1]); n += 1) {
      const word = /^\$(\d+)\r\n/.exec(sent.slice(at, at + 32));
      if (word === null) return [...names, "?"];
      const from = at + word[0].length;
      const to = from + Number(word[1]);
      if (n === 0) names.push(sent.slice(from, to).toUpperCase());
      at = to + 2;
    }
  }
  return names;
}
