import os from "node:os";

import { expect, test, vi } from "vitest";

import { MeshHarness } from "./harness.ts";

/** Builds a network interface entry in the format of `os.networkInterfaces()`. */
function interfaceWith(address: string): os.NetworkInterfaceInfo {
  const common = { address, netmask: "", mac: "00:00:00:00:00:00", internal: false, cidr: null };
  return address.includes(":") ? { ...common, family: "IPv6", scopeid: 0 } : { ...common, family: "IPv4" };
}

test("advertises IPv4 and IPv6 addresses except loopback and link-local ones", async () => {
  const interfaces = vi.spyOn(os, "networkInterfaces");
  try {
    await using harness = new MeshHarness();
    const { mesh } = await harness.add({
      listen: [
        { address: "0.0.0.0", port: 0 },
        { address: "::", port: 0 },
      ],
    });
    interfaces.mockReturnValue({
      lo: [interfaceWith("127.0.0.1"), interfaceWith("::1")],
      eth0: [interfaceWith("203.0.113.7"), interfaceWith("2a00:1450::7"), interfaceWith("fe80::1")],
      eth1: [interfaceWith("10.0.0.7")],
    });
    const hosts = mesh.listenAddrs().map((address) => address.split("/")[2]);
    expect(hosts).toEqual(["203.0.113.7", "10.0.0.7", "2a00:1450::7"]);
  } finally {
    interfaces.mockRestore();
  }
});

test("fails to start on an unassigned IPv6 address even if the IPv4 listener works", async () => {
  await using harness = new MeshHarness();
  const elsewhere = { address: "2001:db8::dead", port: 0 };
  const listen = [{ address: "127.0.0.1", port: 0 }, elsewhere];
  await expect(harness.add({ listen })).rejects.toThrow("cannot listen on 2001:db8::dead");
  await harness.add({
    listen: [
      { address: "127.0.0.1", port: 0 },
      { address: "0::1", port: 0 },
    ],
  });
});
