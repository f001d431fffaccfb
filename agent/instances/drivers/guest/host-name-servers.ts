import { readFile } from "node:fs/promises";
import { isIP } from "node:net";

import { isLoopback, isWildcard } from "#shared/lib/ip-address.ts";

/** systemd-resolved lists its upstream servers in the second file; the first then names only its local stub. */
const RESOLVER_FILES = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];

/** Returns the host's name servers that a guest with its own network can reach: those not on loopback. */
export async function hostNameServers(files = RESOLVER_FILES): Promise<readonly string[]> {
  for (const file of files) {
    const text = await readFile(file, "utf8").catch(() => "");
    const servers = [...text.matchAll(/^\s*nameserver\s+([\da-f.:]+)(?=\s|$)/gim)]
      .map(([, address = ""]) => address)
      .filter((address) => isIP(address) !== 0 && !isLoopback(address) && !isWildcard(address));
    if (servers.length > 0) return servers;
  }
  return [];
}
