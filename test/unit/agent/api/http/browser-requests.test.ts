import type { IncomingHttpHeaders } from "node:http";

import { expect, test } from "vitest";

import { isForeignHost, isCrossSite } from "#agent/api/http/browser-requests.ts";

test.each<[string, IncomingHttpHeaders, boolean]>([
  ["a script", { host: "10.0.0.1:9443" }, false],
  ["a page of this agent", { origin: "http://10.0.0.1:8080", host: "10.0.0.1:8080" }, false],
  ["same origin on the default port", { origin: "http://one.example", host: "one.example:80" }, false],
  ["same origin in upper case", { origin: "https://one.example", host: "ONE.example" }, false],
  ["a page of another host", { origin: "http://evil.example", host: "10.0.0.1:8080" }, true],
  ["a page of another port", { origin: "http://10.0.0.1", host: "10.0.0.1:8080" }, true],
  ["a null origin", { origin: "null", host: "10.0.0.1:8080" }, true],
  ["a page in a file", { origin: "file://", host: "10.0.0.1:8080" }, true],
  ["an origin without a Host header", { origin: "http://10.0.0.1:8080" }, true],
  // Requests through a proxy that rewrites the Host header.
  ["a page of this site", { "sec-fetch-site": "same-origin", origin: "https://a.example", host: "b" }, false],
  ["a sibling site", { "sec-fetch-site": "same-site", origin: "https://b", host: "b" }, true],
])("cross-origin check: %s (case %#)", (_what, headers, foreign) => {
  expect(isCrossSite(headers)).toBe(foreign);
});

const OWN_HOSTNAMES = ["node1", "Node1.local", "muster.example"];
const PAGE = { "sec-fetch-site": "same-origin" };

test.each<[string, IncomingHttpHeaders, boolean]>([
  ["no name", {}, false],
  ["an address", { host: "192.0.2.7:9443", ...PAGE }, false],
  ["an IPv6 address", { host: "[2001:db8::1]:9443", ...PAGE }, false],
  ["localhost", { host: "localhost:9443", ...PAGE }, false],
  ["its own name", { host: "node1.LOCAL.:9443", ...PAGE }, false],
  ["a configured name", { host: "muster.example", ...PAGE }, false],
  ["another name", { host: "evil.example:9443" }, true],
  ["another name that ends in digits", { host: "evil.1a", ...PAGE }, true],
  ["its name in any domain, from a script", { host: "node1.prod.example" }, false],
  ["its name in any domain, from a page", { host: "node1.evil.example", ...PAGE }, true],
  [
    "its name in any domain, from an HTTP page",
    { host: "node1.evil.example", origin: "http://node1.evil.example" },
    true,
  ],
  ["an invalid name", { host: "a b" }, true],
])("Host header check: %s (case %#)", (_what, headers, foreign) => {
  expect(isForeignHost(headers, OWN_HOSTNAMES)).toBe(foreign);
});
