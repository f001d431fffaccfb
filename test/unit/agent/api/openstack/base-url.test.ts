import { expect, test } from "vitest";

import { baseUrl } from "#agent/api/openstack/base-url.ts";

test("links use the Host header, falling back to the agent's own address", () => {
  const agent = { apiUrls: ["https://10.0.0.1:9443", "https://[2001:db8::1]:9443"] };
  const base = (host?: string) =>
    baseUrl({ protocol: "https", headers: host === undefined ? {} : { host } }, agent);
  expect(base("a.example:9443")).toBe("https://a.example:9443");
  expect(base()).toBe("https://10.0.0.1:9443");
  expect(base("")).toBe("https://10.0.0.1:9443");
});

test("links use HTTPS behind a TLS proxy and never downgrade to HTTP", () => {
  const base = (protocol: "http" | "https", forwarded: string) => {
    const headers = { host: "a.example", "x-forwarded-proto": forwarded };
    return baseUrl({ protocol, headers }, { apiUrls: [] });
  };
  expect(base("http", "https")).toBe("https://a.example");
  expect(base("http", "HTTPS, http")).toBe("https://a.example");
  expect(base("https", "http")).toBe("https://a.example");
  expect(base("http", "javascript")).toBe("http://a.example");
});
