import { createSocket } from "node:dgram";
import { once } from "node:events";

import { canonicalAddress, familyOf } from "#shared/lib/ip-address.ts";

const DISCARD_PORT = 9;

/** Returns the address from which this host sends to another, or null if it has no route. Sends nothing. */
export async function sourceAddressFor(destination: string): Promise<string | null> {
  await using socket = createSocket(familyOf(destination) === "ipv4" ? "udp4" : "udp6");
  try {
    socket.connect(DISCARD_PORT, destination);
    await once(socket, "connect");
    return canonicalAddress(socket.address().address);
  } catch {
    return null;
  }
}
