import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { Agent, createServer, request as plainRequest, type IncomingMessage } from "node:http";
import { request as secureRequest } from "node:https";
import { connect, createServer as createTcpServer, type AddressInfo, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { Haproxy } from "#agent/instances/balancers/haproxy.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import { HELD_MAX, HOLD_MS } from "#shared/scaling-groups/haproxy/holding.ts";
import { planHaproxy } from "#shared/scaling-groups/haproxy/host-plan.ts";
import { certificateFileOf } from "#shared/scaling-groups/haproxy/site-frontends.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { clusterWith } from "#test/support/instances/planned-clusters.ts";

// How a real HAProxy holds requests between two instances. Its listeners are moved to free ports on loopback.

const LONG = { timeout: 20_000, interval: 20 };
const SITE = "shop.test";
/** More than HAProxy buffers. */
const LARGE = "x".repeat(300_000);
const view = clusterWith({
  scaling_groups: {
    shop: { image: "app", https: { host: SITE, certificate: { secret: "cert" } }, port: 8080, health: "/up" },
    db: { image: "app" },
    front: { image: "app", env: { SHOP: { address: "shop" }, DB: { address: "db" } } },
  },
});
const addressOf = (name: string): number => view.registry.addresses.get(name)?.port ?? expect.unreachable();
const ports = new Map<number, number>();
const [clock, log] = [new SystemClock(), new RecordingLog()];
/** The IDs of the requests that instances have processed. */
const processed: string[] = [];
let directory: string;
let haproxy: Haproxy;
let pem: string;
let sent = 0;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-holding-"));
  for (const port of [80, 443, 8080, addressOf("shop"), addressOf("db")]) ports.set(port, await freePort());
  const issued = await issueTestCertificate({ name: "a", hosts: [SITE] });
  pem = issued.certificate + issued.key;
  const supervisor = new Supervisor({ clock, log });
  haproxy = new Haproxy({ supervisor, privileged: null, clock, log, onStart: () => {} }, { directory });
});

afterAll(async () => {
  await haproxy.stop();
  await rm(directory, { recursive: true, force: true });
});

/** Starts an instance of each group. They respond with the release and the length of what they have read. */
async function startRelease(release: string) {
  const respond = (id: string, body: string): string => {
    processed.push(id);
    return `${release} ${body.length}`;
  };
  const shop = createServer((request, response) => {
    const id = String(request.headers["x-id"]);
    // A server that closes an idle connection may lose a request, unless it has been drained.
    response.setHeader("connection", "close");
    void text(request).then((body) => response.end(request.url === "/up" ? "" : respond(id, body)));
  });
  const db = createTcpServer({ allowHalfOpen: true }, (socket) => {
    let all = "";
    socket.on("data", (chunk) => (all += String(chunk))).on("error", () => {});
    socket.on("end", () => {
      const [id = "", body] = all.split(" ");
      socket.end(body === undefined ? "" : respond(id, body));
    });
  });
  const servers: Record<string, Server> = { shop, db };
  await Promise.all([shop, db].map((one) => once(one.listen(0, "127.0.0.1", 2 * HELD_MAX), "listening")));
  return {
    backendsOf: (name: string) => [servers[name]?.address() as AddressInfo],
    [Symbol.dispose]: () => [shop, db].forEach((one) => one.close()),
  };
}

async function serve(target: Awaited<ReturnType<typeof startRelease>> | "awaited" | "down"): Promise<void> {
  const clients = { own: ["127.0.0.1"], admitsAll: false };
  const { frontends, pools, ...rest } = planHaproxy(view, {
    threads: 2,
    trusted: [],
    ipv6: "off",
    member: view.registry.members.values().next().value ?? expect.unreachable(),
    offer: { defaultBalancer: "0.0.0.0" },
    addresses: new Map(["shop", "db"].map((name) => [name, clients])),
    sites: sitesOf(view.registry),
    certificates: new Map([[SITE, { fingerprint: "" }]]),
    thumbprint: null,
  });
  const plan = {
    ...rest,
    frontends: frontends.map((one) => ({
      ...one,
      binds: one.binds.map(({ port }) => ({ address: "127.0.0.1", port: ports.get(port) ?? 0 })),
    })),
    pools: pools.map((pool) => ({
      ...pool,
      routes: {
        backends: typeof target === "string" ? [] : target.backendsOf(pool.workload.name),
        isAwaited: target === "awaited",
      },
    })),
  };
  await vi.waitFor(() => haproxy.serve({ plan, certificates: { [certificateFileOf(SITE)]: pem } }), LONG);
}

async function post(port: number, body: string, agent: Agent | false = false): Promise<string> {
  const headers = { host: SITE, "x-id": String((sent += 1)) };
  const options = { host: "127.0.0.1", port: ports.get(port), method: "POST", headers, agent };
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const request =
      port === 443
        ? secureRequest({ ...options, servername: SITE, rejectUnauthorized: false }, resolve)
        : plainRequest(options, resolve);
    request.on("error", reject).end(body);
  });
  const reply = await text(response);
  return response.statusCode === 200 ? reply : `HTTP ${response.statusCode}`;
}

/** Sends all and closes its side before it reads. */
async function exchange(body: string): Promise<string> {
  const socket = connect(ports.get(addressOf("db")) ?? 0, "127.0.0.1").end(`${(sent += 1)} ${body}`);
  return (await text(socket).catch(() => "")) || "closed";
}

const kept = new Agent({ keepAlive: true });
const CLIENTS = [
  () => post(8080, ""),
  () => post(8080, LARGE, kept),
  () => post(443, ""),
  () => post(addressOf("shop"), ""),
  () => exchange(""),
  () => exchange(LARGE),
];

async function untilHeld(count: number): Promise<void> {
  await vi.waitFor(async () => {
    const sessions = await (await haproxy.currentWorker())?.send(["show sess"]);
    expect(sessions?.match(/fe=to-hold-\w+ be=<NONE>/g)?.length).toBe(count);
  }, LONG);
}

test("a steady stream loses and repeats no request between two instances, also through a reload", async () => {
  using old = await startRelease("old");
  await serve(old);
  [processed.length, sent] = [0, 0];
  const stop = new AbortController();
  const outcomes = CLIENTS.map(() => new Set<string>());
  const clients = CLIENTS.map(async (send, at) => {
    for (; !stop.signal.aborted; await sleep(5)) outcomes[at]?.add(await send().catch(String));
  });
  const untilEachHasSeen = (count: number) =>
    vi.waitFor(() => expect(outcomes.every(({ size }) => size >= count)).toBe(true), LONG);
  await untilEachHasSeen(1);
  await serve("awaited");
  await untilHeld(CLIENTS.length);
  old[Symbol.dispose]();
  haproxy.isReloadDue = true;
  await serve("awaited");
  await untilHeld(CLIENTS.length);
  using next = await startRelease("new");
  await serve(next);
  await untilEachHasSeen(2);
  stop.abort();
  await Promise.all(clients);
  kept.destroy();
  const lengths = [0, LARGE.length, 0, 0, 0, LARGE.length];
  expect(outcomes.map((one) => [...one])).toEqual(lengths.map((one) => [`old ${one}`, `new ${one}`]));
  expect([processed.length, new Set(processed).size]).toEqual([sent, sent]);
});

test("holds the requests that an instance refuses before the load balancer learns of its stop", async () => {
  using old = await startRelease("old");
  await serve(old);
  old[Symbol.dispose]();
  const replies = Promise.all([post(8080, ""), exchange("")]);
  await vi.waitFor(async () => {
    const rows = (await (await haproxy.currentWorker())?.poolStatistics()) ?? [];
    expect(
      rows.filter(({ scur, wretr, wredis }) => scur === "1" && `${wretr}${wredis}` !== "00"),
    ).toHaveLength(2);
  }, LONG);
  await serve("awaited");
  await untilHeld(2);
  using next = await startRelease("new");
  await serve(next);
  expect(await replies).toEqual(["new 0", "new 0"]);
});

test("fails what it holds once no instance is awaited", async () => {
  await serve("awaited");
  const replies = Promise.all([post(8080, ""), exchange("")]);
  await untilHeld(2);
  await serve("down");
  expect(await replies).toEqual(["HTTP 503", "closed"]);
});

test.each([
  ["requests", () => post(8080, ""), "HTTP 503"],
  ["connections", () => exchange(""), "closed"],
])("bounds the %s that it holds", async (_what, send, refusal) => {
  await serve("awaited");
  const replies = Promise.all(Array.from({ length: HELD_MAX }, send));
  await untilHeld(HELD_MAX);
  expect(await send()).toBe(refusal);
  using next = await startRelease("new");
  await serve(next);
  expect(new Set(await replies)).toEqual(new Set(["new 0"]));
});

test.runIf(IS_EXTENDED)("fails what it has held until the deadline", { timeout: 2 * HOLD_MS }, async () => {
  await serve("awaited");
  expect(await Promise.all([post(8080, ""), exchange("")])).toEqual(["HTTP 503", "closed"]);
});
