import type { Manifest } from "#shared/contract/manifest.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import {
  compact,
  diff,
  requireUnchanged,
  sortedMap,
  stepsOf,
  tagCommands,
  type Section,
} from "#shared/manifest/section.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { groupByUuid } from "#shared/registry/queries/host-groups.ts";
import type { Network } from "#shared/registry/records/network.ts";
import { sortedTags } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { findGroup } from "./cluster-and-hosts.ts";

type NetworkSpec = NonNullable<Manifest["networks"]>[string];

const LINK_DEFAULTS = { mode: "bridged", vlan: "" } as const;

function describe(state: Readonly<RegistryState>, network: Network) {
  const { subnet, gateway, subnet6, gateway6, macPrefix, reserved, tags, links } = network;
  const groups = links.map(
    ({ group, ...link }) => [groupByUuid(state, group)?.name ?? group, compact(link, LINK_DEFAULTS)] as const,
  );
  return {
    subnet,
    gateway,
    subnet6,
    gateway6,
    mac_prefix: macPrefix,
    reserved: sortedTags(reserved),
    tags,
    groups: sortedMap(groups),
  };
}

export const findNetwork = ({ networks }: Readonly<RegistryState>, name: string): Network | undefined =>
  networks.values().find((one) => one.name === name);

function planNetwork(draft: Draft, name: string, spec: NetworkSpec): void {
  const { state } = draft;
  const path = ["networks", name];
  const {
    subnet,
    gateway = null,
    subnet6 = null,
    gateway6 = null,
    mac_prefix = null,
    reserved = [],
    groups = {},
  } = spec;
  if (subnet === undefined) throw invalid(path, "needs subnet");
  const existing = findNetwork(state, name);
  if (existing !== undefined) requireUnchanged([...path, "subnet"], existing.subnet, subnet);
  const uuid = existing?.uuid ?? draft.options.newUuid();
  const details = { gateway, subnet6, gateway6, mac_prefix };
  const tags = sortedTags(spec.tags ?? []);
  const links = Object.entries(groups).map(([groupName, link]) => {
    const group = findGroup(state, groupName)?.uuid;
    if (group === undefined) throw invalid([...path, "groups", groupName], "this group does not exist");
    return { group, ...LINK_DEFAULTS, ...link };
  });
  const shownLinks = sortedMap(
    Object.entries(groups).map(([group, link]) => [group, compact(link, LINK_DEFAULTS)]),
  );
  const desired = { subnet, ...details, reserved: sortedTags(reserved), tags, groups: shownLinks };
  const fields = diff(existing === undefined ? null : describe(state, existing), desired);
  if (fields.length === 0) return;
  const release = existing?.reserved.filter((address) => !reserved.includes(address)) ?? [];
  const dropped = existing?.links.filter(({ group }) => !links.some((one) => one.group === group)) ?? [];
  const all: readonly Command[] = [
    existing === undefined
      ? { type: "network.create", uuid, name, subnet, ...details, reserve: reserved }
      : { type: "network.update", uuid, ...details, reserve: reserved, release },
    ...tagCommands({ of: "network", id: uuid }, existing?.tags, tags),
    ...dropped.map(({ group }) => ({ type: "network.disconnect", uuid, group }) as const),
    ...links.map((link) => ({ type: "network.connect", uuid, ...link }) as const),
  ];
  draft.add({
    action: existing ? "change" : "create",
    kind: "network",
    name,
    fields,
    path,
    steps: stepsOf(all),
  });
}

export const networksSection: Section = {
  key: "networks",
  export: ({ view: { registry } }) =>
    sortedMap(registry.networks.values().map((one) => [one.name, compact(describe(registry, one))])),
  *apply(draft, { networks = {} }) {
    for (const [name, spec] of Object.entries(networks)) yield planNetwork(draft, name, spec);
  },
  *prune(draft, { networks = {} }) {
    for (const { uuid, name, links } of draft.before.registry.networks.values()) {
      if (Object.hasOwn(networks, name)) continue;
      const disconnects = links.map(({ group }) => ({ type: "network.disconnect", uuid, group }) as const);
      const steps = stepsOf([...disconnects, { type: "network.delete", uuid }]);
      yield draft.add({
        action: "delete",
        kind: "network",
        name,
        fields: [],
        path: ["networks"],
        steps,
      });
    }
  },
};
