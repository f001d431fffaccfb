import { expect, test } from "vitest";

import { addressClientsOf } from "#shared/scaling-groups/address-balancers.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Network } from "#shared/registry/records/network.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";

const OWN = ["10.0.0.1", "10.0.0.99"];
const FIXED = { link: "br0", network: "lan", ip: "10.5.0.7" };
const DHCP = { link: "br0", network: null, ip: null };

test.each([
  ["a program, whose NIC is only a record", "process", "peer-1", DHCP, []],
  ["a container with a fixed address", "container", "peer-1", FIXED, ["10.5.0.7"]],
  ["a VM that has migrated", "vm", "peer-2", { ...DHCP, link: null }, ["10.0.0.2"]],
  ["a VM that has migrated on a bridge", "vm", "peer-2", FIXED, ["10.0.0.2", "10.5.0.7"]],
  ["a guest that obtains its own address", "container", "peer-1", DHCP, null],
  ["no text that is not an address", "container", "peer-1", { ...FIXED, ip: "0/0\n  bind :1" }, []],
])("an address admits its host, and %s", (_what, kind, host, nic, others) => {
  const { state } = withHosts(2);
  state.networks.set("lan", { subnet: "10.5.0.0/24", links: [] } as unknown as Network);
  const user = { kind, host, nics: [nic] } as unknown as Instance;
  expect(
    addressClientsOf(state, state.members.get("peer-1") as Member, {
      users: [user],
      source: "10.0.0.99",
      subnet: "10.208.16.0/22",
    }),
  ).toEqual({
    own: [...[...OWN, ...(others ?? [])].toSorted(), "10.208.16.0/22", "169.254.64.0/18"],
    admitsAll: others === null,
  });
});
