import { once } from "node:events";
import { connect, type Socket } from "node:net";

import { pass, type Check } from "./check-interface.ts";

/** How long a forwarder may take to find that nothing listens behind it. It shares its container's CPU limit. */
const FORWARDING_MS = 500;

export interface TcpTarget {
  readonly host: string;
  readonly port: number;
  /** Set if pasta may have the port, as for a container that was started without private ports. It accepts every connection, and closes it if the container refuses. */
  readonly isForwarded?: boolean;
}

/** A health check that passes if the address accepts a TCP connection. */
export function tcpCheck({ host, port, isForwarded = false }: TcpTarget): Check {
  return async ({ signal, begin }) => {
    begin();
    const socket = connect({ host, port });
    try {
      await once(socket, "connect", { signal });
      if (isForwarded && (await isClosedAtOnce(socket, signal)))
        throw new Error("the container refuses connections at its container_port");
      return pass("accepts connections");
    } finally {
      socket.destroy();
    }
  };
}

async function isClosedAtOnce(socket: Socket, signal: AbortSignal): Promise<boolean> {
  const waited = AbortSignal.timeout(FORWARDING_MS);
  try {
    await once(socket, "readable", { signal: AbortSignal.any([signal, waited]) });
    return socket.read() === null;
  } catch {
    signal.throwIfAborted();
    return !waited.aborted;
  }
}
