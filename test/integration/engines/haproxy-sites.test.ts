import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer, type IncomingHttpHeaders, type IncomingMessage, get as getPlain } from "node:http";
import { connect, type Settings } from "node:http2";
import { get } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { Haproxy } from "#agent/instances/balancers/haproxy.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { planHaproxy, type Host } from "#shared/scaling-groups/haproxy/host-plan.ts";
import { certificateFileOf } from "#shared/scaling-groups/haproxy/site-frontends.ts";
import { certificateSourcesOf, sitesOf } from "#shared/registry/queries/sites.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { clusterWith } from "#test/support/instances/planned-clusters.ts";

// How a real HAProxy routes the requests for sites. Its listeners are moved to free ports on loopback.

const certificate = { secret: "cert" };
const GROUPS = {
  shop: { https: ["shop.test", "www.shop.test"], port: 8080, health: "/up" },
  api: { https: "Shop.test/api/" },
  admin: { https: { host: "shop.test", path: "/api/admin" } },
  tenants: { https: { host: "*.shop.test", certificate } },
  front: { env: { SHOP: { address: "shop" } } },
  quiet: { https: { host: "quiet.test", path: "/only", certificate, redirect: false } },
};
const FORGED = {
  "x-forwarded-for": "192.0.2.1",
  "x-forwarded-proto": "ftp",
  "x-real-ip": "192.0.2.1",
  forwarded: "for=a",
  ...Object.fromEntries(
    [
      "x-forwarded-host x-forwarded-prefix x-forwarded forwarded-for x-original-forwarded-for x-original-url",
      "x_forwarded_for x.forwarded.for x_real_ip client-ip x-client-ip true-client-ip cf-connecting-ip x-scheme",
    ].flatMap((names) => names.split(" ").map((name) => [name, "forged"])),
  ),
};
/** These only look like forwarding headers. */
const HARMLESS = { "x-client-id": "a", "x-amz-meta-client-ip": "a", "x-forwarding": "a" };
const view = clusterWith({
  scaling_groups: Object.fromEntries(
    Object.entries(GROUPS).map(([name, spec]) => [name, { image: "app", ...spec }]),
  ),
});
const ADDRESS_PORT = view.registry.addresses.get("shop")?.port ?? expect.unreachable();
const checks: IncomingHttpHeaders[] = [];
/** Each group's instance returns its name and the request's headers. */
const servers = new Map(
  Object.keys(GROUPS).map((name) => {
    const server = createServer({ maxHeaderSize: 100_000 }, ({ url, headers }, response) => {
      if (url === "/up") checks.push(headers);
      response.setHeader("x-echo", headers["x-echo"] ?? "").end(JSON.stringify({ name, headers }));
    });
    return [name, server];
  }),
);
const ports = new Map<number, number>();
const [clock, log] = [new SystemClock(), new RecordingLog()];
const supervisor = new Supervisor({ clock, log });
let directory: string;
let haproxy: Haproxy;
let pem: string;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-sites-"));
  for (const port of [80, 443, 8080, ADDRESS_PORT]) ports.set(port, await freePort());
  await Promise.all(servers.values().map((server) => once(server.listen(0, "127.0.0.1"), "listening")));
  const issued = await issueTestCertificate({ name: "a", hosts: ["shop.test", "*.shop.test", "quiet.test"] });
  pem = issued.certificate + issued.key;
  const deps = { supervisor, privileged: null, clock, log, onStart: () => {} };
  haproxy = new Haproxy(deps, { directory });
  await serve();
});

afterAll(async () => {
  await haproxy.stop();
  for (const server of servers.values()) server.close();
  await rm(directory, { recursive: true, force: true });
});

async function serve(changes: Partial<Host> = {}): Promise<void> {
  const sites = sitesOf(view.registry);
  const names = [...certificateSourcesOf(sites).keys()];
  const { frontends, pools, ...rest } = planHaproxy(view, {
    threads: 1,
    trusted: [],
    ipv6: "new",
    member: view.registry.members.values().next().value ?? expect.unreachable(),
    offer: { defaultBalancer: "0.0.0.0" },
    addresses: new Map(),
    sites,
    certificates: new Map(names.map((name) => [name, { fingerprint: "" }])),
    thumbprint: "THUMB",
    ...changes,
  });
  const plan = {
    ...rest,
    frontends: frontends.map((one) => ({
      ...one,
      binds: one.binds.map((bind) => ({
        ...bind,
        address: bind.isIpv6Only ? "::1" : "127.0.0.1",
        port: ports.get(bind.port) ?? 0,
      })),
    })),
    pools: pools.map((pool) => ({
      ...pool,
      routes: { backends: [servers.get(pool.workload.name)?.address() as AddressInfo] },
    })),
  };
  const certificates = Object.fromEntries(names.map((name) => [certificateFileOf(name), pem]));
  await vi.waitFor(() => haproxy.serve({ plan, certificates }), { timeout: 20_000, interval: 20 });
}

async function request(url: string, headers: object = {}, host = "127.0.0.1") {
  const { protocol, hostname, port, pathname, search } = new URL(url);
  const isSecure = protocol === "https:";
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const options = {
      host,
      port: ports.get(Number(port || (isSecure ? 443 : 80))),
      path: pathname + search,
      servername: hostname,
      rejectUnauthorized: false,
      agent: false,
      maxHeaderSize: 100_000,
      headers: { host: hostname, ...headers },
    };
    (isSecure ? get : getPlain)(options, resolve).on("error", reject);
  });
  const body = await text(response);
  const seen = body.startsWith("{")
    ? (JSON.parse(body) as { name: string; headers: IncomingHttpHeaders })
    : null;
  return { status: response.statusCode, headers: response.headers, body, seen };
}

test.each([
  ["https://shop.test/", "shop"],
  ["https://www.shop.test/api", "shop"],
  ["https://shop.test/api", "api"],
  ["https://shop.test/api?a=b", "api"],
  ["https://shop.test/api/users", "api"],
  ["https://shop.test/apis", "shop"],
  ["https://shop.test/api/admin/a", "admin"],
  ["https://acme.shop.test/api", "tenants"],
  ["https://quiet.test/only/a", "quiet"],
  ["https://quiet.test/", 404],
])("%s goes to %s", async (url, expected) => {
  const { seen, status } = await request(url);
  expect(seen?.name ?? status).toBe(expected);
});

test("a name that no site has is refused", async () => {
  await expect(request("https://other.test/")).rejects.toThrow(/unrecognized name/);
  for (const host of ["other.test", "a.b.shop.test", ".shop.test"])
    expect((await request("https://shop.test/", { host })).status).toBe(421);
});

test("port 80 redirects the sites that ask for it, and serves challenges", async () => {
  const { status, headers } = await request("http://a.shop.test/b?c=d", { host: "A.shop.test:80" });
  expect([status, headers.location]).toEqual([308, "https://a.shop.test/b?c=d"]);
  for (const url of [
    "http://quiet.test/only",
    "http://other.test/",
    "http://other.test/.well-known/acme-challenge/a%3Cb",
  ])
    expect((await request(url)).status).toBe(404);
  expect((await request("http://shop.test/.well-known/acme-challenge/t-0_K")).body).toBe("t-0_K.THUMB");
});

test("health checks look like requests for the site", async () => {
  await vi.waitFor(() => expect(checks.length).toBeGreaterThan(1), { timeout: 20_000 });
  for (const one of checks) expect(one).toMatchObject({ host: "shop.test", "x-forwarded-proto": "https" });
});

test("headers of 32 kB pass in both directions", async () => {
  const echo = "a".repeat(32_000);
  for (const url of ["https://shop.test/", "http://shop.test:8080/"])
    expect((await request(url, { "x-echo": echo })).headers["x-echo"]).toBe(echo);
});

test("an HTTP/2 client may upload megabytes per round trip", async () => {
  const session = connect(`https://127.0.0.1:${ports.get(443)}`, {
    servername: "shop.test",
    rejectUnauthorized: false,
  });
  const [{ initialWindowSize }] = (await once(session, "remoteSettings")) as [Settings];
  session.close();
  expect(initialWindowSize).toBeGreaterThanOrEqual(2 ** 21);
});

async function forwardingOf(url: string) {
  const { seen } = await request(url, { ...FORGED, ...HARMLESS });
  expect(seen?.headers).toMatchObject(HARMLESS);
  return Object.fromEntries(Object.entries(seen?.headers ?? {}).filter(([name]) => name in FORGED));
}

const OWN = { "x-forwarded-for": "127.0.0.1" };
const PASSED = { ...FORGED, "x-forwarded-for": "192.0.2.1, 127.0.0.1" };
test.each([
  [[], { ...OWN, "x-forwarded-proto": "https" }, OWN],
  [["10.0.0.0/8"], { ...OWN, "x-forwarded-proto": "https" }, OWN],
  [["fd00::/8", "127.0.0.0/8"], PASSED, PASSED],
])(
  "with the trusted proxies %j, instances get the right forwarding headers",
  async (trusted, ...expected) => {
    await serve({ trusted });
    expect([await forwardingOf("https://shop.test/"), await forwardingOf("http://shop.test:8080/")]).toEqual(
      expected,
    );
  },
);

test.each([
  ["its own instances", { own: ["127.0.0.1"], admitsAll: false }, [], FORGED],
  ["its own instances among others", { own: ["127.0.0.1"], admitsAll: true }, [], FORGED],
  ["a trusted proxy", { own: ["10.0.0.1"], admitsAll: true }, ["127.0.0.0/8"], FORGED],
  ["no other client", { own: ["10.0.0.1"], admitsAll: true }, [], {}],
])("an address passes the forwarding headers of %s", async (_who, clients, trusted, expected) => {
  await serve({ trusted, addresses: new Map([["shop", clients]]) });
  expect(await forwardingOf(`http://shop.test:${ADDRESS_PORT}/`)).toEqual(expected);
});

test("new workloads are served at IPv6 addresses too, and older ones on request", async () => {
  const urls = ["https://shop.test/", "http://shop.test:8080/", "http://shop.test/"];
  const statuses = () =>
    Promise.all(
      urls.map((url) =>
        request(url, {}, "::1").then(
          ({ status }) => status,
          () => null,
        ),
      ),
    );
  expect(await statuses()).toEqual([200, 200, 308]);
  for (const workload of [...view.registry.scalingGroups.values(), ...view.registry.instances.values()])
    Object.assign(workload, { isIpv4Only: true });
  await serve();
  await expect.poll(statuses).toEqual([null, null, null]);
  await serve({ ipv6: "on" });
  expect(await statuses()).toEqual([200, 200, 308]);
});
