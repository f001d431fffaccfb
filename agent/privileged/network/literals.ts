import { isIP } from "node:net";

// A plan comes from the agent, and becomes text for programs that run as root. Every value passes one of these functions.

function checked(isValid: boolean, what: string, value: unknown): string {
  if (!isValid) throw new Error(`invalid root helper request: bad ${what}`);
  return String(value);
}

const familyOf = (text: unknown): number =>
  typeof text === "string" && /^[\da-f.:]+$/i.test(text) ? isIP(text) : 0;

export const address = (text: string): string => checked(familyOf(text) !== 0, "IP address", text);
export const ipv4 = (text: string): string => checked(familyOf(text) === 4, "IPv4 address", text);
export const isIpv6 = (text: string): boolean => text.includes(":");

/** An address, with or without a prefix length. */
export function network(text: string): string {
  const [, first, bits = "0"] =
    (typeof text === "string" && /^([^/]+)(?:\/(0|[1-9]\d{0,2}))?$/.exec(text)) || [];
  const family = familyOf(first);
  return checked(family !== 0 && Number(bits) <= (family === 4 ? 32 : 128), "network", text);
}

/** A block of the workloads' range. Nothing else may be routed to containers. */
export function block(text: string): string {
  const isPrivate =
    /^(?:10\.|172\.(?:1[6-9]|2\d|3[01])\.|100\.(?:6[4-9]|[7-9]\d|1[01]\d|12[0-7])\.).*\.0\/(?:1[89]|2[0-2])$/;
  return checked(isPrivate.test(network(text)), "subnet", text);
}

export const gatewayOf = (subnet: string): string => block(subnet).replace(/0\/\d+$/, "1");

/** Returns the position of a container's address in a subnet of 1,024, or null if it is not one of those. */
export function numberIn(subnet: string, container: string): number | null {
  const valueOf = (dotted: string): number =>
    dotted.split(".").reduce((sum, part) => sum * 256 + Number.parseInt(part, 10), 0);
  const number = valueOf(container) - valueOf(subnet);
  return number >= 2 && number < 1024 ? number : null;
}

export function port(value: number, least = 1): string {
  return checked(Number.isInteger(value) && value >= least && value <= 0xff_ff, "port", value);
}

/** The agent cannot close or reroute a well-known port, such as SSH's. */
export function unprivilegedRange([first, last]: readonly [number, number]): string {
  return first === last ? port(first, 1024) : `${port(first, 1024)}-${port(last, first)}`;
}

export function range([first, last]: readonly [number, number]): string {
  return first === last ? port(first) : `${port(first)}-${port(last, first)}`;
}

export const mtu = (value: number): string => port(value, 576);
export const protocol = (text: string): string => checked(text === "tcp" || text === "udp", "protocol", text);
export const key = (text: string): string =>
  checked(typeof text === "string" && /^[A-Za-z\d+/]{43}=$/.test(text), "key", text);
export const mac = (text: string): string =>
  checked(typeof text === "string" && /^[\da-f]{2}(?::[\da-f]{2}){5}$/i.test(text), "MAC address", text);
