import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { connect, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect as connectTls } from "node:tls";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { Sentinel } from "#agent/databases/discovery/sentinel-server.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { sendSentinelCommand } from "#test/support/clients/sentinel-client.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const HOST = "127.0.0.1";

let stack: AsyncDisposableStack;
beforeEach(() => {
  stack = new AsyncDisposableStack();
});
afterEach(() => stack.disposeAsync());

/** Creates a Sentinel server for a cluster with one Redis replica set whose primary is `a`. */
async function start({ passwordFile = null as string | null, ports = 2 } = {}) {
  const port = await freePorts(HOST, ports);
  const registry = new LocalRegistry();
  registry.replace(withReplicaSet(["a", "b", "c"], { engine: "redis" }).state);
  const [clock, log, membership] = [new FakeClock(), new RecordingLog(), new FakeMembership("peer-1")];
  const reports = { of: vi.fn(async (): Promise<readonly EngineStatus[]> => [replicaStatus("b")]) };
  const sentinel = stack.use(
    new Sentinel(
      { registry, membership, reports, clock, log, self: "peer-1", reachedAt: () => HOST },
      { listen: Array.from({ length: ports }, (_, n) => ({ address: HOST, port: port + n })), passwordFile },
    ),
  );
  const lead = async (node: string) => {
    const term = () => registry.state.masters.get(SET)?.term ?? 0;
    const by = { by: "agent" };
    if (term() > 0) {
      await registry.submit(
        { type: "master.release", replicaset: SET, term: term(), next: null, version: 1 },
        by,
      );
      await registry.submit({ type: "master.released", replicaset: SET, term: term(), position: "1" }, by);
    }
    await registry.submit(
      { type: "master.grant", replicaset: SET, term: term(), node, position: null, version: 1 },
      by,
    );
    await registry.submit({ type: "master.writes", replicaset: SET, term: term() }, by);
  };
  await lead("a");
  const isOpen = () => vi.waitFor(() => sendSentinelCommand(HOST, "PING", port));
  return { port, registry, clock, log, sentinel, lead, isOpen };
}

function replicaStatus(uuid: string): EngineStatus {
  const link = { uuid: "a", address: "a:3301", state: "up", lagS: 0, error: null };
  const report = {
    uuid,
    version: "7.0.15",
    configured: true,
    takesWrites: false,
    position: "h:77",
    requestsPerSecond: 0,
    connections: 0,
    uptimeS: 0,
    replication: [link],
  };
  return { uuid, applied: 1, error: null, report };
}

/** Collects everything that a client socket receives. */
function captureOutput(socket: Socket): { readonly text: () => string } {
  let text = "";
  socket.on("data", (bytes) => {
    text += String(bytes);
  });
  return { text: () => text };
}

test("notifies subscribers of a new primary over plaintext and TLS on the same port", async () => {
  const { port, sentinel, lead, isOpen } = await start();
  const tls = await issueTestCertificate({ name: "host-1.example" });
  sentinel.secure(tls);
  await sentinel.start();
  await isOpen();
  const plain = connect({ port, host: HOST });
  const secure = connectTls({ port, host: HOST, ca: tls.certificate, checkServerIdentity: () => undefined });
  const received = [plain, secure].map(captureOutput);
  for (const socket of [plain, secure]) {
    stack.defer(() => void socket.destroy());
    socket.write("SUBSCRIBE +switch-master\r\n");
  }
  await vi.waitFor(() => expect(received.map(({ text }) => text().endsWith(":1\r\n"))).toEqual([true, true]));
  await lead("b");
  const switchEvent = expect.stringContaining(`${SET} a 3301 b 3301`) as unknown;
  await vi.waitFor(() => expect(received.map(({ text }) => text())).toEqual([switchEvent, switchEvent]));
});

test("refuses clients until quorum is restored", async () => {
  const { port, registry, clock, sentinel, isOpen } = await start();
  await sentinel.start();
  await isOpen();
  const client = connect({ port, host: HOST });
  await once(client, "connect");
  const closed = once(client, "close");
  registry.quorum = false;
  await clock.advance(1000);
  await closed;
  await expect(sendSentinelCommand(HOST, "PING", port)).rejects.toThrow("ECONNREFUSED");
  registry.quorum = true;
  await clock.advance(1000);
  await isOpen();
});

test("serves clients for a limited time during a leader election", async () => {
  const { port, registry, clock, sentinel, isOpen } = await start();
  await sentinel.start();
  await isOpen();
  const electing = { ...registry.status(), leader: null, quorum: false, electing: true };
  const status = vi.spyOn(registry, "status").mockReturnValue({ ...electing, ageMs: 5000 });
  await clock.advance(2000);
  expect(await sendSentinelCommand(HOST, `SENTINEL master ${SET}`, port)).toContain("master");
  status.mockReturnValue({ ...electing, ageMs: 11_000 });
  await clock.advance(1000);
  await expect(sendSentinelCommand(HOST, "PING", port)).rejects.toThrow("ECONNREFUSED");
});

test("logs a port in use once and serves on the other port", async () => {
  const { port, clock, log, sentinel } = await start();
  const other = createServer().listen(port, HOST);
  await once(other, "listening");
  stack.defer(() => void other.close());
  await sentinel.start();
  await vi.waitFor(() => sendSentinelCommand(HOST, "PING", port + 1));
  for (let n = 0; n < 3; n += 1) await clock.advance(1000);
  expect(log.matching("cannot listen for Redis Sentinel clients").map(({ fields }) => fields)).toEqual([
    { listen: `${HOST}:${port}`, cause: "the port is in use by another program" },
  ]);
  expect(sentinel.address).toBe(`${HOST}:${port + 1}`);
});

test("requires the configured password, and does not listen if it is unreadable", async () => {
  const directory = await mkdtemp(join(tmpdir(), "muster-sentinel-"));
  stack.defer(() => rm(directory, { recursive: true }));
  const passwordFile = join(directory, "password");
  const closed = await start({ passwordFile });
  await closed.sentinel.start();
  expect(closed.log.matching("cannot read its password file")).toHaveLength(1);
  await writeFile(passwordFile, "\uFEFFsecret\r\n");
  const { port, sentinel, isOpen } = await start({ passwordFile });
  await sentinel.start();
  await isOpen();
  expect(await sendSentinelCommand(HOST, "SENTINEL masters", port)).toMatch(/^-NOAUTH/);
  expect(await sendSentinelCommand(HOST, "AUTH secret\r\nSENTINEL masters", port)).toContain(SET);
  for (let n = 0; n < 10; n += 1) await sendSentinelCommand(HOST, `HELLO 2 AUTH default guess${n}`, port);
  expect(await sendSentinelCommand(HOST, "AUTH secret", port)).toMatch(/^-ERR 10 or more wrong passwords/);
});

test("reports replica status from the hosts without blocking on them", async () => {
  const { port, sentinel, isOpen } = await start();
  await sentinel.start();
  await isOpen();
  expect(await sendSentinelCommand(HOST, `SENTINEL replicas ${SET}`, port)).toContain(
    "slave-repl-offset\r\n$1\r\n0",
  );
  await vi.waitFor(async () =>
    expect(await sendSentinelCommand(HOST, `SENTINEL replicas ${SET}`, port)).toContain(
      "slave-repl-offset\r\n$2\r\n77",
    ),
  );
});
