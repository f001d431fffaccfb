import { describe, expect, test } from "vitest";

import {
  firstJoinedAddress,
  followAddress,
  settleGuess,
} from "#shared/cluster/bootstrap/follow-host-address.ts";
import { familyOf } from "#shared/lib/ip-address.ts";
import type { HostAddress } from "#shared/model/host-facts.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { findAddressConflict } from "#shared/registry/queries/host-addresses.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const PEER = "peer-1";

/** @param text Such as `eth0 10.0.0.1/24`. */
function hostAddress(text: string): HostAddress {
  const [if_name = "", address = "", bits] = text.split(/[ /]/);
  const unused = { private: false, mac: null, speed_mbps: null, bridge: false };
  return { if_name, address, format: familyOf(address), prefix_length: Number(bits), ...unused };
}

const own = (...texts: readonly string[]) => ({
  peer: PEER,
  addresses: texts.map(hostAddress),
  meshAddrs: [],
});

function clusterAt(addr: string) {
  const log = withReplicaSet(["a", "b"], {
    nodeOf: (uuid) => (uuid === "a" ? { uri: `${addr}:20000` } : {}),
  });
  log.must({ type: "member.configure", peer: PEER, addr });
  return log;
}

describe("a host whose address has vanished", () => {
  test.each<[string, string, readonly string[], string | undefined]>([
    ["takes its new lease", "eth0 10.0.0.3/24", ["eno1 10.0.2.15/24", "eth0 10.0.0.33/24"], "10.0.0.33"],
    [
      "follows its NIC to another subnet",
      "eth0 10.0.0.3/24",
      ["eth0 10.9.0.3/24", "eth0 fd00::3/64"],
      "10.9.0.3",
    ],
    [
      "prefers its subnet to a floating address",
      "eth0 10.0.0.3/24",
      ["eth0 10.0.0.2/32", "eth0 10.0.0.4/24"],
      "10.0.0.4",
    ],
    ["does not pick one of two", "eth0 10.0.0.3/24", ["eth0 10.8.0.3/24", "eth0 10.9.0.3/24"], undefined],
    ["waits for its VPN", "wg0 10.0.0.3/24", ["eth0 10.0.7.3/16"], undefined],
    ["does not become public", "eth0 10.0.0.3/24", ["eth0 203.0.113.3/24"], undefined],
    ["waits for its NIC", "eth0 10.0.0.3/24", [], undefined],
  ])("%s", (_what, before, now, addr) => {
    const log = clusterAt(hostAddress(before).address);
    const record = followAddress(log.state, own(before));
    if (record !== null) log.must(record);
    expect(followAddress(log.state, own(before))).toBeNull();
    expect(followAddress(log.state, own(...now))).toEqual(
      addr ? { type: "member.configure", peer: PEER, addr } : null,
    );
  });

  test("stays if its NIC is unknown, as after an upgrade", () => {
    expect(followAddress(clusterAt("10.0.0.3").state, own("eth0 10.0.0.4/8"))).toBeNull();
  });

  test("keeps an address that it advertises", () => {
    const log = clusterAt("10.0.0.3");
    log.must({ type: "member.update", peer: PEER, addr_nic: "eth0" });
    const meshAddrs = ["/ip4/10.0.0.3/tcp/9444"];
    expect(followAddress(log.state, { ...own("eth0 10.0.0.4/24"), meshAddrs })).toBeNull();
  });
});

test.each([
  ["10.0.0.1", "10.0.0.1"],
  ["10.0.2.15", "10.0.2.15"],
  ["127.0.0.1", "10.0.2.15"],
  [null, "10.0.2.15"],
])("a first host that reaches the second from %s settles on %s, once", (source, addr) => {
  const log = clusterAt("10.0.2.15");
  expect(firstJoinedAddress(log.state, PEER), "nothing was guessed").toBeNull();
  log.must({ type: "member.update", peer: PEER, addr_is_guess: true });
  expect(firstJoinedAddress(log.state, PEER)).toBe(log.state.members.get("peer-2")?.addr);
  const meshAddrs = ["10.0.2.15", "10.0.0.1"].map((address) => `/ip4/${address}/tcp/9444`);
  log.must(settleGuess(log.state, { ...own(), meshAddrs }, source));
  expect([log.state.members.get(PEER)?.addr, firstJoinedAddress(log.state, PEER)]).toEqual([addr, null]);
});

test("an address is taken until its member has failed, unless it is a loopback address", () => {
  const log = clusterAt("10.9.0.3");
  const holder = (addr: string) => findAddressConflict(log.state, { peer: "new", addr })?.peer;
  log.must({ type: "member.configure", peer: "peer-2", addr: "127.0.0.1" });
  expect([holder("10.9.0.3"), holder("127.0.0.1")]).toEqual([PEER, undefined]);
  log.must({ type: "member.set_failed", peer: PEER, failed: true });
  expect(holder("10.9.0.3")).toBeUndefined();
});

test("moving a replica publishes only its URI, keeps an operator's, and undoes no failover", () => {
  const log = clusterAt("10.0.0.3");
  log.must({ type: "node.update", uuid: "a", cfg: { staged: 1 } });
  const failedOver = { replicaset: SET, term: 9, version: 1, node: "b", host: "peer-2" };
  log.state.masters.set(SET, { ...failedOver, former: "a", next: null, position: null, released: false });
  const moves = ["a", "b"].map((uuid) => ({ uuid, from: "10.0.0.3:20000", to: "10.0.0.4:20000" }));
  log.must({ type: "config.move_nodes", moves });
  expect(appliedConfiguration(log.state)).toMatchObject({
    version: 2,
    nodes: [
      { uri: "10.0.0.4:20000", cfg: expect.toSatisfy((cfg: object) => !("staged" in cfg)) as object },
      { uri: "b:3301" },
    ],
  });
  expect(log.state.nodes.get("a")).toMatchObject({ uri: "10.0.0.4:20000", cfg: { staged: 1 } });
  expect(log.state.masters.get(SET)).toMatchObject({ node: "b", version: 2 });
  expect(log.apply({ type: "config.move_nodes", moves }).changes).toEqual([]);
});
