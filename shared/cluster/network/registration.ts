import { isLoopback } from "#shared/lib/ip-address.ts";
import { rangeOf } from "#shared/model/network-range.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { Member, TunnelEndpoint } from "#shared/registry/records/member.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";

interface Own {
  readonly level: number;
  /** The range that the host uses now, and whether the setting `workload_network` names it. */
  readonly range: string;
  readonly isConfigured: boolean;
  readonly tunnel: TunnelEndpoint | null;
}

/** Returns the command that brings a host's recorded subnet and key up to date, or null if none is needed. */
export function registrationOf(
  { peer, addr, network }: Member,
  { level, range, isConfigured, tunnel }: Own,
): CommandOf<"member.set_network"> | null {
  if (level < SUPPORTED_LEVEL || isLoopback(addr)) return null;
  const isCurrent =
    network !== undefined &&
    (!isConfigured || rangeOf(network.subnet) === range) &&
    network.tunnel?.key === tunnel?.key &&
    network.tunnel?.port === tunnel?.port;
  return isCurrent
    ? null
    : { type: "member.set_network", peer, range, isConfigured, ...(tunnel && { tunnel }) };
}
