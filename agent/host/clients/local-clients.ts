import { networkInterfaces } from "node:os";

import { socketsBetween } from "#agent/host/supervision/listening-sockets.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import type { LocalClients } from "#agent/ports/local-clients.ts";
import { canonicalAddress, isLoopback } from "#shared/lib/ip-address.ts";

/** A directory service may be slow to list a user's groups. */
const GROUP_LOOKUP_MS_MAX = 10_000;

/** Identifies clients by the owner that the kernel records for their sockets. Members of `group` are administrators. */
export function localClients(group = "muster"): LocalClients {
  const isAdministrator = async (uid: number): Promise<boolean> =>
    uid === 0 || uid === process.geteuid?.() || (await groupsOf(uid)).includes(group);
  return {
    async kindOf({ localAddress, localPort, remoteAddress, remotePort }) {
      if (!localAddress || !localPort || !remoteAddress || !remotePort) return "unprivileged";
      const [socket] = await socketsBetween(
        { address: remoteAddress, port: remotePort },
        { address: localAddress, port: localPort },
      );
      // A local client can reset its connection after sending a request, so a missing socket proves nothing.
      if (socket === undefined) return isOwnAddress(remoteAddress) ? "unprivileged" : "remote";
      return socket.uid !== null && (await isAdministrator(socket.uid)) ? "administrator" : "unprivileged";
    },
  };
}

function isOwnAddress(address: string): boolean {
  const own = Object.values(networkInterfaces()).flatMap((entries = []) => entries);
  const canonical = canonicalAddress(address.split("%")[0] ?? "");
  return isLoopback(address) || own.some((entry) => canonicalAddress(entry.address) === canonical);
}

/** Returns the names of a user's groups from the system's user database; none for an unknown user. */
async function groupsOf(uid: number): Promise<readonly string[]> {
  const listing = runTool(["id", "--groups", "--name", "--zero", String(uid)], {
    timeout: GROUP_LOOKUP_MS_MAX,
  });
  // `id` fails if one group has no name, but still lists the others.
  const { stdout = "" } = await listing.catch((error: unknown) => error as { readonly stdout?: string });
  return stdout.split("\0");
}
