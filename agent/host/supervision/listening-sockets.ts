import { open, readdir, readFile, readlink } from "node:fs/promises";
import { endianness } from "node:os";
import { basename } from "node:path";

import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { addressOfBytes, canonicalAddress } from "#shared/lib/ip-address.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { listPids } from "./process-watch.ts";

/** A socket, identified by its inode as in `/proc/PID/fd`. */
export interface Socket {
  readonly inode: string;
}

/** A listening TCP socket on this host. */
export interface Listener extends Socket {
  /** The address that the socket listens on: IPv4, or IPv6 in brackets. */
  readonly address: string;
  readonly uid: number;
}

type PortListener = Listener & { readonly port: number };

interface Endpoint {
  readonly address: string;
  readonly port: number;
}

const TCP_TABLES = ["/proc/net/tcp", "/proc/net/tcp6"];
const [ESTABLISHED, CLOSE_WAIT, LISTENING] = ["01", "08", "0A"];
/** The SO_ACCEPTCON flag, which marks a listening socket in `/proc/net/unix`. */
const ACCEPTS = "00010000";
const WILDCARDS = ["0.0.0.0", "[::]"];

/** Returns the IPv4 and IPv6 listeners on a port. Empty for a redirected port, such as a container's. */
export async function listenersOn(port: number): Promise<readonly Listener[]> {
  return (await allListeners()).flatMap(({ port: at, ...listener }) => (at === port ? listener : []));
}

export async function allListeners(): Promise<readonly PortListener[]> {
  return (await Promise.all(TCP_TABLES.map(listenersIn))).flat();
}

/** Returns the ports of the UDP sockets that are not connected to one peer. */
export async function boundUdpPorts(): Promise<number[]> {
  const ports = [];
  for (const path of ["/proc/net/udp", "/proc/net/udp6"])
    for await (const { local, state } of rowsOf(path)) if (state !== ESTABLISHED) ports.push(portOf(local));
  return ports;
}

/** Returns the listener that receives connections to `address` (the most specific match), or null. */
export function listenerFor(listeners: readonly Listener[], address: string): Listener | null {
  const own = normalizeAddress(address);
  const wildcards = own.startsWith("[") ? WILDCARDS.slice(1) : WILDCARDS;
  for (const desired of [own, ...wildcards]) {
    const found = listeners.find((listener) => listener.address === desired);
    if (found !== undefined) return found;
  }
  return null;
}

export function conflictingListener(listeners: readonly Listener[], address: string): Listener | null {
  const isWildcard = WILDCARDS.includes(normalizeAddress(address));
  return (isWildcard ? listeners[0] : undefined) ?? listenerFor(listeners, address);
}

/** Returns listening Unix sockets by base name, since proc_net_unix(5) lists their paths unresolved. */
export async function unixListeners(name: string): Promise<readonly Socket[]> {
  const lines = (await readFile("/proc/net/unix", "utf8")).split("\n").map((line) => line.split(" "));
  return lines.flatMap((line) => {
    const [, , , flags, , , inode = "", path = ""] = line.filter((word) => word !== "");
    return flags === ACCEPTS && basename(path) === name ? [{ inode }] : [];
  });
}

/** Returns whether a process has the socket open, or null if it cannot be inspected. */
export async function hasSocket(pid: number, { inode }: Socket): Promise<boolean | null> {
  const directory = `/proc/${pid}/fd`;
  try {
    for (const fd of await readdir(directory)) {
      const target = await readlink(`${directory}/${fd}`).catch(() => "");
      if (target === `socket:[${inode}]`) return true;
    }
    return false;
  } catch (error) {
    // The process has exited or is exiting.
    return ["ENOENT", "ESRCH"].includes(errorCode(error) ?? "") ? false : null;
  }
}

/** Returns the process that holds a socket, or null if it is not visible. */
export async function holderOf(
  socket: Socket,
): Promise<{ readonly pid: number; readonly program: string } | null> {
  for (const pid of await listPids()) {
    if ((await hasSocket(pid, socket)) !== true) continue;
    const program = await readFile(`/proc/${pid}/comm`, "utf8").catch(() => "");
    return { pid, program: program.trim() };
  }
  return null;
}

/** Returns this host's TCP sockets that are bound to `from` and connected to `to`. `uid` is null for a closed one. */
export async function socketsBetween(
  from: Endpoint,
  to: Endpoint,
): Promise<readonly { readonly uid: number | null }[]> {
  const found = [];
  for (const path of TCP_TABLES)
    for await (const { local, remote, uid, inode } of rowsOf(path))
      // A socket that no process holds any more has no inode, and may be listed as root's.
      if (isAt(local, from) && isAt(remote, to)) found.push({ uid: inode === "0" ? null : uid });
  return found;
}

/** Returns the open TCP connections in the network namespace of a process, with the port at their own end. */
export async function connectionsOf(
  pid: number,
): Promise<{ readonly port: number; readonly peer: string }[]> {
  const found = [];
  for (const table of ["tcp", "tcp6"])
    for await (const { local, remote, state } of rowsOf(`/proc/${pid}/net/${table}`))
      if (state === ESTABLISHED || state === CLOSE_WAIT)
        found.push({ port: portOf(local), peer: addressOf(remote) });
  return found;
}

function isAt(hex: string, { address, port }: Endpoint): boolean {
  return portOf(hex) === port && addressOf(hex) === normalizeAddress(address.split("%")[0] ?? "");
}

/** The kernel lists listeners before all connections. */
async function listenersIn(path: string): Promise<readonly PortListener[]> {
  const found: PortListener[] = [];
  for await (const { local, state, uid, inode } of rowsOf(path)) {
    if (state !== LISTENING) break;
    found.push({ address: addressOf(local), port: portOf(local), uid, inode });
  }
  return found;
}

/** Parses `/proc/net/tcp` (proc(5)). `local` and `remote` are an address and a port in hex, separated by a colon. */
async function* rowsOf(path: string) {
  await using file = await open(path).catch(() => null); // A host may have no IPv6.
  if (file === null) return;
  for await (const line of file.readLines()) {
    const [slot, local = "", remote = "", state, , , , uid, , inode = ""] = line.trim().split(/\s+/);
    if (slot !== "sl") yield { local, remote, state, uid: Number(uid), inode };
  }
}

function portOf(endpoint: string): number {
  return Number.parseInt(endpoint.slice(endpoint.indexOf(":") + 1), 16);
}

/** Decodes an IP address from `/proc/net/tcp`, written as 32-bit hex words in host byte order. */
function addressOf(endpoint: string): string {
  const hex = endpoint.slice(0, endpoint.indexOf(":"));
  const words = Array.from({ length: hex.length / 8 }, (_, at) =>
    Buffer.from(hex.slice(8 * at, 8 * at + 8), "hex"),
  );
  const bytes = Buffer.concat(words.map((word) => (endianness() === "LE" ? word.toReversed() : word)));
  return hostInUrl(addressOfBytes(bytes));
}

function normalizeAddress(address: string): string {
  return hostInUrl(canonicalAddress(address) ?? address);
}
