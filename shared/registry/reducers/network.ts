import { Type } from "typebox";

import { parseIpv4 } from "#shared/lib/ip-address.ts";
import { byText, canonicalJson } from "#shared/lib/canonical-json.ts";
import {
  GROUP_NAME_CHARS_MAX,
  NETWORK_ADDRESSES_MAX,
  NETWORKS_MAX,
  REFUSAL_NAMES_MAX,
} from "#shared/registry/limits.ts";
import { groupByUuid, groupOf } from "#shared/registry/queries/host-groups.ts";
import { sortedAddresses, instancesIn, validateNetwork } from "#shared/registry/queries/networks.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { Address, Uuid, Tags, sortedTags } from "#shared/registry/records/shared-field-schemas.ts";
import { LinkMode, type Network } from "#shared/registry/records/network.ts";
import { done, refuse, recordSet, recordDeleted, type Touched } from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Network names allow few characters, because they appear in URL paths. */
const Name = Type.String({ minLength: 1, maxLength: GROUP_NAME_CHARS_MAX, pattern: "^[\\w.-]+$" });
const Addresses = Type.Optional(Type.Array(Address, { maxItems: NETWORK_ADDRESSES_MAX }));
/** An optional address setting of a network, such as its gateway. Null clears it. */
const OptionalAddress = Type.Optional(Type.Union([Address, Type.Null()]));

const Details = {
  gateway: OptionalAddress,
  subnet6: OptionalAddress,
  gateway6: OptionalAddress,
  mac_prefix: OptionalAddress,
};

const createNetwork = rule(
  { uuid: Uuid, name: Name, subnet: Address, ...Details, reserve: Addresses, tags: Type.Optional(Tags) },
  (state, command, { at }) => {
    const { uuid, name, subnet, reserve = [], tags = [] } = command;
    const { gateway = null, subnet6 = null, gateway6 = null, mac_prefix: macPrefix = null } = command;
    const holder = state.networks.get(uuid) ?? networkNamed(state, name);
    if (holder !== undefined) return refuse("network_exists", { name, uuid: holder.uuid });
    if (state.networks.size >= NETWORKS_MAX)
      return refuse("limit_reached", { what: "networks", limit: NETWORKS_MAX });
    const own = { uuid, name, subnet, gateway, subnet6, gateway6, macPrefix, links: [] };
    const reason = validateNetwork({ ...own, reserved: reserve });
    if (reason !== null) return refuse("network_refused", { reason });
    const reserved = sortedAddresses(numbersOf(reserve));
    state.networks.set(uuid, { ...own, reserved, tags: sortedTags(tags), createdAt: at, changedAt: at });
    return done([recordSet("networks", uuid)]);
  },
);

/** Updates the given fields of a network. Reserving and releasing addresses is idempotent. */
const updateNetwork = rule(
  { uuid: Uuid, name: Type.Optional(Name), ...Details, reserve: Addresses, release: Addresses },
  (state, command, { at }) => {
    const { uuid, reserve = [], release = [] } = command;
    const existing = state.networks.get(uuid);
    if (existing === undefined) return refuse("network_not_found", { network: uuid });
    const { name = existing.name, gateway = existing.gateway, subnet6 = existing.subnet6 } = command;
    const { gateway6 = existing.gateway6, mac_prefix: macPrefix = existing.macPrefix } = command;
    const holder = networkNamed(state, name);
    if (holder !== undefined && holder !== existing)
      return refuse("network_exists", { name, uuid: holder.uuid });
    const changed = { ...existing, name, gateway, subnet6, gateway6, macPrefix };
    const reason = validateNetwork({ ...changed, reserved: [...reserve, ...release] });
    if (reason !== null) return refuse("network_refused", { reason });
    const released = new Set(numbersOf(release));
    const remaining = numbersOf([...existing.reserved, ...reserve]).filter((one) => !released.has(one));
    if (remaining.length > NETWORK_ADDRESSES_MAX)
      return refuse("limit_reached", { what: "reserved addresses", limit: NETWORK_ADDRESSES_MAX });
    return put(state, existing, { ...changed, reserved: sortedAddresses(remaining) }, at);
  },
);

const deleteNetwork = rule({ uuid: Uuid }, (state, { uuid }) => {
  const existing = state.networks.get(uuid);
  if (existing === undefined) return refuse("network_not_found", { network: uuid });
  if (existing.links.length > 0) {
    const groups = existing.links.flatMap(({ group }) => groupByUuid(state, group)?.name ?? []);
    return refuse("network_in_use", { network: existing.name, by: groups.slice(0, REFUSAL_NAMES_MAX) });
  }
  state.networks.delete(uuid);
  return done([recordDeleted("networks", uuid)]);
});

/** Connects a node group to a network, or updates the existing connection. */
const connect = rule(
  {
    uuid: Uuid,
    group: Uuid,
    mode: LinkMode,
    link: Type.String({ minLength: 1, maxLength: 64 }),
    vlan: Type.Optional(Type.String({ maxLength: 64 })),
  },
  (state, { uuid, group, mode, link, vlan = "" }, { at }) => {
    const existing = state.networks.get(uuid);
    if (existing === undefined) return refuse("network_not_found", { network: uuid });
    if (groupByUuid(state, group) === undefined) return refuse("group_not_found", { group });
    const links = [...existing.links.filter((one) => one.group !== group), { group, mode, link, vlan }];
    links.sort((a, b) => byText(a.group, b.group));
    return put(state, existing, { ...existing, links }, at);
  },
);

const disconnect = rule({ uuid: Uuid, group: Uuid }, (state, { uuid, group }, { at }) => {
  const existing = state.networks.get(uuid);
  if (existing === undefined) return refuse("network_not_found", { network: uuid });
  if (groupByUuid(state, group) === undefined) return refuse("group_not_found", { group });
  const users = instancesIn(state, uuid).filter((instance) => {
    const host = state.members.get(assignedHostOf(instance) ?? "");
    return host !== undefined && groupOf(state, host)?.uuid === group;
  });
  if (users.length > 0) {
    const names = users.slice(0, REFUSAL_NAMES_MAX).map(({ name }) => name);
    return refuse("network_in_use", { network: existing.name, by: names });
  }
  return put(state, existing, withoutLink(existing, group), at);
});

export const networkRules = {
  "network.create": createNetwork,
  "network.update": updateNetwork,
  "network.delete": deleteNetwork,
  "network.connect": connect,
  "network.disconnect": disconnect,
};

export function disconnectGroup(state: RegistryState, group: string): Touched[] {
  const connected = [...state.networks.values()].filter(({ links }) =>
    links.some((one) => one.group === group),
  );
  for (const one of connected) state.networks.set(one.uuid, withoutLink(one, group));
  return connected.map(({ uuid }) => recordSet("networks", uuid)).toSorted((a, b) => byText(a.id, b.id));
}

function withoutLink(network: Network, group: string): Network {
  return { ...network, links: network.links.filter((link) => link.group !== group) };
}

function put(state: RegistryState, existing: Network, changed: Network, at: Network["changedAt"]) {
  if (canonicalJson(changed) === canonicalJson(existing)) return done([]);
  state.networks.set(existing.uuid, { ...changed, changedAt: at });
  return done([recordSet("networks", existing.uuid)]);
}

function networkNamed({ networks }: RegistryState, name: string): Network | undefined {
  return networks.values().find((one) => one.name === name);
}

function numbersOf(addresses: readonly string[]): number[] {
  return addresses.map(parseIpv4).filter((one) => one !== null);
}
