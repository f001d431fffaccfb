import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { Services } from "#agent/services/service-manager.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import { parseService, type ServiceSetting } from "#shared/services/service-config.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

let dir: string;
let registry: LocalRegistry;
let running: Services[];
beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "muster-services-"));
  registry = new LocalRegistry();
  running = [];
});
afterEach(async () => {
  await Promise.all(running.map((services) => services[Symbol.asyncDispose]()));
  rmSync(dir, { recursive: true });
});

async function start(clock: Clock, written: readonly object[] = []): Promise<Services> {
  const configured = written.map((item) => parseService({ ...item }) as ServiceSetting);
  const services = await Services.open(
    { registry, engines: { of: async () => [] }, clock, log: new RecordingLog(), self: "peer-1" },
    { dataDir: dir, uuid: `test-${process.pid}`, configured, engines: () => [], silentMs: 60_000 },
  );
  running.push(services);
  services.start();
  return services;
}

function reportOf(services: Services, name: string): ServiceReport | undefined {
  return services.reports().find((report) => report.name === name);
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setTimeout(resolve, 10));
}

/** Returns the file's text, or an empty string if it does not exist. */
function textOf(path: string): string {
  return existsSync(path) ? readFileSync(path, "utf8") : "";
}

async function listening(server: Server, port = 0): Promise<string> {
  server.listen(port, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
}

describe("a polled service", () => {
  test("is checked in a rehearsal only if it is on this host", async () => {
    await registry.submit(makeCluster(), { by: "agent" });
    const { cluster } = registry.state;
    registry.replace({ ...registry.state, cluster: cluster && { ...cluster, rehearsal: { started: [] } } });
    let connections = 0;
    await using own = createServer((_, response) => response.end());
    await using other = createServer().on("connection", () => (connections += 1));
    await once(other.listen(0, "127.0.0.2"), "listening");
    const address = `127.0.0.2:${(other.address() as AddressInfo).port}`;
    const services = await start(new SystemClock(), [
      { binary: "own", check: { http: await listening(own) } },
      { binary: "http", check: { http: `http://${address}/` } },
      { binary: "tcp", check: { tcp: address } },
    ]);
    const isSkipped = (name: string) => reportOf(services, name)?.output.includes("rehearsal") === true;
    await until(() => reportOf(services, "own")?.state === "pass" && isSkipped("http") && isSkipped("tcp"));
    expect(connections).toBe(0);
  });

  test("fails when it stops responding and passes when it recovers", async () => {
    const server = createServer((_, response) => response.end("hello"));
    const http = await listening(server);
    const clock = new FakeClock();
    const services = await start(clock, [{ binary: "web", check: { http }, interval_s: 1 }]);
    // The sockets are real, so only the test's timeout limits the wait.
    const untilState = (state: string) =>
      clock.until(() => reportOf(services, "web")?.state === state, Infinity);
    await untilState("pass");
    server.close();
    await untilState("fail");
    expect(reportOf(services, "web")).toMatchObject({ output: expect.stringContaining("ECONNREFUSED") });
    await listening(server, Number(new URL(http).port));
    await untilState("pass");
    server.close();
  });

  test("times out if it accepts connections but never responds, without overlapping checks", async () => {
    let open = 0;
    let most = 0;
    const server = createServer(() => undefined).on("connection", (socket) => {
      most = Math.max(most, (open += 1));
      socket.on("close", () => (open -= 1)).on("error", () => undefined);
    });
    const check = { http: await listening(server), timeout_s: 1 };
    const services = await start(new SystemClock(), [{ binary: "web", check, interval_s: 1, fall: 3 }]);
    await until(() => reportOf(services, "web")?.output === "no response within 1 s");
    await until(() => open === 0);
    await until(() => open === 1);
    expect(most).toBe(1);
    server.close();
  });
});

describe("a heartbeat service", () => {
  const HEARTBEAT_SERVICE = { check: { heartbeat: true, timeout_s: 30 }, cluster: "batch" };

  test("has its reported state until the heartbeat times out", async () => {
    const clock = new FakeClock();
    const services = await start(clock);
    await services.register("worker", HEARTBEAT_SERVICE);
    services.heartbeat("worker", { state: "warning", output: "queue is long" });
    expect(reportOf(services, "worker")).toMatchObject({
      state: "warning",
      output: "queue is long",
      cluster: "batch",
    });
    await clock.advance(25_000);
    services.heartbeat("worker", { state: "pass", output: "" });
    await clock.advance(25_000);
    expect(reportOf(services, "worker")).toMatchObject({ state: "pass" });
    await clock.advance(20_000);
    expect(reportOf(services, "worker")).toMatchObject({
      state: "fail",
      output: "no heartbeat received for 30 s",
    });
  });

  test("survives an agent restart and is removed after forget_after_s", async () => {
    const clock = new FakeClock();
    const first = await start(clock);
    await first.register("worker", { ...HEARTBEAT_SERVICE, forget_after_s: 3600 });
    first.heartbeat("worker", { state: "pass", output: "" });
    await clock.advance(1000);
    await first[Symbol.asyncDispose]();
    const second = await start(clock);
    expect(reportOf(second, "worker")).toMatchObject({ state: "pass" });
    await clock.advance(3_500_000);
    expect(reportOf(second, "worker")).toMatchObject({ state: "fail" });
    await clock.advance(200_000);
    expect(reportOf(second, "worker")).toBeUndefined();
    await until(() => !textOf(join(dir, "services.json")).includes("worker"));
  });

  test("can be deregistered by name, unlike a configured service", async () => {
    const services = await start(new FakeClock(), [{ binary: "cron", check: { process: "cron" } }]);
    await services.register("worker", HEARTBEAT_SERVICE);
    await services.deregister("worker");
    expect(reportOf(services, "worker")).toBeUndefined();
    await expect(services.deregister("worker")).rejects.toMatchObject({ kind: "not_found" });
    await expect(services.deregister("cron")).rejects.toMatchObject({ kind: "change_refused" });
    await expect(services.register("cron", HEARTBEAT_SERVICE)).rejects.toMatchObject({
      kind: "change_refused",
    });
  });

  test("cannot register commands for the agent to run", async () => {
    const services = await start(new FakeClock());
    const script = { check: { script: ["/bin/true"] } };
    for (const described of [
      script,
      { ...HEARTBEAT_SERVICE, on_disable: ["/bin/true"] },
      { ...HEARTBEAT_SERVICE, user: "root" },
    ])
      await expect(services.register("x", described)).rejects.toThrow("cannot be registered through the API");
    await expect(services.register("x", { check: {} })).rejects.toThrow(
      "service: `check`: needs exactly one of",
    );
  });
});

test("an unchanged service emits no change event", async () => {
  const clock = new FakeClock();
  const services = await start(clock);
  await services.register("worker", { check: { heartbeat: true } });
  services.heartbeat("worker", { state: "pass", output: "" });
  await clock.advance(1000);
  let reported = 0;
  services.onChange(() => void (reported += 1));
  for (let minute = 0; minute < 60; minute += 1) {
    services.heartbeat("worker", { state: "pass", output: `minute ${minute}` });
    await clock.advance(30_000);
  }
  expect(reported).toBe(0);
});

test.each<[string, () => unknown]>([
  ["a change", () => registry.submit(makeCluster(), { by: "agent" })],
  ["a snapshot", () => registry.applyAsSnapshot(makeCluster())],
])("the agent's own service gets the cluster name from %s", async (_how, createCluster) => {
  const clock = new FakeClock();
  const services = await start(clock);
  expect(reportOf(services, "muster-agent")).toMatchObject({ cluster: null });
  let reported = 0;
  await clock.advance(1000);
  services.onChange(() => void (reported += 1));
  await createCluster();
  await clock.advance(1000);
  expect(reported).toBe(1);
  expect(reportOf(services, "muster-agent")).toMatchObject({ cluster: "test", state: "pass" });
});

test("service changes in a snapshot take effect immediately", async () => {
  const path = join(dir, "told");
  const echoHook = (word: string) => ["/bin/sh", "-c", `echo ${word} >> ${path}`];
  const web = { binary: "web", cluster: "shop", check: { heartbeat: true }, on_disable: echoHook("off") };
  const services = await start(new SystemClock(), [web]);
  expect(reportOf(services, "muster-agent")).toMatchObject({ cluster: null });
  registry.applyAsSnapshot(makeCluster(makeMember(1)), {
    type: "servicecluster.report",
    clusters: [{ name: "shop", binary: "web", hosts: [1] }],
  });
  await until(() => reportOf(services, "muster-agent")?.cluster === "test");
  registry.applyAsSnapshot({ type: "servicecluster.disable", id: 1, reason: null });
  await until(() => textOf(path) === "off\n");
});

test("runs disable and enable hooks once per change, also across restarts", async () => {
  const path = join(dir, "told");
  const echoHook = (word: string) => [
    "/bin/sh",
    "-c",
    `echo "${word} $MUSTER_SERVICE $MUSTER_REASON" >> ${path}`,
  ];
  const web = {
    binary: "web",
    cluster: "shop",
    check: { heartbeat: true },
    on_disable: echoHook("off"),
    on_enable: echoHook("on"),
  };
  /** Returns the hook output once completion is persisted. A hook interrupted by an agent stop runs again. */
  const reported = (disabled: boolean): string =>
    textOf(join(dir, "services.json")).includes(`"disabled":{"web":${disabled}}`) ? textOf(path) : "";
  const submit = (command: Parameters<LocalRegistry["submit"]>[0]) =>
    registry.submit(command, { by: "agent" });
  await submit(makeCluster(makeMember(1)));
  await submit({ type: "servicecluster.report", clusters: [{ name: "shop", binary: "web", hosts: [1] }] });
  const first = await start(new SystemClock(), [web]);
  await submit({ type: "servicecluster.disable", id: 1, reason: "repair; echo" });
  await until(() => reported(true) === "off web repair; echo\n");
  await first[Symbol.asyncDispose]();

  const second = await start(new SystemClock(), [web]);
  await submit({ type: "servicecluster.enable", id: 1 });
  await until(() => reported(false) === "off web repair; echo\non web \n");
  await second[Symbol.asyncDispose]();
  await submit({ type: "servicecluster.disable", id: 1, reason: null });
  await start(new SystemClock(), [web]);
  await until(() => reported(true) === "off web repair; echo\non web \noff web \n");
});

test("runs the hook for the current state after a crash during a hook", async () => {
  const path = join(dir, "told");
  const web = {
    binary: "web",
    cluster: "shop",
    check: { heartbeat: true },
    on_disable: ["/bin/sh", "-c", `echo off >> ${path}; exec sleep 1000`],
    on_enable: ["/bin/sh", "-c", `echo on >> ${path}`],
  };
  const submit = (command: Parameters<LocalRegistry["submit"]>[0]) =>
    registry.submit(command, { by: "agent" });
  await submit(makeCluster(makeMember(1)));
  await submit({ type: "servicecluster.report", clusters: [{ name: "shop", binary: "web", hosts: [1] }] });
  const first = await start(new SystemClock(), [web]);
  await submit({ type: "servicecluster.disable", id: 1, reason: null });
  await until(() => textOf(path) === "off\n");
  // Restore the state file after shutdown, since a killed agent would not have updated it.
  const stateFile = join(dir, "services.json");
  const written = textOf(stateFile);
  await first[Symbol.asyncDispose]();
  writeFileSync(stateFile, written);
  await submit({ type: "servicecluster.enable", id: 1 });
  await start(new SystemClock(), [web]);
  await until(() => textOf(path) === "off\non\n");
});
