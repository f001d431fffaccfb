import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm, stat, writeFile } from "node:fs/promises";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { fileURLToPath } from "node:url";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { CONTROL_SOCKET } from "#agent/databases/proxy/control-socket.ts";
import { DRAINING_PROXIES_MAX } from "#agent/databases/proxy/draining.ts";
import { buildOf } from "#agent/databases/proxy/proxy-build.ts";
import { ROUTES_FILE } from "#agent/databases/proxy/stored-routes.ts";
import { readPidFile, writePidFile } from "#agent/host/supervision/pid-file.ts";
import { identify, type ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import type {
  Endpoint,
  ProxyReport,
  ProxyRequest,
  Successor,
} from "#shared/databases/proxy/control-messages.ts";
import { freePort } from "#test/support/fleet/free-port.ts";

// Tests the proxy as a process, with the test as its agent: handovers, and restarts without an agent.

const HOST = "127.0.0.1";
const LONG = { timeout: 30_000, interval: 20 };
const SCRIPT = fileURLToPath(import.meta.resolve("#agent/databases/proxy/forwarder-child.ts"));
const SUCCESSOR: Successor = { command: [process.execPath, SCRIPT], build: buildOf(SCRIPT) };

let stack: AsyncDisposableStack;
let directory: string;
let port: number;

beforeEach(async () => {
  stack = new AsyncDisposableStack();
  directory = await mkdtemp(join(tmpdir(), "muster-proxy-"));
  stack.defer(async () => {
    const { pid = 0 } = (await readPidFile(directory)) ?? {};
    if (identify(pid) !== null) process.kill(pid, "SIGKILL");
    await rm(directory, { recursive: true, maxRetries: 3 });
  });
  port = await freePort();
});
afterEach(() => stack.disposeAsync());

function startProxy(): number {
  const { pid = 0 } = spawn(process.execPath, [SCRIPT], { cwd: directory, stdio: "ignore" });
  writePidFile(directory, identify(pid) as ProcessIdentity);
  return pid;
}

const untilExited = (pid: number) => vi.waitFor(() => expect(identify(pid)).toBeNull(), LONG);

async function open(
  address: { readonly path: string } | { readonly port: number; readonly host?: string },
): Promise<Socket> {
  const socket = connect({ host: HOST, allowHalfOpen: "port" in address, ...address });
  stack.defer(() => void socket.destroy());
  await once(socket, "connect");
  return socket.on("error", () => {});
}

/** Starts a database that replies with its name, and says `bye` after a client has half-closed. */
async function database(name: string): Promise<Endpoint> {
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    socket.on("data", () => socket.write(name)).on("error", () => {});
    socket.on("end", () => socket.end("bye"));
  });
  stack.defer(() => void server.close());
  await once(server.listen(0, HOST), "listening");
  return { host: HOST, port: (server.address() as AddressInfo).port };
}

function ask(socket: Socket): Promise<string> {
  return new Promise((resolve) => {
    const closed = (): void => resolve("closed");
    if (socket.readableEnded || socket.destroyed) return closed();
    socket.once("end", closed).once("data", (bytes) => {
      socket.off("end", closed);
      resolve(String(bytes));
    });
    socket.write("PING\r\n");
  });
}

async function askOnce(): Promise<string> {
  const socket = await open({ port });
  return ask(socket).finally(() => socket.destroy());
}

async function connectAgent() {
  const socket = await vi.waitFor(() => open({ path: join(directory, CONTROL_SOCKET) }), LONG);
  const lines = createInterface({ input: socket }).on("error", () => {});
  const [line] = (await once(lines, "line")) as [string];
  const send = (request: ProxyRequest): void => void socket.write(`${JSON.stringify(request)}\n`);
  return { socket, send, report: JSON.parse(line) as ProxyReport };
}

async function routeTo(name: string, term = 1): Promise<void> {
  const routes = [{ replicaset: "set", port, target: await database(name), term, safe: null }];
  (await connectAgent()).send({ listen: [HOST], routes, key: null, hasQuorum: true });
  await vi.waitFor(async () => expect(await askOnce()).toBe(name), LONG);
}

/** Returns the successor's pid. */
async function handOver(): Promise<number> {
  const { socket, send } = await connectAgent();
  send({ successor: SUCCESSOR });
  await once(socket, "close");
  return (await connectAgent()).report.process?.pid ?? 0;
}

/** Returns a client that the serving proxy has accepted. */
async function lastingClient(): Promise<Socket> {
  const socket = await open({ port });
  await ask(socket);
  return socket;
}

test("a handover closes and refuses no connection, and the old proxy exits after its last", async () => {
  const old = startProxy();
  await routeTo("a");
  const kept = await lastingClient();
  let successor = 0;
  const handover = handOver().then((pid) => (successor = pid));
  const isDone = (): boolean => successor !== 0;
  while (!isDone()) expect([await askOnce(), await ask(kept)]).toEqual(["a", "a"]);
  await handover;
  expect(successor).not.toBe(old);
  expect(await readPidFile(directory)).toEqual(identify(successor));
  await vi.waitFor(
    async () => expect((await connectAgent()).report.ports).toMatchObject([{ open: 1 }]),
    LONG,
  );
  expect(await ask(kept)).toBe("a");
  kept.destroy();
  await untilExited(old);
  expect(await text((await open({ port })).end("PING\r\n"))).toBe("abye");
});

test("a private port listens only on its own addresses, and keeps its connections when it is published", async () => {
  startProxy();
  const routes = [{ replicaset: "set", port, target: await database("a"), term: 1, safe: null }];
  const config = { listen: ["0.0.0.0"], routes, key: null, hasQuorum: true };
  const atOther = async () => ask(await open({ port, host: "127.0.0.2" }));
  (await connectAgent()).send({ ...config, private: { ports: [port], listen: [HOST] } });
  const client = await vi.waitFor(lastingClient, LONG);
  await handOver();
  await expect(atOther()).rejects.toThrow("ECONNREFUSED");
  const later = await lastingClient();
  (await connectAgent()).send(config);
  expect(await vi.waitFor(atOther, LONG)).toBe("a");
  expect([await ask(client), await ask(later)]).toEqual(["a", "a"]);
});

test("a failover during a handover reaches the successor", async () => {
  const old = startProxy();
  await routeTo("a");
  const kept = await lastingClient();
  const { socket, send } = await connectAgent();
  const stall = `data:text/javascript,process.once("message", () => process.kill(process.pid, "SIGSTOP"))`;
  send({ successor: { ...SUCCESSOR, command: [process.execPath, "--import", stall, SCRIPT] } });
  const successor = await vi.waitFor(async () => {
    const { pid = old } = (await readPidFile(directory)) ?? {};
    expect(await readFile(`/proc/${pid}/stat`, "utf8")).toContain(") T ");
    return pid;
  }, LONG);
  const routes = [{ replicaset: "set", port, target: await database("b"), term: 2, safe: null }];
  send({ listen: [HOST], routes, key: null, hasQuorum: true });
  await once(kept.resume(), "end");
  process.kill(successor, "SIGCONT");
  await once(socket, "close");
  expect(await askOnce()).toBe("b");
});

test("only the oldest of too many replaced proxies ends, and the others follow a failover", async () => {
  const oldest = startProxy();
  await routeTo("a");
  const clients: Socket[] = [];
  for (let upgrades = 0; upgrades <= DRAINING_PROXIES_MAX; upgrades += 1) {
    clients.push(await lastingClient());
    await handOver();
  }
  await untilExited(oldest);
  expect(await Promise.all(clients.map(ask))).toEqual(["closed", "a", "a", "a", "a"]);
  await routeTo("b", 2);
  for (const client of clients) await vi.waitFor(async () => expect(await ask(client)).toBe("closed"), LONG);
}, 120_000);

test("a replaced proxy ends with its successor, since its routes would go stale", async () => {
  const old = startProxy();
  await routeTo("a");
  await lastingClient();
  process.kill(await handOver(), "SIGKILL");
  await untilExited(old);
});

test.each<[string, Partial<Successor>, RegExp]>([
  ["is missing", { command: ["/nonexistent/node"] }, /ENOENT/],
  ["exits", { command: [process.execPath, "-e", "process.exit(3)"] }, /exit code 3/],
  ["is another build", { build: "other" }, /restart the agent/],
  [
    "dies with the sockets",
    {
      command: [
        process.execPath,
        "-e",
        `process.on("message", ({ type }) => type === "end" && process.exit(4)).send({ type: "started", build: "x" })`,
      ],
      build: "x",
    },
    /exit code 4/,
  ],
])("a proxy keeps serving if its successor %s", async (_name, wrong, cause) => {
  const pid = startProxy();
  await routeTo("a");
  const kept = await lastingClient();
  const { socket, send } = await connectAgent();
  send({ successor: { ...SUCCESSOR, ...wrong } });
  await once(socket.end(), "close");
  await vi.waitFor(
    async () => expect((await connectAgent()).report.process?.handoverFailure).toMatch(cause),
    LONG,
  );
  expect([await askOnce(), await ask(kept)]).toEqual(["a", "a"]);
  expect(await readPidFile(directory)).toEqual(identify(pid));
});

test("a restarted proxy serves its ports without an agent, but not after a reboot", async () => {
  const file = join(directory, ROUTES_FILE);
  const crash = (pid: number) => (process.kill(pid, "SIGKILL"), untilExited(pid));
  const first = startProxy();
  await routeTo("a");
  await vi.waitFor(async () => expect((await stat(file)).mode & 0o777).toBe(0o600), LONG);
  await crash(first);
  const second = startProxy();
  expect(await vi.waitFor(askOnce, LONG)).toBe("a");
  await crash(second);

  await writeFile(file, (await readFile(file, "utf8")).replace('"boot":"', '"boot":"earlier'));
  startProxy();
  expect((await connectAgent()).report.ports).toEqual([]);
  await expect(stat(file)).rejects.toThrow("ENOENT");
});
