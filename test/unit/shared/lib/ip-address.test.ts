import { expect, test } from "vitest";

import {
  addressOfBytes,
  isLoopback,
  isWildcard,
  parseIpv4,
  formatIpv4,
  offsetInSubnet,
  subnetOf,
} from "#shared/lib/ip-address.ts";

test.each([
  ["0.0.0.0", 0],
  ["192.0.2.1", 3_221_225_985],
  ["255.255.255.255", 2 ** 32 - 1],
])("%s is %i", (text, number) => {
  expect(parseIpv4(text)).toBe(number);
  expect(formatIpv4(number)).toBe(text);
});

test.each(["", "1.2.3", "1.2.3.4.5", "256.0.0.1", "1.2.3.4 ", "::1", "0x7f.0.0.1", "1"])(
  "rejects the address %j",
  (text) => {
    expect(parseIpv4(text)).toBeNull();
  },
);

test.each([
  ["192.0.2.0/24", 256],
  ["0.0.0.0/0", 2 ** 32],
  ["10.0.0.4/30", 4],
])("%s has %i addresses", (text, size) => {
  expect(subnetOf(text)?.size).toBe(size);
});

test.each(["192.0.2.1/24", "192.0.2.0", "192.0.2.0/33", "192.0.2.0/"])("rejects the subnet %j", (text) => {
  expect(subnetOf(text)).toBeNull();
});

test("leading zeros in a network's record are decimal", () => {
  expect(parseIpv4("010.000.08.100")).toBe(parseIpv4("10.0.8.100"));
  expect(subnetOf("010.000.000.000/08")).toEqual({ first: 10 * 2 ** 24, size: 2 ** 24 });
});

test.each([
  ["7f000001", "127.0.0.1"],
  ["00000000000000000000ffff0a000001", "10.0.0.1"],
  ["20010db8000000000000000000000001", "2001:db8::1"],
])("the bytes %s are %s", (hex, address) => {
  expect(addressOfBytes(Buffer.from(hex, "hex"))).toBe(address);
});

test("recognizes loopback and wildcard addresses in any spelling", () => {
  const [loopback, wildcards] = [
    ["127.8.0.1", "0:0:0:0:0:0:0:1", "::ffff:127.0.0.1"],
    ["0.0.0.0", "::", "0::0"],
  ];
  const all = [...loopback, ...wildcards, "10.0.0.1", "127.example.com", ""];
  expect([all.filter(isLoopback), all.filter(isWildcard)]).toEqual([loopback, wildcards]);
});

test("returns an address's offset in a subnet, or null outside it", () => {
  const subnet = subnetOf("10.0.0.4/30") ?? { first: 0, size: 0 };
  expect(
    ["10.0.0.3", "10.0.0.4", "10.0.0.7", "10.0.0.8", "x"].map((one) => offsetInSubnet(subnet, one)),
  ).toEqual([null, 0, 3, null, null]);
});
