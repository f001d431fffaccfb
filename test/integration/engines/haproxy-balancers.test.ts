import { mkdtemp, rm } from "node:fs/promises";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { once } from "node:events";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { Balancers } from "#agent/instances/balancers/host-balancers.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic-clusters.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { call } from "#test/support/clients/http-client.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import type { BusyBackends } from "#agent/instances/balancers/open-requests.ts";

// Tests that a real HAProxy routes to the registry's nodes despite agent, HAProxy and node failures.

const SELF = "12D3KooWLocal";
const LONG = { timeout: 20_000, interval: 20 };
const BINDING = {
  type: "elasticcluster.attach",
  id: "farm",
  binding: "b",
  policy: "lb",
  enabled: true,
  address: "127.0.0.1",
} as const;

const openRequests: { local: BusyBackends | null } = { local: null };
let directory: string;
let port: number;
let registry: LocalRegistry;
let log: RecordingLog;
let membership: FakeMembership;
let balancers: Balancers;
/** Fake backend nodes, each responding with its index. */
let servers: Server[];

/** A clock that suppresses the periodic resync, so changes must be picked up through events. */
class NoResyncClock extends SystemClock {
  override sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return super.sleep(ms < 10_000 ? ms : 3_600_000, signal);
  }
}

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-balancers-"));
  port = await freePort();
  registry = new LocalRegistry();
  log = new RecordingLog();
  membership = new FakeMembership(SELF);
  const member = makeMember(1, { peer: SELF, addr: "127.0.0.1", software_version: "0.2.0" });
  await submit(makeCluster(member), { type: "level.raise", to: 2 });
  servers = [0, 1, 2].map((n) =>
    createServer((_, response) => response.end(String(n))).listen(0, "127.0.0.1"),
  );
  await Promise.all(servers.map((server) => once(server, "listening")));
  const own = { metadata: {}, by: "a" };
  const type = "muster.instance-1.0";
  const sizes = { min_size: 0, max_size: -1, desired_capacity: 3, timeout_s: 60 };
  const template = { kind: "fake", system: "none", memory: { min: 0, max: 0 }, vcpus: 1 } as const;
  const place = { host: SELF, memory_room: 1000 };
  await submit(
    { type: "profile.create", id: "p", name: "p", kind: type, spec: {}, ...own },
    { type: "elasticcluster.create", id: "farm", name: "farm", profile: "p", config: {}, ...sizes, ...own },
    { type: "elasticcluster.begin", id: "farm", action: "a", name: "A", status: "resizing", reason: "" },
    {
      type: "elasticcluster.grow",
      id: "farm",
      next_index: 1,
      template: { ...template, params: {}, disks: [], disk_template: "diskless" },
      nodes: [{ count: 3, region: null, zone: null, place }],
    },
  );
  const made = nodesOfCluster(registry.state, "farm").map(({ id, instance }, i) => {
    const address = servers[i]?.address() as AddressInfo;
    return { id, instance, failure: null, port: address.port };
  });
  await submit({ type: "elasticnode.finished", nodes: made });
  await start();
});

afterEach(async () => {
  await submit({ type: "elasticcluster.detach", id: "farm", policy: "lb" });
  await vi.waitFor(async () => expect(await pid()).toBeUndefined(), LONG);
  await balancers[Symbol.asyncDispose]();
  for (const server of servers) server.close();
  await rm(directory, { recursive: true });
});

async function start(): Promise<void> {
  const deps = { registry, membership, clock: new NoResyncClock(), log, self: SELF, openRequests };
  const opened = await Balancers.open(deps, { listen: "127.0.0.1", directory });
  if (opened === null) throw new Error("there is no haproxy");
  balancers = opened;
  await balancers.start();
}

async function submit(...all: readonly Command[]): Promise<void> {
  for (const command of all) {
    const { result } = await registry.submit(command, { by: "agent" });
    if (!result.ok) throw new Error(`${command.type}: ${JSON.stringify(result.refusal)}`);
  }
}

async function attach(): Promise<void> {
  const spec = { type: "", version: "", properties: { vip: { protocol_port: port } } };
  const policy = { id: "lb", name: "lb", kind: "senlin.policy.loadbalance-1.0", spec, by: "a" };
  await submit({ type: "policy.create", ...policy }, BINDING);
}

/** Injects a host report with the given instance states, in node order. */
function reportStates(...states: readonly InstanceReport["state"][]): void {
  const instances = nodesOfCluster(registry.state, "farm").map(({ instance }, i) => {
    const state = states[i] ?? "up";
    return { uuid: instance, state, memory: 0, vcpus: 1, why: "" };
  });
  const { report } = makeHostView({ instances });
  if (report === null) throw new Error("nothing is said");
  membership.receive({ peer: SELF, name: "host", apiUrls: [], meshAddrs: [], ...report });
}

const pid = async (): Promise<number | undefined> => (await readPidFile(join(directory, "farm")))?.pid;
const sendRequest = async (): Promise<string> => (await call(`http://127.0.0.1:${port}/`)).text;

/** Waits until exactly the given backends receive requests. */
async function untilServedBy(...numbers: readonly string[]): Promise<void> {
  await vi.waitFor(async () => {
    const responses = await Promise.all(Array.from({ length: 12 }, sendRequest));
    expect([...new Set(responses)].toSorted((a, b) => a.localeCompare(b))).toEqual(numbers);
  }, LONG);
}

test("routes to the current nodes across restarts of the agent and of HAProxy", async () => {
  await attach();
  await untilServedBy("0", "1", "2");
  const [first] = nodesOfCluster(registry.state, "farm");
  await submit({ type: "elasticnode.drain", nodes: [first?.id ?? ""], action: "a" });
  await untilServedBy("1", "2");

  const before = await pid();
  await balancers[Symbol.asyncDispose]();
  expect(["1", "2"]).toContain(await sendRequest());
  // End the action without deleting the drained node, which returns it to service.
  await submit({ type: "elasticcluster.end", id: "farm", action: "a" });
  await start();
  await untilServedBy("0", "1", "2");
  expect(await pid()).toBe(before);

  process.kill(before ?? 0, "SIGKILL");
  await vi.waitFor(async () => expect(await pid()).not.toBe(before), LONG);
  await untilServedBy("0", "1", "2");
});

test("an instance reported down gets no requests until it is up again", async () => {
  await attach();
  await untilServedBy("0", "1", "2");
  reportStates("up", "failed");
  await untilServedBy("0", "2");
  reportStates();
  await untilServedBy("0", "1", "2");
});

test("an installed registry snapshot takes effect immediately", async () => {
  await attach();
  await untilServedBy("0", "1", "2");
  const before = decodeState(encodeState(registry.state));
  const [first] = nodesOfCluster(registry.state, "farm");
  await submit({ type: "elasticnode.drain", nodes: [first?.id ?? ""], action: "a" });
  await untilServedBy("1", "2");
  registry.replace(before);
  await untilServedBy("0", "1", "2");
});

test("a reattached policy resumes balancing, and one detached while the agent was down stops it", async () => {
  await attach();
  await untilServedBy("0", "1", "2");
  await submit({ type: "elasticcluster.detach", id: "farm", policy: "lb" });
  // Reattach the policy while the balancer's directory is still being removed.
  while ((await pid()) !== undefined) await setImmediate();
  await submit(BINDING);
  await untilServedBy("0", "1", "2");

  await balancers[Symbol.asyncDispose]();
  await submit({ type: "elasticcluster.detach", id: "farm", policy: "lb" });
  expect(await pid()).toBeDefined();
  await start();
  await vi.waitFor(async () => expect(await pid()).toBeUndefined(), LONG);
});

test("logs a port conflict, and listens once the port is free", async () => {
  const other = createServer().listen(port, "127.0.0.1");
  await once(other, "listening");
  await attach();
  await vi.waitFor(() => expect(log.matching("failed to configure the load balancer")).toHaveLength(1), LONG);
  expect(JSON.stringify(log.matching("failed to configure the load balancer"))).toContain(
    "Address already in use",
  );
  other.close();
  await untilServedBy("0", "1", "2");
});
