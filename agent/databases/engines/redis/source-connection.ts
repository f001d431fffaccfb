import { lookup } from "node:dns/promises";
import type { Socket } from "node:net";
import { addAbortSignal } from "node:stream";

import { outboundAddressFilter } from "#agent/lib/outbound/address-filter.ts";
import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import type { Source } from "#shared/databases/desired-state.ts";
import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { splitAddress } from "#agent/databases/engines/address.ts";

const LIFETIME_MS_DEFAULT = 10_000;
const QUOTED_CHARS_MAX = 100;
/** A Redis on the same host is a legitimate source. */
const isAllowed = outboundAddressFilter([
  { family: "ipv4", address: "127.0.0.0", prefixLength: 8 },
  { family: "ipv6", address: "::1", prefixLength: 128 },
]);

interface SourceConnection extends Disposable {
  readonly socket: Socket;
  readonly send: PipelineConnection["send"];
}

/** Logs in to the external Redis that a database follows. Rejects with the reason for the operator. */
export async function connectToSource(
  { address, login }: Source,
  lifetimeMs = LIFETIME_MS_DEFAULT,
): Promise<SourceConnection> {
  const { host, port } = splitAddress(address);
  const unreachable = (error: unknown): never => {
    throw new Error(`no Redis without TLS responds at ${address}: ${errorMessage(error)}`);
  };
  const resolved = await lookup(host, { all: true }).catch(unreachable);
  if (!resolved.every((one) => isAllowed(one.address))) throw new Error(`${host} is a reserved address`);
  const connection = new PipelineConnection({ host, port: Number(port) });
  const socket = addAbortSignal(AbortSignal.timeout(lifetimeMs), connection.socket);
  const send: SourceConnection["send"] = (commands) => connection.send(commands).catch(unreachable);
  // Before Redis 6, AUTH takes no user name.
  const auth =
    login === null
      ? ["PING"]
      : ["AUTH", ...(login.name === DEFAULT_USER ? [] : [login.name]), login.password];
  const [reply] = await send([auth]);
  if (!(reply instanceof Error) || /^(?:LOADING|MASTERDOWN)/.test(reply.message))
    return { socket, send, [Symbol.dispose]: () => void socket.destroy() };
  socket.destroy();
  // The error for an unknown command goes on to quote its arguments.
  const [reason = ""] = reply.message.split(/['`]/, 1);
  throw new Error(`${address} refuses the login: ${printable(reason)}`);
}

/** Makes a source's untrusted text fit for a message. */
export function printable(text: string): string {
  return text.slice(0, QUOTED_CHARS_MAX).replaceAll(/[^ -~]/g, "?");
}
