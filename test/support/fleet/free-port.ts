import { createServer } from "node:net";

import { ADDRESS_PORTS } from "#shared/registry/records/address.ts";

/**
 * Test ports lie below Linux's ephemeral range (32768 and up), where an outgoing connection could take the port of a
 * temporarily stopped program. They also avoid the ports that agents give to replicas and addresses.
 */
const [FROM, TO] = [21_000, ADDRESS_PORTS.first - 100];

/** Returns a loopback port that is currently unused. */
export function freePort(): Promise<number> {
  return freePorts("127.0.0.1", 1);
}

/** Recently allocated ports are not reused, because their owners may not be listening yet. */
const RECENT_PORTS_MAX = 200;
let recentPorts: readonly number[] = [];

/** Returns the first of `count` consecutive free ports. */
export async function freePorts(address: string, count: number): Promise<number> {
  for (;;) {
    const port = FROM + Math.floor(Math.random() * (TO - FROM));
    const all = Array.from({ length: count }, (_, n) => port + n);
    if (all.some((one) => recentPorts.includes(one))) continue;
    recentPorts = [...recentPorts, ...all].slice(-RECENT_PORTS_MAX);
    if ((await Promise.all(all.map((one) => canListen(address, one)))).every(Boolean)) return port;
  }
}

function canListen(address: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once("error", () => resolve(false));
    server.listen(port, address, () => server.close(() => resolve(true)));
  });
}
