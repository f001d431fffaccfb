import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { pipeline } from "node:stream";

import type { QmpClient } from "./qmp-client.ts";

// QEMU's main loop, and with it the guest, blocks while QEMU sets up a connection to another host, and `yank` cannot
// close such a connection yet. These functions limit that wait, in case the other host falls silent.

const CONNECT_TIMEOUT_MS = 10_000;
const SOCKET_OPTIONS = { noDelay: true, allowHalfOpen: true };
const NBD_OPEN_TIMEOUT_S = 3;
const NBD_OPEN_TIMEOUT_SINCE_MAJOR = 7;

export interface TcpAddress {
  readonly host: string;
  readonly port: number;
}

async function connectTo({ host, port }: TcpAddress): Promise<Socket> {
  const socket = connect({ host, port, ...SOCKET_OPTIONS }).on("error", () => undefined);
  socket.setTimeout(CONNECT_TIMEOUT_MS, () =>
    socket.destroy(new Error(`${host} did not respond on port ${port}`)),
  );
  await once(socket, "connect");
  return socket.setTimeout(0);
}

/** Rejects if a port is closed or blocked, which the agent can find out without pausing the guest. */
export async function requireReachable(address: TcpAddress): Promise<void> {
  (await connectTo(address)).destroy();
}

/** Returns the options of a block node for a disk that another host exports. `key` is the ID of a TLS key object. */
export function nbdClient(monitor: QmpClient, { host, port }: TcpAddress, name: string, key: string) {
  return {
    driver: "nbd",
    server: { type: "inet", host, port: String(port) },
    export: name,
    "tls-creds": key,
    ...(monitor.major >= NBD_OPEN_TIMEOUT_SINCE_MAJOR && { "open-timeout": NBD_OPEN_TIMEOUT_S }),
  };
}

/**
 * Returns an address that passes one connection from this host on to `to`, until it is disposed of. A migration needs
 * this, because its TLS handshake has no timeout. The address is not on loopback, which QEMU's unit may not connect to.
 */
export async function openRelay(to: TcpAddress): Promise<TcpAddress & Disposable> {
  using stack = new DisposableStack();
  const target = stack.adopt(await connectTo(to), (one) => void one.destroy());
  const host = target.localAddress;
  if (host === undefined) throw new Error("the target host closed the connection");
  const server = stack.adopt(createServer(SOCKET_OPTIONS), (one) => void one.close());
  await once(server.listen({ host, port: 0 }), "listening");
  const relay = stack.move();
  server.on("connection", (qemu) => {
    if (qemu.remoteAddress !== host) return void qemu.destroy();
    server.close();
    relay.defer(() => void qemu.destroy());
    // QEMU itself reports a broken connection.
    pipeline(qemu, target, () => undefined);
    pipeline(target, qemu, () => undefined);
  });
  return { host, port: (server.address() as AddressInfo).port, [Symbol.dispose]: () => relay.dispose() };
}
