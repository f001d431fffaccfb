import { hostCandidates, meshCandidates } from "./host-addresses.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { chooseAddress } from "#shared/cluster/bootstrap/choose-host-address.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { canonicalAddress } from "#shared/lib/ip-address.ts";
import { HOST_ADDRESSES_MAX } from "#shared/lib/limits.ts";
import { withAddressFirst } from "#shared/registry/queries/host-addresses.ts";
import type { NewMember } from "#shared/registry/records/member.ts";

export type MemberRecordDeps = Pick<
  BootstrapDeps,
  "inventory" | "transport" | "host" | "apiUrls" | "socketDirectory"
>;

/** Builds this host's member record, except `flash_bytes`. Throws `config_error` if an address is unusable. */
export function memberRecordOf(
  deps: MemberRecordDeps,
  { identity, limits, bigstore }: BootstrapRequest,
): NewMember {
  const addresses = addressesOf(deps, identity);
  const external = identity.externalAddrs.map((text) => {
    const address = canonicalAddress(text);
    if (address !== null) return address;
    const rule = `${text} is not a valid IP address`;
    throw new AppError("config_error", { field: "node.identity.external_addr", rule });
  });
  return {
    peer: deps.host.peer,
    uuid: deps.host.uuid,
    name: identity.name ?? deps.host.name,
    ...addresses,
    external_addrs: [...new Set(external)],
    api_urls: [...deps.apiUrls()],
    rack_id: identity.rackId ?? null,
    software_version: deps.host.softwareVersion,
    memory_bytes: Math.floor(deps.inventory.current().static.memory_total),
    ...omitUndefined({
      second_rack_id: identity.secondRackId,
      accept_servers: identity.acceptServers,
      // If `use_internal_ipv6` is absent, the cluster's setting applies.
      use_internal_ipv6: identity.useInternalIpv6,
      max_listeners: limits.maxListeners,
      max_redis_servers: limits.maxRedisServers,
      bigstore_enabled: bigstore.enabled,
      bigstore_driver: bigstore.driver,
      socket_directory: deps.socketDirectory,
    }),
  };
}

function omitUndefined<T extends object>(fields: T): { [K in keyof T]?: Exclude<T[K], undefined> } {
  const entries = Object.entries(fields).filter(([, value]) => value !== undefined);
  return Object.fromEntries(entries) as { [K in keyof T]?: Exclude<T[K], undefined> };
}

/** Returns the cluster address and the mesh addresses of this host. See `chooseAddress`. */
export function addressesOf(
  deps: Pick<BootstrapDeps, "inventory" | "transport">,
  { addr: requestedText, useInternalIpv6 = false }: BootstrapRequest["identity"],
  preferred: string | null = null,
): Pick<NewMember, "addr" | "mesh_addrs"> {
  const listening = deps.transport.listenAddrs();
  const field = "node.identity.addr";
  const requested = requestedText === undefined ? null : canonicalAddress(requestedText);
  if (requestedText !== undefined && requested === null) {
    throw new AppError("config_error", { field, rule: `${requestedText} is not a valid IP address` });
  }
  const host = hostCandidates(deps.inventory.current().static.addresses);
  const family = useInternalIpv6 ? "ipv6" : null;
  const chosen = chooseAddress({ requested, preferred, family, host, mesh: meshCandidates(listening) });
  if (chosen.ok) {
    const { address: addr } = chosen;
    return { addr, mesh_addrs: withAddressFirst(addr, listening).slice(0, HOST_ADDRESSES_MAX) };
  }
  const kind = useInternalIpv6 ? "IPv6 address" : "address";
  if (chosen.allowed.length > 0) {
    const rule = `${requestedText} is not an ${kind} of this host; use one of ${chosen.allowed.join(", ")}`;
    throw new AppError("config_error", { field, rule });
  }
  throw new AppError("config_error", {
    field: useInternalIpv6 ? "node.identity.use_internal_ipv6" : field,
    rule: `this host has no ${kind} that other hosts can reach`,
  });
}
