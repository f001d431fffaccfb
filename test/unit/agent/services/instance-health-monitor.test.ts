import { once } from "node:events";
import { createServer } from "node:http";
import { createServer as createTcpServer, type AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import { expect, test, vi } from "vitest";

import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { InstanceHealthMonitor } from "#agent/services/instance-health-monitor.ts";
import type { HostInstances, InstanceReport } from "#shared/model/instance-reports.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";

const NO_CHANGES = { [Symbol.dispose]: () => undefined };

test("an instance is starting until it passes, failing after three failures outside a backup, and starting again after a crash", async () => {
  const PAUSED = 504;
  const statuses = [503, 200, 503, 503, PAUSED, 200, 503, 503, 503];
  let status = 0;
  const seen: (string | undefined)[] = [];
  const hasReason: boolean[] = [];
  await using server = createServer((_request, response) => {
    // The monitor has recorded each result by the time that it sends the next request.
    seen.push(healthOf()?.state);
    hasReason.push(Boolean(healthOf()?.why));
    status = statuses.shift() ?? 500;
    response.writeHead(status).end();
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { state } = withScalingGroup("senlin.policy.loadbalance-1.3", {
    health_monitor: { type: "HTTP", url_path: "/up" },
  });
  Object.assign(state.members.get("peer-2") ?? {}, { addr: "127.0.0.1" });
  const { port } = server.address() as AddressInfo;
  let report: InstanceReport = {
    uuid: nodesOfCluster(state, "farm")[0]?.instance ?? "",
    state: "up",
    port,
    memory: 0,
    vcpus: 1,
    why: "",
  };
  let onChange = (): void => undefined;
  using monitor = new InstanceHealthMonitor({
    log: new RecordingLog(),
    registry: { state, watch: () => NO_CHANGES },
    instances: {
      reports: () => ({ instances: [report] }) as HostInstances,
      onChange: (listener) => ((onChange = listener), NO_CHANGES),
    },
    inside: { imageCheckOf: () => expect.unreachable(), run: () => expect.unreachable() },
    clock: Object.assign(new SystemClock(), {
      sleep: (_ms: number, signal?: AbortSignal) => sleep(0, undefined, { signal }),
    }),
    wasPaused: () => status === PAUSED,
    self: "peer-2",
  });
  const healthOf = () => monitor.reports().instances[0]?.health;
  monitor.start();
  onChange();

  await vi.waitFor(() => expect(seen.length).toBeGreaterThan(9));
  expect(seen.slice(0, 10)).toEqual([undefined, "starting", ...Array<string>(7).fill("passing"), "failing"]);
  expect(hasReason.slice(1, 8)).toEqual([true, false, true, true, true, false, true]);
  report = { ...report, end: { why: "killed", at: 1, said: "" } };
  expect(healthOf(), "the former process's result").toBeUndefined();
  onChange();
  await vi.waitFor(() =>
    expect(healthOf()).toMatchObject({ state: "starting", why: expect.stringContaining("HTTP 500") }),
  );
});

test.each([
  [{}, "passing"],
  [{ missingDefaults: ["private_ports"] }, "starting"],
])(
  "a container whose port closes each connection, as a forwarder does, with %j is %s",
  async (started, expected) => {
    await using server = createTcpServer((socket) => socket.end()).listen(0, "127.0.0.1");
    await once(server, "listening");
    const { state } = withScalingGroup("senlin.policy.loadbalance-1.3", { health_monitor: { type: "TCP" } });
    const uuid = nodesOfCluster(state, "farm")[0]?.instance ?? "";
    Object.assign(state.members.get("peer-2") ?? {}, { addr: "127.0.0.1" });
    Object.assign(state.instances.get(uuid) ?? {}, { container_port: 80 });
    const { port } = server.address() as AddressInfo;
    const report: InstanceReport = { uuid, state: "up", port, memory: 0, vcpus: 1, why: "", ...started };
    using monitor = new InstanceHealthMonitor({
      log: new RecordingLog(),
      registry: { state, watch: () => NO_CHANGES },
      instances: {
        reports: () => ({ instances: [report] }) as HostInstances,
        onChange: (listener) => (listener(), NO_CHANGES),
      },
      inside: { imageCheckOf: () => expect.unreachable(), run: () => expect.unreachable() },
      clock: new SystemClock(),
      self: "peer-2",
    });
    monitor.start();
    await vi.waitFor(() => expect(monitor.reports().instances[0]?.health?.state).toBe(expected));
  },
);

test("a site without a health check is reported as not listening until its port is open", async () => {
  const [log, spec, port] = [withHosts(1), makeInstanceSpec(1), await freePort()];
  const [{ state }, { uuid }] = [log, spec];
  log.must({ type: "instance.create", ...spec, nics: [], host: "peer-1" });
  Object.assign(state.members.get("peer-1") ?? {}, { addr: "127.0.0.1" });
  Object.assign(state.instances.get(uuid) ?? {}, { https: { names: ["shop.example"] } });
  const report: InstanceReport = { uuid, state: "up", port, memory: 0, vcpus: 1, why: "" };
  using monitor = new InstanceHealthMonitor({
    log: new RecordingLog(),
    registry: { state, watch: () => NO_CHANGES },
    instances: {
      reports: () => ({ instances: [report] }) as HostInstances,
      onChange: (listener) => (listener(), NO_CHANGES),
    },
    inside: { imageCheckOf: () => expect.unreachable(), run: () => expect.unreachable() },
    clock: new SystemClock(),
    self: "peer-1",
  });
  expect(monitor.reports().instances).toEqual([{ ...report, awaitedPort: "unchecked" }]);
  monitor.start();
  await new Promise<void>((resolve) => void monitor.onChange(resolve));
  expect(monitor.reports().instances).toEqual([{ ...report, awaitedPort: "closed" }]);
  await using _server = createTcpServer().listen(port, "127.0.0.1");
  await expect.poll(() => monitor.reports().instances).toEqual([report]);
});
