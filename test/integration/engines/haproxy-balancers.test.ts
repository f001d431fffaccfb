import { mkdtemp, readdir, rm } from "node:fs/promises";
import { Agent, createServer, get, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { once } from "node:events";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setImmediate } from "node:timers/promises";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { Balancers } from "#agent/instances/balancers/host-balancers.ts";
import { balancerWaitHandler } from "#agent/instances/balancers/balancer-wait-task.ts";
import type { BalancerOptions } from "#agent/instances/balancers/desired-setup.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import type { BalancerOffer } from "#shared/scaling-groups/balancer-hosts.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { call } from "#test/support/clients/http-client.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import type { BusyBackends } from "#agent/instances/balancers/open-requests.ts";
import type { BalancerReport } from "#shared/model/balancer-report.ts";
import { findWorkers } from "#agent/instances/balancers/haproxy-sockets.ts";
import { OLD_WORKERS_MAX } from "#agent/instances/balancers/old-workers.ts";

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
const network = { subnet: null, catchUp: async () => {} };
const host = {
  balancerOffer: {} as BalancerOffer,
  notify: (): void => {},
  pidOf: async () => null,
  report: undefined as BalancerReport | undefined,
  reportBalancing: (report: BalancerReport | undefined): void => void (host.report = report),
  onChange(listener: () => void): Disposable {
    host.notify = listener;
    return new DisposableStack();
  },
};
let directory: string;
let settings: { -readonly [K in keyof BalancerOptions]: BalancerOptions[K] };
let port: number;
let registry: LocalRegistry;
let log: RecordingLog;
let membership: FakeMembership;
let balancers: Balancers;
/** Fake backend nodes, each responding with its index. */
let servers: Server[];
/** The responses to `/slow`, which the test ends. */
let held: ServerResponse[];
/** The nodes that fail health checks of `/health`. */
let unhealthy: Set<number>;

/** A clock that suppresses the periodic resync, so changes must be picked up through events. */
class NoResyncClock extends SystemClock {
  override sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return super.sleep(ms < 10_000 ? ms : 3_600_000, signal);
  }
}

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-balancers-"));
  settings = { directory, threads: 2, trusted: [], ipv6: "off" };
  port = await freePort();
  host.balancerOffer = { balancer: "127.0.0.1" };
  registry = new LocalRegistry();
  host.report = undefined;
  log = new RecordingLog();
  membership = new FakeMembership(SELF);
  const member = makeMember(1, { peer: SELF, addr: "127.0.0.1" });
  await submit(makeCluster(member));
  [held, unhealthy] = [[], new Set()];
  servers = [0, 1, 2].map((n) =>
    createServer(({ url }, response) => {
      if (url === "/health" && unhealthy.has(n)) response.statusCode = 500;
      if (url === "/slow") held.push(response);
      else response.end(String(n));
    }).listen(0, "127.0.0.1"),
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
  await submit({ type: "elasticcluster.detach", id: "farm", policy: attachedPolicy() });
  await vi.waitFor(async () => expect(await pid()).toBeUndefined(), LONG);
  await balancers[Symbol.asyncDispose]();
  for (const server of servers) server.close();
  await rm(directory, { recursive: true });
});

async function start(clock: SystemClock = new NoResyncClock()): Promise<void> {
  const deps = { registry, membership, clock, log, self: SELF, openRequests, network };
  balancers = await Balancers.open(
    { ...deps, host, secrets: { open: () => null, onKey: () => new DisposableStack() } },
    settings,
  );
  balancers.start();
}

async function submit(...all: readonly Command[]): Promise<void> {
  for (const command of all) {
    const { result } = await registry.submit(command, { by: "agent" });
    if (!result.ok) throw new Error(`${command.type}: ${JSON.stringify(result.refusal)}`);
  }
}

function policyCreation(id: string, properties: object): Command {
  const spec = { type: "", version: "", properties: { vip: { protocol_port: port }, ...properties } };
  return { type: "policy.create", id, name: id, kind: "senlin.policy.loadbalance-1.0", spec, by: "a" };
}

const attach = (properties = {}): Promise<void> => submit(policyCreation("lb", properties), BINDING);
const attachedPolicy = (): string => registry.state.scalingGroups.get("farm")?.policies[0]?.policy ?? "lb";

/** Replaces the policy in one step, as a change of a native scaling group does. */
async function change(properties: object): Promise<void> {
  const policy = `lb${registry.state.index}`;
  const detach = { type: "elasticcluster.detach", id: "farm", policy: attachedPolicy() } as const;
  await Promise.all([
    submit(policyCreation(policy, properties)),
    submit(detach),
    submit({ ...BINDING, policy }),
  ]);
}

/** Injects a host report with the given instance states, in node order. */
function reportStates(...states: readonly InstanceReport["state"][]): void {
  const instances = nodesOfCluster(registry.state, "farm").map(({ instance }, i) => {
    const state = states[i] ?? "up";
    return { uuid: instance, state, memory: 0, vcpus: 1, why: "" };
  });
  const { report } = makeHostView({ instances, ...host.balancerOffer });
  if (report === null) throw new Error("nothing is said");
  membership.receive({ peer: SELF, name: "host", apiUrls: [], meshAddrs: [], ...report });
}

const pid = async (): Promise<number | undefined> => (await readPidFile(join(directory, "host")))?.pid;
const portOf = (node: number): number => ((servers[node] as Server).address() as AddressInfo).port;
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

test("follows the host's offer without a restart", async () => {
  const offer = host.balancerOffer;
  await attach();
  await untilServedBy("0", "1", "2");
  // This binding does not use default hosts.
  host.balancerOffer = { defaultBalancer: "127.0.0.1" };
  host.notify();
  await vi.waitFor(async () => expect(await readdir(directory)).toEqual([]), LONG);
  host.balancerOffer = offer;
  host.notify();
  await untilServedBy("0", "1", "2");
});

test("reports a port conflict, and listens once the port is free", async () => {
  const other = createServer().listen(port, "127.0.0.1");
  await once(other, "listening");
  await attach();
  await vi.waitFor(() => expect(log.matching("failed to configure the load balancer")).toHaveLength(1), LONG);
  await vi.waitFor(() => expect(host.report?.blocked).toEqual([{ port, code: "EADDRINUSE" }]), LONG);
  other.close();
  await untilServedBy("0", "1", "2");
  await vi.waitFor(() => expect(host.report).toBeUndefined(), LONG);
});

const COOKIE = { pool: { session_persistence: { type: "HTTP_COOKIE" } } };
const CHECKED = { health_monitor: { type: "HTTP", url_path: "/health", delay: 1, max_retries: 1 } };

function request(path: string, agent: Agent | false = false, method = "GET"): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    get({ host: "127.0.0.1", port, path, agent, method }, resolve).on("error", reject);
  });
}

/** Waits until new connections reach a worker that does or does not set a cookie. */
async function untilCookie(isSet: boolean): Promise<void> {
  const hasCookie = async (): Promise<boolean> => "set-cookie" in (await request("/")).resume().headers;
  await vi.waitFor(async () => expect(await hasCookie()).toBe(isSet), LONG);
}

async function startSlowRequest(): Promise<{ readonly body: Promise<string> }> {
  const body = request("/slow").then(text);
  await vi.waitFor(() => expect(held).toHaveLength(1), LONG);
  return { body };
}

/** Sends requests over new and kept connections. The returned function stops that, and gives the distinct outcomes. */
function startLoad(): () => Promise<readonly string[]> {
  const stop = new AbortController();
  const outcomes = new Set<string>();
  const kept = new Agent({ keepAlive: true });
  const clients = ([false, false, kept, kept] as const).map(async (agent) => {
    while (!stop.signal.aborted)
      outcomes.add(
        await request("/", agent).then(async (one) => `${one.statusCode} ${await text(one)}`, String),
      );
  });
  return async () => {
    stop.abort();
    await Promise.all(clients);
    kept.destroy();
    return [...outcomes].toSorted();
  };
}

test("changed settings drop no request and keep the backends' health, also after a restart of the agent", async () => {
  unhealthy.add(2);
  await attach(CHECKED);
  await untilServedBy("0", "1");
  const before = await pid();
  const slow = await startSlowRequest();
  const stopLoad = startLoad();
  for (const hasCookie of [true, false, true, false]) {
    if (!hasCookie) await balancers[Symbol.asyncDispose]();
    await change({ ...CHECKED, ...(hasCookie && COOKIE) });
    if (!hasCookie) await start();
    await untilCookie(hasCookie);
  }
  expect(await stopLoad()).toEqual(["200 0", "200 1"]);
  held[0]?.end("finished");
  expect(await slow.body).toBe("finished");
  expect(await pid()).toBe(before);

  await change({ health_monitor: { admin_state_up: false } });
  await untilServedBy("0", "1", "2");
});

test("an old worker relays further requests, and keeps only the backends busy that have one", async () => {
  await attach();
  await untilServedBy("0", "1", "2");
  const idle = new Agent({ keepAlive: true });
  const first = await request("/", idle);
  const { localPort } = first.socket;
  await text(first);
  const slow = await startSlowRequest();
  await change(COOKIE);
  await untilCookie(true);
  reportStates("up", "failed", "failed");
  await untilServedBy("0");
  const busyCount = async (): Promise<number> =>
    new Set((await openRequests.local?.("farm"))?.map((backend) => backend.port)).size;
  expect(await busyCount()).toBe(held[0]?.socket?.localPort === portOf(0) ? 1 : 2);

  const last = await request("/", idle);
  expect([last.socket.localPort, last.headers.connection]).toEqual([localPort, "close"]);
  expect([await text(last), "set-cookie" in last.headers]).toEqual(["0", true]);
  held[0]?.end("finished");
  expect(await slow.body).toBe("finished");
  await vi.waitFor(async () => expect(await busyCount()).toBe(1), LONG);
});

test("the old port serves until the new one is free, and then finishes its requests", async () => {
  await attach();
  await untilServedBy("0", "1", "2");
  const slow = await startSlowRequest();
  const stopLoad = startLoad();
  const next = await freePort();
  const other = createServer().listen(next, "127.0.0.1");
  await once(other, "listening");
  await change({ vip: { protocol_port: next } });
  await vi.waitFor(() => expect(log.matching("failed to configure the load balancer")).toHaveLength(1), LONG);
  expect(await stopLoad()).toEqual(["200 0", "200 1", "200 2"]);
  reportStates("up", "failed");
  await untilServedBy("0", "2");

  other.close();
  const former = port;
  port = next;
  await untilServedBy("0", "2");
  await vi.waitFor(() => expect(call(`http://127.0.0.1:${former}/`)).rejects.toThrow("ECONNREFUSED"), LONG);
  held[0]?.end("finished");
  expect(await slow.body).toBe("finished");
});

test("a health check has a Host header, and the host reports a group that fails it", async () => {
  await attach(CHECKED);
  const [{ headers }] = (await once(servers[0] as Server, "request")) as [IncomingMessage];
  expect(headers.host).toBe(`127.0.0.1:${portOf(0)}`);
  unhealthy = new Set([0, 1, 2]);
  await balancers[Symbol.asyncDispose]();
  await start(new SystemClock());
  await vi.waitFor(() => expect(host.report?.unserved).toEqual(["farm"]), { ...LONG, timeout: 60_000 });
});

test("a configuration that HAProxy rejects fails the job that waits for it, with HAProxy's reason", async () => {
  const wait = () => {
    reportStates();
    const transport = { self: SELF, request: () => expect.unreachable(), onRequest: () => undefined };
    const handler = balancerWaitHandler({
      transport,
      registry,
      membership,
      clock: new SystemClock(),
      balancers,
    });
    return handler.execute({ signal: new AbortController().signal } as HostTask);
  };
  const rejection = /load balancer on .*HAProxy rejects its configuration: parsing .*'nonsense'/;
  settings.trusted = ["-m nonsense"];
  await attach();
  await expect(wait()).rejects.toThrow(rejection);

  settings.trusted = [];
  await change({});
  await wait();
  expect(await sendRequest()).toMatch(/^\d$/);

  settings.trusted = ["-m nonsense"];
  await change(COOKIE);
  await expect(wait()).rejects.toThrow(rejection);
  await untilServedBy("0", "1", "2");
});

test("counts requests, and asks HAProxy nothing while its setup stays the same", async () => {
  await attach();
  await untilServedBy("0", "1", "2");
  await expect.poll(() => balancers.traffic(), LONG).toHaveLength(1);
  const [before] = await balancers.traffic();
  await sendRequest();
  const { requests = 0, responses = {} } = before ?? {};
  expect(await balancers.traffic()).toMatchObject([
    {
      name: "farm",
      entrance: "port",
      requests: requests + 1,
      responses: { "2xx": (responses["2xx"] ?? 0) + 1 },
    },
  ]);

  const [worker] = await findWorkers(join(directory, "host"));
  const calls = async () => Number(/CumReq: (\d+)/.exec((await worker?.send(["show info"])) ?? "")?.[1]);
  const first = await calls();
  for (let i = 0; i < 20; i += 1) {
    reportStates();
    await calls();
  }
  expect(await calls()).toBe(first + 21);
});

test("bounds the old workers by closing the connections of the oldest", async () => {
  await attach();
  await untilServedBy("0", "1", "2");
  const bodies: Promise<string>[] = [];
  const isWarned = (): boolean =>
    log.matching("closing the connections of HAProxy's oldest worker").length > 0;
  // A worker accepts connections for a moment after its successor has started, so it may get two and the next none.
  for (let i = 0; !isWarned(); i += 1) {
    // HAProxy would repeat a GET on another backend.
    bodies.push(request("/slow", false, "POST").then(text, String));
    await vi.waitFor(() => expect(held).toHaveLength(i + 1), LONG);
    await change(i % 2 === 0 ? COOKIE : {});
    await untilCookie(i % 2 === 0);
  }
  expect(await bodies[0]).toMatch(/502|hang up/);
  for (const response of held) response.end("finished");
  expect(new Set(await Promise.all(bodies.slice(-OLD_WORKERS_MAX + 2)))).toEqual(new Set(["finished"]));
});

test("a health check closes its connection without a reset", async () => {
  await attach({ health_monitor: { ...CHECKED.health_monitor, url_path: "/slow" } });
  const [{ socket }, response] = (await once(servers[0] as Server, "request")) as [
    IncomingMessage,
    ServerResponse,
  ];
  response.flushHeaders();
  await expect(once(socket, "end")).resolves.toEqual([]);
});
