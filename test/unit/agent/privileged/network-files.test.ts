import { expect, test } from "vitest";

import type { HostNetwork } from "#agent/ports/privileged.ts";
import { networkFilesOf } from "#agent/privileged/network/apply.ts";
import { keyOf } from "#test/support/instances/network-facts.ts";

const [OWN, OTHER] = ["10.208.16.0/22", "10.208.20.0/22"];
/** Has a value in every field. */
const NETWORK: HostNetwork = {
  privateKey: keyOf(1),
  ended: { pending: ["10.208.20.8"], all: ["10.208.20.9"] },
  plan: {
    address: "10.0.0.1",
    subnet: OWN,
    serviceBlock: "10.208.0.0/20",
    subnets: [OWN, OTHER],
    hosts: ["10.0.0.1", "fd00::1"],
    tunnel: {
      port: 9445,
      mtu: 1420,
      ports: [[15_000, 20_099]],
      agentPorts: [9443],
      peers: [{ key: keyOf(2), address: "10.0.0.2", port: 9445, subnet: OTHER, isRouted: true, mtu: 1420 }],
    },
    privatePorts: [[15_000, 20_099]],
    admitted: ["10.8.0.0/24", "fd00::/8"],
    guests: [{ mac: "aa:00:00:00:00:01", port: 10_000 }],
    directPorts: [[20_000, 20_099]],
    publicPorts: [8080],
    fixedPorts: [{ address: "10.0.0.2", port: 2222 }],
    resolver: "127.0.0.1",
    containers: [
      {
        address: "10.208.16.2",
        ports: [true, false].map((isPrivate, at) => ({ port: 15_000 + at, to: 80, isPrivate })),
        services: ["10.208.0.2"],
        hostPorts: [10_000],
        callers: [OTHER],
      },
    ],
    services: [
      {
        address: "10.208.0.2",
        proxy: { ports: [80], address: "10.0.0.1", port: 31_000 },
        backends: ["10.208.20.2"],
      },
    ],
    published: [{ protocol: "udp", port: 53, to: 53, isLoopback: false, backends: ["10.208.16.2"] }],
    targets: ["10.208.20.2"],
    applicationPorts: [[15_000, 19_999]],
    programs: [{ uuid: "a", ports: [31_000] }],
    permits: [{ uuid: "a", host: "10.0.0.2", port: 15_000 }],
  },
};

/** Returns a copy of a value for each of its parts, with that part replaced. */
function* withEachReplaced(value: unknown, replace: (part: unknown) => unknown): Generator {
  yield replace(value);
  if (typeof value !== "object" || value === null) return;
  for (const [key, part] of Object.entries(value))
    for (const changed of withEachReplaced(part, replace))
      yield Array.isArray(value) ? value.with(Number(key), changed) : { ...value, [key]: changed };
}

function textOf(network: unknown): string {
  try {
    return Object.values(networkFilesOf(network as HostNetwork, "")).join("");
  } catch {
    return "";
  }
}

test.each<[string, (part: unknown) => unknown]>([
  ["text after it", (part) => `${String(part)}\nplanted`],
  ["text before it", (part) => `planted ${String(part)}`],
  ["a list", (part) => [part, "planted"]],
])("no value of a plan reaches root with %s", (_what, replace) => {
  expect(textOf(NETWORK)).toContain("table inet muster");
  const variants = [...withEachReplaced(NETWORK, replace)];
  expect(variants.length).toBeGreaterThan(80);
  for (const variant of variants) expect(textOf(variant), JSON.stringify(variant)).not.toContain("planted");
});

test.each<[string, Partial<HostNetwork["plan"]>]>([
  ["close SSH's port", { privatePorts: [[22, 22]] }],
  ["route a public network to containers", { subnets: ["203.0.112.0/22"] }],
  ["take a whole private network", { serviceBlock: "10.0.0.0/8" }],
])("a plan cannot %s", (_what, change) => {
  expect(() => networkFilesOf({ ...NETWORK, plan: { ...NETWORK.plan, ...change } }, "")).toThrow(
    "invalid root helper request",
  );
});

test("a name drops connections only while its container is awaited", () => {
  const services = [{ address: "10.208.0.2", proxy: null, backends: [], isAwaited: true }];
  expect(textOf({ ...NETWORK, plan: { ...NETWORK.plan, services } })).toContain("meta l4proto tcp drop");
  expect(textOf(NETWORK)).not.toContain("meta l4proto tcp drop");
});
