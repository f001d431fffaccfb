import { describe, expect, test } from "vitest";

import {
  chooseAddress,
  joinOrderOf,
  type AddressCandidate,
} from "#shared/cluster/bootstrap/choose-host-address.ts";

const candidate = (text: string, bridge = false): AddressCandidate => ({ text, bridge });

const docker = candidate("172.17.0.1", true);
const inner = candidate("10.0.0.5");
const inner2 = candidate("10.0.1.5");
const inner6 = candidate("fd00::5");
const outer = candidate("203.0.113.5");
const outer6 = candidate("2001:db8::5");
const vpn = candidate("100.64.0.5");
const loop = candidate("127.0.0.2");
const asMeshSees = (one: AddressCandidate): AddressCandidate => ({ ...one, bridge: false });

describe("without a requested address", () => {
  test.each<[string, readonly AddressCandidate[], readonly AddressCandidate[], string]>([
    ["the only address", [inner], [inner], "10.0.0.5"],
    ["private before public", [outer, inner], [outer, inner], "10.0.0.5"],
    ["a VPN's before public", [outer, vpn], [outer, vpn], "100.64.0.5"],
    ["public before a bridge", [docker, outer], [docker, outer].map(asMeshSees), "203.0.113.5"],
    ["IPv4 before IPv6", [inner6, inner], [inner6, inner], "10.0.0.5"],
    ["private IPv6 before public IPv4", [outer, inner6], [outer, inner6], "fd00::5"],
    ["the first interface among equals", [inner2, inner], [inner, inner2], "10.0.1.5"],
    ["only where the mesh listens", [inner, outer6], [outer6], "2001:db8::5"],
    ["loopback when the mesh listens nowhere else", [inner], [loop], "127.0.0.2"],
    ["any host address when mesh addresses are unknown", [outer], [], "203.0.113.5"],
  ])("%s", (_what, host, mesh, address) => {
    expect(chooseAddress({ requested: null, host, mesh })).toEqual({ ok: true, address });
  });

  test("fails on a host with no address", () => {
    expect(chooseAddress({ requested: null, host: [], mesh: [] })).toEqual({ ok: false, allowed: [] });
  });
});

describe("with a requested address", () => {
  test("accepts an address of the host, even on a bridge", () => {
    const choice = { requested: "172.17.0.1", host: [inner, docker], mesh: [inner] };
    expect(chooseAddress(choice)).toEqual({ ok: true, address: "172.17.0.1" });
  });

  test("accepts a loopback address only if the mesh listens on it", () => {
    expect(chooseAddress({ requested: "127.0.0.2", host: [inner], mesh: [loop] })).toMatchObject({
      ok: true,
    });
    expect(chooseAddress({ requested: "127.0.0.3", host: [inner], mesh: [loop] })).toMatchObject({
      ok: false,
    });
  });

  test("rejects another host's address and lists the allowed ones", () => {
    const choice = { requested: "10.9.9.9", host: [inner, outer], mesh: [inner] };
    expect(chooseAddress(choice)).toEqual({ ok: false, allowed: ["10.0.0.5", "203.0.113.5"] });
  });
});

describe("when IPv6 is required", () => {
  test.each<[string, readonly AddressCandidate[], readonly AddressCandidate[], string]>([
    ["IPv6 though IPv4 is better", [inner, outer6], [inner, outer6], "2001:db8::5"],
    ["private before public", [outer6, inner6], [outer6, inner6], "fd00::5"],
    ["a non-mesh address when the mesh is IPv4-only", [inner, inner6], [inner], "fd00::5"],
  ])("%s", (_what, host, mesh, address) => {
    expect(chooseAddress({ requested: null, family: "ipv6", host, mesh })).toEqual({ ok: true, address });
  });

  test("fails without an IPv6 address and rejects a requested IPv4 address", () => {
    const choice = { family: "ipv6", host: [inner], mesh: [inner] } as const;
    expect(chooseAddress({ ...choice, requested: null })).toEqual({ ok: false, allowed: [] });
    expect(chooseAddress({ ...choice, host: [inner, inner6], requested: "10.0.0.5" })).toEqual({
      ok: false,
      allowed: ["fd00::5"],
    });
  });
});

describe("in a join", () => {
  const choice = { requested: null, host: [inner, docker, outer], mesh: [inner, docker] };

  test.each([
    ["the address that reached the cluster wins", { preferred: docker.text }, docker.text],
    ["but not if the mesh does not listen there", { preferred: outer.text }, inner.text],
    ["nor over a requested one", { preferred: docker.text, requested: inner.text }, inner.text],
  ])("%s", (_what, more, address) => {
    expect(chooseAddress({ ...choice, ...more })).toEqual({ ok: true, address });
  });

  test.each([
    ["a named internal address", [inner, outer, vpn], vpn, [vpn, inner, outer]],
    [
      "the cluster address, if it is internal and the named one is not",
      [inner, vpn, outer],
      outer,
      [inner, outer, vpn],
    ],
    [
      "a named public address, if the cluster's is public too",
      [outer6, inner, outer],
      outer,
      [outer, outer6, inner],
    ],
  ])("the first to be dialed is %s", (_what, listed, named, expected) => {
    const multiaddrs = (all: readonly AddressCandidate[]) =>
      all.map(({ text }) => `/ip${text.includes(":") ? 6 : 4}/${text}/tcp/9444`);
    expect(joinOrderOf(multiaddrs(listed), named.text)).toEqual(multiaddrs(expected));
  });
});
