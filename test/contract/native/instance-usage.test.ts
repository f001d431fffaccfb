import { afterEach, beforeEach, expect, test } from "vitest";

import { instanceCommands } from "#agent/cli/instances/instances.ts";
import { MeshUsage } from "#agent/instances/resource-usage-rpc.ts";
import type { NamedUsage } from "#agent/instances/usage-sampling.ts";
import type { UsageOfInstance } from "#shared/contract/instances.ts";
import { GanetiCluster } from "#test/contract/ganeti/ganeti-fixture.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { SELF_PEER, VIEWER } from "#test/support/fakes/fake-api.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";

// Tests instance resource usage in the native API and CLI (docs/reference/api/native.md). The agent on node3 does not support
// usage requests.

const [SECOND, THIRD] = ["12D3KooWnode2", "12D3KooWnode3"];
const MIB = 2 ** 20;
const FIGURES = { memory: 40 * MIB, processor: 12.34, busy: 0.5, stored: 3 * MIB, read: 1024, written: 2048 };

let clock: FakeClock;
let mesh: FakeMesh;
let cluster: GanetiCluster;
let cli: CliRunner;
let queriedPeers: string[];

const instances = (...argv: readonly string[]): Promise<string> => cli.run("instances", ...argv);
const get = (path: string) =>
  cluster.api.app.inject({ url: `/muster/v1/instances/${path}`, headers: VIEWER });

async function reasons(): Promise<Record<string, string | null>> {
  const all = (await get("usage")).json<{ instances: UsageOfInstance[] }>().instances;
  return Object.fromEntries(all.map(({ name, reason }) => [name, reason]));
}

function measuredOn(peer: string, more: Partial<NamedUsage>): readonly NamedUsage[] {
  return [...cluster.api.registry.state.instances.values()]
    .filter(({ host, name }) => host === peer && name !== "young")
    .map(({ uuid, name }) => ({ uuid, name, at: 1000, atMs: 0, ...FIGURES, ...more }));
}

beforeEach(async () => {
  clock = new FakeClock();
  mesh = new FakeMesh({ clock });
  const usages = new MeshUsage({ transport: mesh.join(SELF_PEER), own: () => measuredOn(SELF_PEER, {}) });
  const own = () => measuredOn(SECOND, { received: MIB, sent: 2 * MIB });
  // oxlint-disable-next-line no-new -- the constructor registers a mesh handler
  new MeshUsage({ transport: mesh.join(SECOND), own });
  mesh.join(THIRD);
  queriedPeers = [];
  mesh.filter = ({ name, to }) => name === "answer" || queriedPeers.push(to) > 0;
  cluster = await GanetiCluster.start({ usages });
  await cluster.api.addViewer();
  cli = await CliRunner.start(cluster.api, instanceCommands);
  for (const [name, on] of Object.entries({ here: "node1", there: "node2", young: "node2", mute: "node3" }))
    await instances("create", name, "--image", "dummy+one", "--on", on);
  await instances("create", "down", "--image", "dummy+one", "--on", "node2", "--stopped");
});
afterEach(async () => {
  await cli[Symbol.asyncDispose]();
  await cluster[Symbol.asyncDispose]();
});

test("queries each host once and returns each instance's usage or why it is missing", async () => {
  expect(await reasons()).toEqual({
    here: null,
    there: null,
    young: "usage has not been measured yet",
    mute: "the instance's host is not responding",
    down: "the instance is not running",
  });
  expect(queriedPeers.toSorted()).toEqual([SECOND, THIRD]);
  expect((await get("here/usage")).json()).toEqual({
    name: "here",
    uuid: expect.any(String),
    host: "node1.gnt.test",
    reason: null,
    usage: {
      measured_at_ms: 1000,
      memory_bytes: 40 * MIB,
      cpus: 0.5,
      cpu_seconds: 12.34,
      disk_used_bytes: 3 * MIB,
      disk_read_bytes: 1024,
      disk_written_bytes: 2048,
      network_received_bytes: null,
      network_sent_bytes: null,
    },
  });
  expect((await get("nobody/usage")).statusCode).toBe(404);
  expect((await cluster.api.app.inject({ url: "/muster/v1/instances/usage" })).statusCode).toBe(401);
});

test("times out on a hung host and skips a dead one", async () => {
  mesh.filter = ({ name, from, to }) => (name === "answer" ? from !== SECOND : queriedPeers.push(to) > 0);
  const silent = { here: null, there: "the instance's host is not responding" };
  const waiting = reasons();
  await expect.poll(() => queriedPeers).toContain(SECOND);
  await clock.advance(5000);
  expect(await waiting).toMatchObject(silent);
  cluster.api.membership.setLiveness(SECOND, "dead");
  queriedPeers = [];
  expect(await reasons()).toMatchObject(silent);
  expect(queriedPeers).toEqual([THIRD]);
});

test("the CLI shows instance usage", async () => {
  const list = await instances("list");
  expect(list).toMatch(/ USED +CPU\n/);
  expect(list).toMatch(/^there .* 40\.0 MiB +50%$/m);
  expect(list).toMatch(/^mute .* - +- +-$/m);
  expect((await instances("show", "there")).split("\n").slice(-4)).toEqual([
    "memory use     40.0 MiB",
    "cpu use        50%, 12.3 s of CPU time since start",
    "disk use       3.0 MiB used, 1.0 KiB read, 2.0 KiB written",
    "network use    1.0 MiB received, 2.0 MiB sent",
  ]);
  expect(await instances("show", "here")).not.toContain("network");
  expect(await instances("show", "mute")).toMatch(/usage +unknown: the instance's host is not responding/);
  const there = { name: "there", status: "running", usage: expect.objectContaining({ cpus: 0.5 }) };
  expect(JSON.parse(await instances("show", "there", "--json"))).toMatchObject(there);
  expect(JSON.parse(await instances("list", "--json"))).toContainEqual(expect.objectContaining(there));
});
