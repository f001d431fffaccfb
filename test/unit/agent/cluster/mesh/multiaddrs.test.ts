import { describe, expect, test } from "vitest";

import {
  dialMultiaddr,
  ipv4Endpoints,
  listenMultiaddr,
  reachableAddrs,
} from "#agent/cluster/mesh/multiaddrs.ts";

const PEER = "12D3KooWBqXTMWQSLFmnyiv1DWBpTGtXfVVmyULYD7eFNgVBDK5h";

describe("mesh addresses", () => {
  test("formats a listen address as a multiaddr", () => {
    expect(listenMultiaddr({ address: "0.0.0.0", port: 9444 })).toBe("/ip4/0.0.0.0/tcp/9444");
    expect(listenMultiaddr({ address: "2001:db8::7", port: 1 })).toBe("/ip6/2001:db8::7/tcp/1");
  });

  test("dials only TCP/IP addresses, bound to the peer ID", () => {
    expect(dialMultiaddr("/ip4/10.0.0.1/tcp/9444", PEER)?.toString()).toBe(
      `/ip4/10.0.0.1/tcp/9444/p2p/${PEER}`,
    );
    expect(dialMultiaddr("/ip6/2001:db8::7/tcp/9444", PEER)).not.toBeNull();
    for (const bad of [
      "/ip4/10.0.0.1/udp/1",
      "/dns4/example.com/tcp/1",
      "/ip4/10.0.0.999/tcp/1",
      "/unix/x",
      "x",
    ]) {
      expect(dialMultiaddr(bad, PEER)).toBeNull();
    }
  });

  test("omits loopback addresses unless they are explicit or the only ones", () => {
    const all = ["/ip4/127.0.0.1/tcp/1", "/ip4/10.0.0.1/tcp/1", "/ip4/192.168.1.1/tcp/1"];
    expect(reachableAddrs(["/ip4/0.0.0.0/tcp/1"], all)).toEqual(all.slice(1));
    expect(reachableAddrs(["/ip4/0.0.0.0/tcp/1"], all.slice(0, 1))).toEqual(all.slice(0, 1));
    expect(reachableAddrs(["/ip4/127.0.0.2/tcp/0"], ["/ip4/127.0.0.2/tcp/1"])).toEqual([
      "/ip4/127.0.0.2/tcp/1",
    ]);
    const both = ["/ip6/::1/tcp/1", "/ip4/10.0.0.1/tcp/1"];
    expect(reachableAddrs(["/ip6/::1/tcp/1", "/ip4/10.0.0.1/tcp/1"], both)).toEqual(both);
  });

  test("beacons advertise only non-loopback IPv4 addresses", () => {
    const actual = [
      "/ip4/10.0.0.1/tcp/9444",
      "/ip4/192.168.7.1/tcp/9500",
      "/ip4/127.0.0.1/tcp/9444",
      "/ip6/2001:db8::7/tcp/9444",
      "/dns4/host/tcp/9444",
    ];
    expect(ipv4Endpoints(actual)).toEqual([
      { address: "10.0.0.1", port: 9444 },
      { address: "192.168.7.1", port: 9500 },
    ]);
  });
});
