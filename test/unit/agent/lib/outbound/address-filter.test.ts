import { expect, test } from "vitest";

import { outboundAddressFilter } from "#agent/lib/outbound/address-filter.ts";

// These addresses are only classified; the test never connects to them.

const BLOCKED = [
  "127.0.0.1",
  "127.8.9.1",
  "0.0.0.0",
  "169.254.169.254",
  "100.100.100.200",
  "255.255.255.255",
  "::1",
  "::",
  "::ffff:127.0.0.1",
  "::ffff:a9fe:a9fe",
  "64:ff9b::7f00:1",
  "fe80::1",
  "fd00:ec2::254",
];

test("blocks loopback, link-local and cloud metadata addresses and allows others", () => {
  const isOpen = outboundAddressFilter([]);
  expect(BLOCKED.filter((address) => isOpen(address))).toEqual([]);
  const others = [
    "10.0.0.7",
    "192.168.1.1",
    "100.64.0.1",
    "203.0.113.5",
    "::ffff:10.0.0.7",
    "fd00::7",
    "2a00::1",
  ];
  expect(others.filter((address) => !isOpen(address))).toEqual([]);
});

test("allows blocked addresses in networks configured by the operator", () => {
  const isOpen = outboundAddressFilter([
    { family: "ipv4", address: "127.0.0.0", prefixLength: 8 },
    { family: "ipv6", address: "::1", prefixLength: 128 },
  ]);
  const open = BLOCKED.filter((address) => isOpen(address));
  expect(open).toEqual(["127.0.0.1", "127.8.9.1", "::1", "::ffff:127.0.0.1"]);
});
