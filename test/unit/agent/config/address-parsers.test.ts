import { expect, test } from "vitest";

import { parseSocketAddress } from "#agent/config/address-parsers.ts";

test.each([
  ["0.0.0.0:9444", "0.0.0.0", 9444],
  ["127.0.0.1:0", "127.0.0.1", 0],
  ["[::]:9444", "::", 9444],
  ["[2001:db8::7]:1", "2001:db8::7", 1],
])("%s is an address and a port", (text, address, port) => {
  expect(parseSocketAddress(text)).toEqual({ address, port });
});

test.each([
  "",
  "9444",
  "host:9444",
  "::1:9444",
  "[::1]",
  "[127.0.0.1]:1",
  "10.0.0.1:65536",
  "10.0.0.1:",
  "1.2.3:4",
])("rejects %o as a socket address", (text) => {
  expect(parseSocketAddress(text)).toBeNull();
});
