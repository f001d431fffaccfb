import { request } from "node:http";
import { request as requestTls } from "node:https";
import { connect } from "node:net";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { HealthChecks } from "#agent/databases/discovery/load-balancer-health-endpoint.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const HOST = "127.0.0.1";

let stack: AsyncDisposableStack;
beforeEach(() => {
  stack = new AsyncDisposableStack();
});
afterEach(() => stack.disposeAsync());

/** Starts the health check server on the host of node `a`. The test controls all database reports. */
async function start() {
  const port = await freePort();
  const registry = new LocalRegistry();
  registry.replace(withReplicaSet(["a", "b", "c"], { engine: "redis" }).state);
  const term = () => registry.state.masters.get(SET)?.term ?? 0;
  const granted = { type: "master.grant", node: "b", position: null, version: 1 } as const;
  await registry.submit({ ...granted, replicaset: SET, term: 0 }, { by: "agent" });
  await registry.submit({ type: "master.writes", replicaset: SET, term: term() }, { by: "agent" });
  const [clock, log] = [new FakeClock(), new RecordingLog()];
  const engineState = { takesWrites: false, position: { a: "h:100", b: "h:350", c: "h:0" } };
  const of = vi.fn(async (peer: string): Promise<readonly EngineStatus[]> => {
    const uuid = ({ "peer-1": "a", "peer-2": "b" } as const)[peer] ?? "c";
    return [
      {
        uuid,
        applied: 1,
        error: null,
        report: {
          uuid,
          version: "7.0.15",
          configured: true,
          takesWrites: uuid === "a" ? engineState.takesWrites : false,
          position: engineState.position[uuid],
          requestsPerSecond: 0,
          connections: 0,
          uptimeS: 0,
          replication: [],
        },
      },
    ];
  });
  const health = stack.use(
    new HealthChecks(
      { registry, membership: new FakeMembership("peer-1"), reports: { of }, clock, log, self: "peer-1" },
      { listen: [{ address: HOST, port }] },
    ),
  );
  await health.start();
  return { port, registry, clock, say: engineState, of, health };
}

const probe = (port: number, path: string, { method = "GET", tls = false } = {}) =>
  new Promise<{ status: number; text: string }>((resolve, reject) => {
    const call = (tls ? requestTls : request)(
      { host: HOST, port, path, method, agent: false, ...(tls ? { rejectUnauthorized: false } : {}) },
      (response) => {
        let text = "";
        response.on("data", (bytes) => {
          text += String(bytes);
        });
        response.on("end", () => resolve({ status: response.statusCode ?? 0, text }));
      },
    );
    call.on("error", reject);
    call.end();
  });

test("serves checks from a cache that is refreshed only while requests arrive", async () => {
  const { port, clock, say: engineState, of } = await start();
  expect(await probe(port, "/primary")).toMatchObject({ status: 503 });
  expect(JSON.parse((await probe(port, "/replica")).text)).toEqual({
    state: "running",
    role: "replica",
    replicaset: SET,
    engine: "redis",
    server_version: "7.0.15",
  });
  expect(of).toHaveBeenCalledTimes(1);
  engineState.takesWrites = true;
  await clock.advance(500);
  expect(await probe(port, `/${SET}/primary`)).toMatchObject({ status: 200 });
  expect(of).toHaveBeenCalledTimes(2);
  await clock.advance(600_000);
  expect(of.mock.calls.length).toBeLessThan(200);
});

test("computes lag as the distance from the primary's position", async () => {
  const { port, clock } = await start();
  await probe(port, "/replica?lag=1MB");
  await clock.advance(500);
  expect(await probe(port, "/replica?lag=250")).toMatchObject({ status: 200 });
  expect(await probe(port, "/replica?lag=249")).toMatchObject({ status: 503 });
  expect((await probe(port, "/replica")).text).toContain('"lag":250,"lag_unit":"bytes"');
});

test("accepts HEAD, OPTIONS, HTTP/1.0 without Host, and TLS, but rejects POST", async () => {
  const { port, health } = await start();
  for (const method of ["HEAD", "OPTIONS"])
    expect(await probe(port, "/replica", { method })).toEqual({ status: 200, text: "" });
  expect(await probe(port, "/replica", { method: "POST" })).toMatchObject({ status: 405 });
  const certificate = await issueTestCertificate({ name: "host-1.example" });
  health.secure(certificate);
  expect(await probe(port, "/replica", { tls: true })).toMatchObject({ status: 200 });
  const socket = connect({ host: HOST, port });
  stack.defer(() => void socket.destroy());
  let text = "";
  socket.on("data", (bytes) => {
    text += String(bytes);
  });
  socket.write("OPTIONS / HTTP/1.0\r\n\r\n");
  await vi.waitFor(() => expect(text).toMatch(/^HTTP\/1\.1 503 /));
});

test("lists the writable node for cartridge-java discovery", async () => {
  const { port, registry } = await start();
  const endpoints = async () => JSON.parse((await probe(port, `/${SET}/endpoints`)).text) as unknown;
  expect(await endpoints()).toEqual({ b: { uuid: "b", uri: "b:3301", status: "healthy" } });
  expect(await probe(port, "/other/endpoints")).toMatchObject({ status: 404 });
  const { term = 0 } = registry.state.masters.get(SET) ?? {};
  await registry.submit(
    { type: "master.release", replicaset: SET, term, next: null, version: 1 },
    { by: "agent" },
  );
  expect(await endpoints()).toEqual({});
});
