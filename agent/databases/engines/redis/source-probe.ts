import { lookup } from "node:dns/promises";
import { addAbortSignal } from "node:stream";

import { outboundAddressFilter } from "#agent/lib/outbound/address-filter.ts";
import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import type { Source } from "#shared/databases/desired-state.ts";
import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { splitAddress } from "./address.ts";
import { highestDatabaseOf, parseInfo, positionOf, versionOf } from "./parse-info.ts";
import type { SourceFacts } from "#shared/databases/plans/follow-source.ts";

const PROBE_MS_MAX = 10_000;
/** A Redis on the same host is a legitimate source. */
const isAllowed = outboundAddressFilter([
  { family: "ipv4", address: "127.0.0.0", prefixLength: 8 },
  { family: "ipv6", address: "::1", prefixLength: 128 },
]);

/** Checks that an external Redis can be followed, without changing it. Rejects with the reason for the operator. */
export async function probeSource({ address, login }: Source): Promise<SourceFacts> {
  const { host, port } = splitAddress(address);
  const unreachable = (error: unknown): never => {
    throw new Error(`no Redis without TLS responds at ${address}: ${errorMessage(error)}`);
  };
  const resolved = await lookup(host, { all: true }).catch(unreachable);
  if (!resolved.every((one) => isAllowed(one.address))) throw new Error(`${host} is a reserved address`);
  const connection = new PipelineConnection({ host, port: Number(port) });
  const socket = addAbortSignal(AbortSignal.timeout(PROBE_MS_MAX), connection.socket);
  // Before Redis 6, AUTH takes no user name.
  const auth =
    login === null
      ? ["PING"]
      : ["AUTH", ...(login.name === DEFAULT_USER ? [] : [login.name]), login.password];
  const replies = await connection.send([auth, ["INFO"], ["REPLCONF", "capa", "eof"]]).catch(unreachable);
  socket.destroy();
  const [loggedIn, text, replicates] = replies;
  if (loggedIn instanceof Error)
    throw new Error(`${address} refuses the login: ${loggedIn.message.slice(0, 200)}`);
  if (typeof text !== "string") throw new Error(`${address} does not permit INFO`);
  const info = parseInfo(text);
  const mode = info.get("redis_mode") ?? info.get("server_mode") ?? "standalone";
  if (mode !== "standalone")
    throw new Error(`${address} is in ${mode} mode; only a standalone Redis can be followed`);
  if (replicates instanceof Error)
    throw new Error(
      `${address} does not accept replicas with this login, as with most hosted services; import an RDB file instead`,
    );
  return {
    version: versionOf(info),
    position: positionOf(info),
    memoryBytes: Number(info.get("used_memory") ?? 0),
    databases: highestDatabaseOf(info) + 1,
  };
}
