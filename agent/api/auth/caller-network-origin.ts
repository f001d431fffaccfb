import type { Socket } from "node:net";

import type { FastifyRequest } from "fastify";
import ipaddr from "ipaddr.js";

import { rateLimitKeyOf } from "#shared/lib/rate-limit-key.ts";

type Address = ipaddr.IPv4 | ipaddr.IPv6;

export interface Network {
  readonly address: string;
  readonly prefixLength: number;
}

/** A network, parsed. An IPv4-mapped IPv6 network is kept as the IPv4 network it means. */
type CidrBlock = readonly [base: Address, bits: number];

/** Where a request came from. `unknown`: the connection is gone already; nothing is granted to it. */
export type Caller =
  | { readonly kind: "unix" }
  | {
      readonly kind: "tcp";
      readonly address: Address;
      /** The client's address as a key for per-client limits; see `sourceOf`. */
      readonly source: string;
    }
  | { readonly kind: "unknown" };

/**
 * The caller of each connection, cached on its first request. Unix connections are marked by their listener: a missing
 * remote address proves nothing, since closed TCP sockets lack one too.
 */
const callers = new WeakMap<Socket, Caller>();
const UNIX: Caller = { kind: "unix" };
const UNKNOWN: Caller = { kind: "unknown" };

/** To be called by the listener of the unix socket for each connection, before its first request. */
export function markUnixConnection(socket: Socket): void {
  callers.set(socket, UNIX);
}

/** Fake sockets of the requests that this agent makes to itself. */
const internalSockets = new WeakSet<Socket>();

/** Marks a fake socket so that its request inherits the caller of `request` and skips logs and metrics. */
export function markInternalConnection(socket: Socket, request: FastifyRequest): void {
  callers.set(socket, callerOf(request));
  internalSockets.add(socket);
}

export function isInternalRequest(request: FastifyRequest): boolean {
  return internalSockets.has(request.raw.socket);
}

export function callerOf(request: FastifyRequest): Caller {
  const { socket } = request.raw;
  const known = callers.get(socket);
  if (known !== undefined) return known;
  const text = socket.remoteAddress;
  if (text === undefined || !ipaddr.isValid(text)) return UNKNOWN;
  const address = ipaddr.process(text);
  const caller: Caller = { kind: "tcp", address, source: rateLimitKeyOf(address.toString()) };
  callers.set(socket, caller);
  return caller;
}

/** Whether the caller is on this host: the unix socket, or a loopback address (127.0.0.0/8, ::1). */
export function isLocal(caller: Caller): boolean {
  return caller.kind === "unix" || (caller.kind === "tcp" && caller.address.range() === "loopback");
}

/** Parses a network. Throws if its address is invalid. */
export function toCidrBlock({ address, prefixLength }: Network): CidrBlock {
  const base = ipaddr.parse(address);
  if (base instanceof ipaddr.IPv6 && base.isIPv4MappedAddress() && prefixLength >= 96) {
    return [base.toIPv4Address(), prefixLength - 96];
  }
  return [base, prefixLength];
}

export function isWithin(caller: Caller, blocks: readonly CidrBlock[]): boolean {
  if (caller.kind !== "tcp") return false;
  const { address } = caller;
  return blocks.some(([base, bits]) => {
    if (address instanceof ipaddr.IPv4) return base instanceof ipaddr.IPv4 && address.match(base, bits);
    return base instanceof ipaddr.IPv6 && address.match(base, bits);
  });
}

/** Returns the key for per-client limits; see `rateLimitKeyOf`. */
export function sourceOf(caller: Caller): string {
  return caller.kind === "tcp" ? caller.source : caller.kind;
}

/** Returns the key, user plus address, to which a request's slots in `FairShareLimiter` are charged. */
export function quotaKeyOf(request: FastifyRequest): string {
  return JSON.stringify([request.principal?.name ?? null, sourceOf(callerOf(request))]);
}
