import { once } from "node:events";
import { mkdir, readdir } from "node:fs/promises";
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { connect as connectTls } from "node:tls";

import { afterAll, beforeAll, expect, test } from "vitest";

import {
  formCluster,
  skewedClockEnv,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";

// Checks that settings take effect in a running agent. Only these tests catch a setting that is parsed and validated
// but never used.

/** A non-loopback address of this machine, on which clients count as remote. */
const externalAddress = Object.values(networkInterfaces())
  .flatMap((list) => list ?? [])
  .find(({ family, internal }) => family === "IPv4" && !internal)?.address;

/** Forwards a local TCP port to another address, to simulate NAT. */
class PortForward implements AsyncDisposable {
  connectionCount = 0;
  readonly #server: Server;
  readonly #open = new Set<Socket>();

  constructor(to: { readonly host: string; readonly port: number }) {
    this.#server = createServer((caller) => {
      this.connectionCount += 1;
      const called = connect(to);
      for (const [one, other] of [
        [caller, called],
        [called, caller],
      ] as const) {
        this.#open.add(one);
        one.pipe(other);
        one.on("error", () => other.destroy());
        one.on("close", () => this.#open.delete(one));
      }
    });
  }

  async listen(): Promise<number> {
    this.#server.listen(0, "127.0.0.1");
    await once(this.#server, "listening");
    return (this.#server.address() as AddressInfo).port;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.close();
    for (const socket of this.#open) socket.destroy();
    await once(this.#server, "close");
  }
}

let fleet: TestFleet;
let first: AgentProcess;
let second: AgentProcess;
let portForward: PortForward;
let forwardedPort: number;

beforeAll(async () => {
  // Use a higher scrypt cost: a joining agent accepts the cheapest hash only when configured to.
  fleet = await TestFleet.create({ env: { MUSTER_PASSWORD_SCRYPT_N: "16384" } });
  first = await fleet.add({ MUSTER_LOG_LEVEL: "warn", ...skewedClockEnv() });
  portForward = new PortForward({ host: first.address, port: first.meshPort });
  forwardedPort = await portForward.listen();
  first.env["MUSTER_MESH_ADVERTISE"] = `127.0.0.1:${forwardedPort}`;
  first.env["MUSTER_API_ADVERTISE"] = "https://muster.example.com:8443";
  for (const path of ["disk-1/persistent", "disk-2/ephemeral", "disk-3/flash"])
    await mkdir(join(fleet.root, path), { recursive: true });
  second = await fleet.add({
    MUSTER_PERSISTENT_PATH: join(fleet.root, "disk-1/persistent"),
    MUSTER_EPHEMERAL_PATH: join(fleet.root, "disk-2/ephemeral"),
    MUSTER_BIGSTORE_PATH: join(fleet.root, "disk-3/flash"),
  });
  await Promise.all([first.start(), second.start()]);
  await formCluster([first, second]);
});

afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
  await portForward[Symbol.asyncDispose]();
});

test("mesh_advertise, api_advertise: peers list and use the advertised addresses", async () => {
  expect(portForward.connectionCount).toBeGreaterThan(0);
  const { members } = (await second.get("/muster/v1/members")).json;
  expect(members).toMatchObject([
    {
      name: first.name,
      mesh_addrs: [`/ip4/127.0.0.1/tcp/${forwardedPort}`],
      api_urls: ["https://muster.example.com:8443"],
    },
    {
      name: second.name,
      mesh_addrs: [`/ip4/${second.address}/tcp/${second.meshPort}`],
      api_urls: [second.url, second.plainUrl],
    },
  ]);
  expect((await first.get("/v1/cluster")).json.cnm_https_port).toBe(8443);
});

test("password.scrypt_n: sets the cost of stored password verifiers", async () => {
  const backup = await first.get("/muster/v1/backup");
  expect(backup.text).toMatch(/"kdf":"scrypt","n":16384\b/);
});

test("persistent_path, ephemeral_path, bigstore_path: their disks appear in the host facts", async () => {
  const { facts } = (await second.get(`/muster/v1/hosts/${second.name}`)).json;
  expect(facts.live.storage).toMatchObject([
    { kind: "persistent", path: join(fleet.root, "disk-1/persistent"), size: expect.any(Number) },
    { kind: "ephemeral", path: join(fleet.root, "disk-2/ephemeral"), size: expect.any(Number) },
    { kind: "bigstore", path: join(fleet.root, "disk-3/flash"), size: expect.any(Number) },
  ]);
});

test("name: appears in the agent's certificate", async () => {
  const { address: host, apiPort: port } = first;
  const socket = connectTls({ host, port, rejectUnauthorized: false });
  await once(socket, "secureConnect");
  expect(socket.getPeerCertificate().subjectaltname).toContain(`DNS:${first.name}, `);
  socket.destroy();
});

test("log.level: suppresses less severe messages, except audit entries", async () => {
  await second.untilLogged('"level":"info"');
  expect(first.output.replaceAll(/^.*"msg":"audit".*$/gm, "")).not.toContain('"level":"info"');
});

test("backup.interval_h: a member takes backups automatically", async () => {
  await first.until("has made one", async () => {
    first.signal("SIGUSR2");
    return (await readdir(join(first.dir, "persist"))).includes("backups");
  });
});

test("mesh_seeds: members reconnect through a seed after all addresses change", async () => {
  const [seed, member] = (await fleet.startCluster(2)) as [AgentProcess, AgentProcess];
  await Promise.all([seed.stop(), member.stop()]);
  seed.address = fleet.net.address(101);
  member.address = fleet.net.address(102);
  member.env["MUSTER_MESH_SEEDS"] = `${seed.address}:${seed.meshPort}`;
  await Promise.all([seed.start(), member.start()]);
  await member.until("reads what the seed has now", async () => {
    return (await member.get("/api/v1/zone?consistency=linearizable")).status === 200;
  });
});

const titleSuffix =
  externalAddress === undefined ? " (not from elsewhere: this machine has no other address)" : "";
test(`bootstrap.allow_from, bootstrap.clock_limit_ms: a remote join request fails on clock skew${titleSuffix}`, async () => {
  const sponsor = await fleet.add({ MUSTER_BOOTSTRAP_CLOCK_LIMIT_MS: "100" });
  const host = await fleet.add(skewedClockEnv(3000));
  if (externalAddress !== undefined) {
    host.address = externalAddress;
    host.env["MUSTER_BOOTSTRAP_ALLOW_FROM"] = `${externalAddress}/32`;
  }
  await Promise.all([sponsor.start(), host.start()]);
  await formCluster([sponsor]);
  const response = await host.post("/v1/bootstrap/validate/join_cluster", {
    action: "join_cluster",
    cluster: { nodes: [`${sponsor.address}:${sponsor.apiPort}`] },
    credentials: { username: "admin@example.com", password: "correct horse battery" },
  });
  expect(response.json).toMatchObject({ error_code: "time_not_sync", error_details: { limit_ms: 100 } });
  expect(response.status).toBe(406);
});
