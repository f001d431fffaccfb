import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import { connect as connectTls, type ConnectionOptions } from "node:tls";
import { gzipSync } from "node:zlib";

import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";

import { DomainSecret } from "#agent/instances/transfer/cross-cluster-message-signing.ts";
import { DISKS_HEADER } from "#agent/instances/transfer/import-listener.ts";
import type { TlsIdentity } from "#agent/instances/transfer/tls-identity.ts";
import {
  HEALTH_CONNECTIONS_MAX,
  HTTP_CONNECTIONS_MAX,
  MESH_HANDSHAKES_MAX,
  SENTINEL_CONNECTIONS_MAX,
  UNAUTHENTICATED_CONNECTIONS_MAX,
} from "#shared/lib/limits.ts";
import {
  formCluster,
  TestFleet,
  untilJobSucceeds,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";

// The rule for every listening port: each request has a deadline and a work budget, and each address a share of the connections.

/** The agent's open file limit, low enough that a test can exhaust the database proxy's connections. */
const FILES_MAX = 5000;
/** Number of connections that send each expensive input at once. They share the CPU and memory budget. */
const SENDERS = 8;
const CPU_MS_MAX = 2000;
const MEMORY_MIB_MAX = 150;
const MIB = 1024 * 1024;
const LONG = { timeout: 90_000, interval: 100 };

interface Port {
  readonly name: string;
  /** The source file that opens the port. */
  readonly file: string;
  readonly numbers: () => readonly number[];
  readonly isTls?: true;
  /** Client certificate for the legitimate probe request. Abusive connections present none. */
  readonly identity?: () => TlsIdentity;
  readonly connectionsMax: number;
  /** A valid request and a substring of its response, both Latin-1 encoded. */
  readonly probe: readonly [request: string, response: string];
  /** Request prefixes that the test extends byte by byte without ever completing them. */
  readonly unfinished: readonly string[];
  readonly costly: readonly string[];
}

const get = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: a\r\n\r\n`;
function post(path: string, json: string): string {
  const body = gzipSync(json).toString("latin1");
  return `POST ${path} HTTP/1.0\r\nContent-Encoding: gzip\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
}
const HTTP_START = "GET / HTTP/1.1\r\nHost: ";
const TLS_START = "\x16\x03\x01\x10\x00";
const MULTISTREAM = "\x13/multistream/1.0.0\n";
const JUNK = "x".repeat(4 * MIB);
const API = {
  file: "agent/api/socket-listeners.ts",
  connectionsMax: HTTP_CONNECTIONS_MAX,
  probe: [get("/muster/v1/status"), "HTTP/1.1"],
} as const;

const PORTS: readonly Port[] = [
  {
    ...API,
    name: "API over TLS",
    numbers: () => [agent.apiPort],
    isTls: true,
    unfinished: [TLS_START],
    costly: [JUNK],
  },
  {
    ...API,
    name: "API",
    numbers: () => [Number(new URL(agent.plainUrl).port)],
    unfinished: [HTTP_START],
    costly: [
      ...["/muster/v1/session", "/nothing", "/v1/webhooks/a/trigger"].flatMap((path) => [
        post(path, "[".repeat(MIB)),
        post(path, `[${"1,".repeat(500_000)}1234567890123456]`),
      ]),
      get("/muster/v1/status").repeat(20_000),
    ],
  },
  {
    name: "mesh",
    file: "agent/cluster/mesh/libp2p-node.ts",
    numbers: () => [agent.meshPort],
    connectionsMax: MESH_HANDSHAKES_MAX,
    probe: [MULTISTREAM, "\x13"],
    unfinished: [`${MULTISTREAM}\x07/noise\n\x10\x00`],
    costly: [JUNK, MULTISTREAM + "\x03ls\n".repeat(MIB / 4), `${MULTISTREAM}\x07/noise\n${JUNK}`],
  },
  {
    name: "Sentinel",
    file: "agent/databases/discovery/tcp-listener.ts",
    numbers: () => [26_379, 8001],
    connectionsMax: SENTINEL_CONNECTIONS_MAX,
    probe: ["PING\r\n", "+PONG"],
    unfinished: ["PING ", "QUIT\r\n", TLS_START],
    costly: [
      `QUIT\r\n${JUNK.repeat(8)}`,
      Array.from({ length: 64 }, (_, n) => `PSUBSCRIBE ${n}${"?".repeat(16_000)}\r\n`).join(""),
    ],
  },
  {
    name: "health",
    file: "agent/databases/discovery/tcp-listener.ts",
    numbers: () => [8008],
    connectionsMax: HEALTH_CONNECTIONS_MAX,
    probe: [get("/primary"), "HTTP/1.1"],
    unfinished: [HTTP_START, TLS_START],
    costly: [HTTP_START + JUNK, get("/primary").repeat(20_000)],
  },
  {
    name: "database proxy",
    file: "agent/databases/proxy/replica-set-listener.ts",
    numbers: () => databasePorts,
    connectionsMax: FILES_MAX / 2,
    probe: ["GET a\r\n", "-NO"],
    unfinished: ["AUTH ", "*1\r\n$9000\r\n", TLS_START],
    costly: [JUNK, `*1\r\n$${100 * MIB}\r\n${JUNK}`],
  },
  {
    name: "instance import",
    file: "agent/instances/transfer/import-listener.ts",
    numbers: () => [importPort],
    isTls: true,
    identity: () => sourceCluster,
    connectionsMax: UNAUTHENTICATED_CONNECTIONS_MAX,
    probe: [get("/"), "HTTP/1.1 409"],
    unfinished: [TLS_START],
    costly: [JUNK],
  },
];

/** Source files that create a server not covered by `PORTS`, with the reason for each exemption. */
const EXEMPT: Readonly<Record<string, string>> = {
  "agent/cli/instances/instance-console.ts": "the command line, on loopback",
  "agent/cli/dev/agent-setup.ts": "only checks that a port is free",
  "agent/host/supervision/port-bind-check.ts": "only checks that a port is free",
  "agent/credentials/verify-client-chain.ts": "a handshake in memory",
  "agent/databases/discovery/load-balancer-health-endpoint.ts": "gets its connections from tcp-listener.ts",
  "agent/databases/engines/postgres/guard/postgres-guard.ts": "a unix socket",
  "agent/databases/engines/watchdog/watchdog-child.ts": "a unix socket",
  "agent/databases/proxy/serving-proxy.ts": "unix sockets",
  "agent/instances/drivers/qemu/peer-connections.ts": "one connection from this host, during a migration",
  "agent/lib/source-address.ts": "only asks the kernel for a route",
  "agent/lib/signed-datagrams.ts": "datagrams, of which only authenticated ones are read",
  "agent/cluster/mesh/multicast-discovery.ts": "multicast datagrams of 512 bytes, without a response",
};

let fleet: TestFleet;
let agent: AgentProcess;
let databasePorts: number[];
let secret: DomainSecret;
let sourceCluster: TlsIdentity;
let importPort: number;

beforeAll(async () => {
  fleet = await TestFleet.create({ launcher: ["prlimit", `--nofile=${FILES_MAX}`] });
  const secretPath = join(fleet.root, "domain-secret");
  writeFileSync(secretPath, randomUUID(), { mode: 0o600 });
  secret = await DomainSecret.read(secretPath);
  sourceCluster = await secret.identityOf(secret.generateKeyName(Date.now()));
  agent = await fleet.add({
    MUSTER_GANETI_DOMAIN_SECRET: secretPath,
    MUSTER_IMAGES: JSON.stringify([{ name: "idle", command: ["/bin/sleep", "1000"] }]),
  });
  await agent.start();
  await formCluster([agent]);
  await untilJobSucceeds(agent, await agent.post("/muster/v1/databases", { name: "shop", replicas: 1 }));
  const { port, read_port } = (await agent.get("/muster/v1/databases/sets/shop")).json;
  databasePorts = [port, read_port].filter((one) => one !== null);
  importPort = await startImport();
  for (const one of PORTS) await vi.waitFor(() => expectServed(one), LONG);
});
afterAll(() => fleet[Symbol.asyncDispose]());

/** Starts an import and a transfer that sends no data, which keeps the returned port open for ten minutes. */
async function startImport(): Promise<number> {
  const { json: job } = await agent.post("/2/instances", {
    __version__: 1,
    name: "web",
    os: "idle",
    mode: "remote-import",
    disk_template: "file",
    disks: [{ size: 1024 }],
    nics: [{}],
    source_handshake: secret.handshake(),
    source_x509_ca: secret.signCertificate(sourceCluster.cert),
  });
  const { host, port, magic } = await vi.waitFor(async () => {
    const { oplog, opresult } = (await agent.get(`/2/jobs/${job}`)).json;
    const entry = oplog.flat().find((fields: unknown[]) => fields[2] === "remote-import");
    expect(entry, JSON.stringify(opresult)).toBeDefined();
    return secret.verifyEndpoints(entry[3].disks);
  }, LONG);
  connectTls({ host, port, ...sourceCluster, rejectUnauthorized: false })
    .on("error", () => undefined)
    .write(
      `PUT /${magic} HTTP/1.1\r\nHost: a\r\n${DISKS_HEADER}: ${randomUUID()}\r\nContent-Length: 1\r\n\r\n`,
    );
  return port;
}

/** Returns the listening TCP sockets on this machine. */
function listening(): { readonly host: string; readonly port: number; readonly pid: number }[] {
  const found = execFileSync("ss", ["-Hltnp"], { encoding: "utf8" }).matchAll(/(\S+):(\d+) .*pid=(\d+)/g);
  return [...found].map(([, host = "", port, pid]) => ({ host, port: Number(port), pid: Number(pid) }));
}

function pidOf({ numbers }: Port): number | undefined {
  return listening().find(({ host, port }) => host === agent.address && port === numbers()[0])?.pid;
}

/** Returns a process's main-thread user CPU time and peak memory from /proc; see proc(5). */
function usageOf(pid: number | undefined): { readonly cpuMs: number; readonly peakMib: number } {
  const fields = readFileSync(`/proc/${pid}/task/${pid}/stat`, "utf8").replace(/.*\) /, "").split(" ");
  const [, peakKib] = /VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8")) ?? [];
  return { cpuMs: Number(fields[11]) * 10, peakMib: Number(peakKib) / 1024 };
}

/**
 * Connects to the port. `from` selects a source address in the fleet's network; by default the kernel chooses one,
 * which is much faster.
 */
function dial({ numbers }: Port, { from = 0, isTls = false } = {}, tls?: ConnectionOptions): Socket {
  const to = {
    host: agent.address,
    port: numbers()[0] ?? 0,
    ...(from > 0 && { localAddress: fleet.net.address(from) }),
    allowHalfOpen: true,
  };
  return (isTls ? connectTls({ ...to, ...tls, rejectUnauthorized: false }) : connect(to)).on(
    "error",
    () => undefined,
  );
}

const closed = (socket: Socket) => new Promise((resolve) => socket.resume().once("close", resolve));

/** Asserts that the port responds to a probe from an otherwise unused source address. */
async function expectServed(port: Port): Promise<void> {
  const socket = dial(port, { ...port, from: 101 }, port.identity?.());
  socket.write(port.probe[0], "latin1");
  const [response] = await Promise.race([once(socket, "data"), once(socket, "end")]);
  socket.destroy();
  expect(String(response)).toContain(port.probe[1]);
}

test("PORTS covers every open port and every source file that can open one", () => {
  const pids = new Set(PORTS.map(pidOf));
  const open = listening().flatMap(({ pid, port }) => (pids.has(pid) ? [port] : []));
  expect(new Set(open)).toEqual(new Set(PORTS.flatMap(({ numbers }) => numbers())));

  const root = new URL("../../../", import.meta.url);
  const opensPort =
    /\bcreate(?:Secure)?Server\b[^;]*from "node:|\.create(?:Secure)?Server\(|new \w*Server\(\)|"node:dgram"|createLibp2p\b/;
  const files = globSync("agent/**/*.{ts,js}", { cwd: root.pathname }).filter((file) =>
    opensPort.test(readFileSync(new URL(file, root), "utf8")),
  );
  expect(new Set(files)).toEqual(new Set([...PORTS.map(({ file }) => file), ...Object.keys(EXEMPT)]));
});

describe("costly input stays within the budget", () => {
  test.each(PORTS)("$name", async (port) => {
    const pid = pidOf(port);
    for (const input of port.costly) {
      const [bytes, before] = [Buffer.from(input, "latin1"), usageOf(pid)];
      await Promise.all(Array.from({ length: SENDERS }, () => closed(dial(port, port).end(bytes))));
      await expectServed(port);
      const [after, what] = [usageOf(pid), JSON.stringify(input.slice(0, 32))];
      expect.soft(after.cpuMs - before.cpuMs, what).toBeLessThan(CPU_MS_MAX);
      expect.soft(after.peakMib - before.peakMib, what).toBeLessThan(MEMORY_MIB_MAX);
    }
  });
});

describe("one address cannot exhaust a port's connections", () => {
  test.each(PORTS)("$name", async (port) => {
    const held: Socket[] = [];
    onTestFinished(() => held.forEach((socket) => socket.resetAndDestroy()));
    while (held.length < port.connectionsMax) {
      // Keep each batch below the listen backlog; waiting for the probe then drains the backlog.
      const batch = Array.from({ length: 256 }, () => dial(port));
      held.push(...batch);
      await Promise.allSettled(batch.map((socket) => once(socket, "connect")));
      await expectServed(port);
    }
  });
});

test("a request that never ends is cut off", async () => {
  const requests = PORTS.flatMap((port) =>
    port.unfinished.map((start) => ({ name: port.name, start, socket: dial(port, { from: 102 }).resume() })),
  );
  for (const { socket, start } of requests) socket.write(start, "latin1");
  await vi.waitFor(() => {
    const open = requests.filter(({ socket }) => !socket.destroyed);
    for (const { socket } of open) socket.write("x");
    expect(open.map(({ name, start }) => [name, start])).toEqual([]);
  }, LONG);
});
