import { once } from "node:events";
import { connect } from "node:net";

import { pass, type Check } from "./check-interface.ts";

/** A health check that passes if the address accepts a TCP connection. */
export function tcpCheck({ host, port }: { readonly host: string; readonly port: number }): Check {
  return async ({ signal, begin }) => {
    begin();
    const socket = connect({ host, port });
    try {
      await once(socket, "connect", { signal });
      return pass("accepts connections");
    } finally {
      socket.destroy();
    }
  };
}
