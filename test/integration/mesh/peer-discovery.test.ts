import { expect, test } from "vitest";

import { MulticastDiscovery } from "#agent/cluster/mesh/multicast-discovery.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { createSocket } from "node:dgram";
import { MeshHarness, CLUSTER, until, untilMeshed, type Node } from "./harness.ts";

// Tests discovery of members that are no longer at their last known address.

/** Adds all nodes to one cluster without giving them each other's addresses. */
function joinWithoutAddresses(nodes: readonly Node[]): void {
  const members = nodes.map(({ mesh }) => ({ peer: mesh.self, meshAddrs: [] }));
  for (const { mesh } of nodes) {
    mesh.setCluster(CLUSTER);
    mesh.replicas(members);
  }
}

function portOf({ mesh }: Node): number {
  return Number(mesh.listenAddrs()[0]?.split("/")[4]);
}

test("discovers a member through a seed IP address or host name", async () => {
  await using harness = new MeshHarness();
  const b = await harness.add({ listen: { address: "127.0.0.1", port: 0 } });
  const byAddress = await harness.add({ seeds: [{ host: "127.0.0.1", port: portOf(b) }] });
  const byName = await harness.add({
    seeds: [
      { host: "localhost", port: portOf(b) },
      { host: "127.0.0.2", port: portOf(byAddress) },
    ],
  });
  joinWithoutAddresses(harness.nodes);
  await untilMeshed(harness.nodes);
  expect(byName.mesh.connected()).toHaveLength(2);
});

test("ignores seeds that are unreachable or point to a non-member or the agent itself", async () => {
  await using harness = new MeshHarness();
  const nonMember = await harness.add();
  const b = await harness.add();
  const own = { host: "127.0.0.3", port: await freePorts("127.0.0.3", 1) };
  const seeker = await harness.add({
    listen: { address: own.host, port: own.port },
    seeds: [
      { host: "127.0.0.1", port: portOf(nonMember) },
      own,
      { host: "127.0.0.1", port: 1 },
      { host: "no.such.name.invalid", port: 1 },
      { host: "127.0.0.2", port: portOf(b) },
    ],
  });
  joinWithoutAddresses([b, seeker]);
  await untilMeshed([b, seeker]);
  expect(nonMember.mesh.connected()).toEqual([]);
  expect(seeker.mesh.connected()).toEqual([b.mesh.self]);
});

/** Creates a multicast beacon on loopback and records the peers that it discovers. */
function beaconAt(
  self: string,
  port: number,
): { beacon: MulticastDiscovery; heard: string[]; log: RecordingLog } {
  const heard: string[] = [];
  const log = new RecordingLog();
  const beacon = new MulticastDiscovery({
    log,
    self,
    endpoints: () => [{ address: "127.0.0.1", port }],
    onAnnouncement: (peer, address) => heard.push(`${peer} ${address}`),
  });
  return { beacon, heard, log };
}

test("beacons discover each other but not themselves, and only while active", async () => {
  const [a, b] = [beaconAt("peer-a", 1111), beaconAt("peer-b", 2222)];
  try {
    await until(async () => {
      await a.beacon.discover();
      await b.beacon.discover();
      return a.heard.length > 0 && b.heard.length > 0;
    });
    expect(new Set(a.heard)).toEqual(new Set(["peer-b /ip4/127.0.0.1/tcp/2222"]));
    expect(new Set(b.heard)).toEqual(new Set(["peer-a /ip4/127.0.0.1/tcp/1111"]));
    b.beacon.suspend();
    const before = b.heard.length;
    const known = a.heard.length;
    await a.beacon.discover();
    await b.beacon.discover();
    await until(() => a.heard.length > known);
    expect(b.heard.length).toBe(before);
  } finally {
    a.beacon.suspend();
    b.beacon.suspend();
  }
});

test("a beacon ignores malformed announcements", async () => {
  const a = beaconAt("peer-a", 1111);
  const sender = createSocket("udp4");
  sender.bind({ address: "127.0.0.1", port: 0 });
  await new Promise((resolve) => sender.once("listening", resolve));
  sender.setMulticastInterface("127.0.0.1");
  const send = (text: string): void => sender.send(text, 9444, "239.255.94.44");
  try {
    await until(async () => {
      await a.beacon.discover();
      for (const text of [
        "",
        "{",
        "null",
        JSON.stringify({ muster: 2, peer: "x", port: 1 }),
        JSON.stringify({ muster: 1, peer: "", port: 1 }),
        JSON.stringify({ muster: 1, peer: "x", port: 0 }),
        JSON.stringify({ muster: 1, peer: "x", port: 70_000 }),
        JSON.stringify({ muster: 1, peer: "x", port: 1, more: "y".repeat(600) }),
        JSON.stringify({ muster: 1, peer: "last", port: 1 }),
      ]) {
        send(text);
      }
      return a.heard.length > 0;
    });
    expect(new Set(a.heard)).toEqual(new Set(["last /ip4/127.0.0.1/tcp/1"]));
  } finally {
    a.beacon.suspend();
    sender.close();
  }
});

test("a beacon logs the failure and continues when multicast is unavailable", async () => {
  const heard: string[] = [];
  const log = new RecordingLog();
  // This host does not have the address, so joining the multicast group and sending both fail.
  const beacon = new MulticastDiscovery({
    log,
    self: "peer-a",
    endpoints: () => [{ address: "192.0.2.1", port: 1 }],
    onAnnouncement: (peer) => heard.push(peer),
  });
  await beacon.discover();
  await beacon.discover();
  beacon.suspend();
  expect(log.matching("no multicast on this interface")).toHaveLength(1);
  expect(log.matching("failed to send a multicast announcement")).toHaveLength(2);
});
