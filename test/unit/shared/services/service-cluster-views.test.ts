import { expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { serviceClusters, type ServiceClusterView } from "#shared/services/service-cluster-views.ts";
import type { ServiceFacts } from "#shared/services/host-services.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

const NOW = epochMs(1_000_000);
const WEB = { name: "web", binary: "nginx" };

type HostView = ReturnType<ServiceFacts["view"]>;

function service(more: Partial<ServiceReport> = {}): ServiceReport {
  const state = { state: "pass", since: 1, wellAt: 1, output: "", disabled: false } as const;
  return { name: "nginx", binary: "nginx", cluster: "web", ...state, ...more };
}

function host(services: readonly ServiceReport[], more: Partial<HostView> = {}): HostView {
  return { report: { services }, liveness: "alive", lastSeenMsAgo: 10, clockOffsetMs: 0, ...more };
}

/** Creates three members that all belong to the service cluster `web`. */
function withWeb(): RegistryLog {
  const log = new RegistryLog();
  log.must(makeCluster(makeMember(1)));
  for (const n of [2, 3]) log.must({ type: "member.add", member: makeMember(n) });
  log.must({ type: "servicecluster.report", clusters: [{ ...WEB, hosts: [3, 1, 2] }] });
  return log;
}

function web(log: RegistryLog, hosts: readonly HostView[]): ServiceClusterView {
  const unknownHost = {
    report: null,
    liveness: "unknown",
    lastSeenMsAgo: null,
    clockOffsetMs: null,
  } as const;
  const facts = { view: (peer: string) => hosts[Number(peer.slice("peer-".length)) - 1] ?? unknownHost };
  const [only, ...others] = serviceClusters(log.state, facts, NOW);
  expect(others).toEqual([]);
  if (only === undefined) throw new Error("there is no cluster of services");
  return only;
}

test("a cluster is up with a current heartbeat while any of its services is up", () => {
  const failed = service({ state: "fail", since: 900_000, wellAt: 899_000 });
  const dead = host([service()], { liveness: "dead", lastSeenMsAgo: 5000 });
  expect(web(withWeb(), [host([service()]), host([failed]), dead])).toMatchObject({
    id: 1,
    ...WEB,
    state: "up",
    numHosts: 3,
    numDownHosts: 2,
    lastHeartbeat: NOW,
    disabled: false,
    updatedAt: null,
    replicationStatus: "not-capable",
  });
});

test("the last heartbeat of a cluster that is down is that of the service that failed last", () => {
  const log = withWeb();
  const failed = service({ state: "fail", since: 900_000, wellAt: 899_000 });
  const dead = host([service()], { liveness: "dead", lastSeenMsAgo: 5000 });
  const down = { state: "down", numHosts: 3, numDownHosts: 3 };
  expect(web(log, [host([failed]), dead])).toMatchObject({ ...down, lastHeartbeat: 995_000 });
  const ahead = host([failed], { clockOffsetMs: 60_000 });
  expect(web(log, [ahead])).toMatchObject({ ...down, lastHeartbeat: 839_000 });
  expect(web(log, [])).toMatchObject({ ...down, lastHeartbeat: null });
});

test("the same cluster name with a different binary is a separate cluster", () => {
  const log = withWeb();
  expect(web(log, [host([service({ binary: "php" })])])).toMatchObject({ state: "down" });
  log.must({ type: "servicecluster.report", clusters: [{ name: "web", binary: "php", hosts: [1] }] });
  const views = serviceClusters(log.state, { view: () => host([service({ binary: "php" })]) }, NOW);
  expect(views.map(({ id, binary, state, numHosts }) => [id, binary, state, numHosts])).toEqual([
    [1, "nginx", "down", 3],
    [2, "php", "up", 1],
  ]);
});

test("a cluster without services is retained only while an operator has disabled it", () => {
  const log = withWeb();
  const without: Command = { type: "servicecluster.report", clusters: [{ ...WEB, hosts: [] }] };
  log.must({ type: "servicecluster.disable", id: 1, reason: "repair" });
  log.must(without);
  expect(web(log, [])).toMatchObject({ disabled: true, disabledReason: "repair", numHosts: 0 });
  expect(web(log, []).updatedAt).not.toBeNull();
  log.must({ type: "servicecluster.enable", id: 1 });
  expect(web(log, [])).toMatchObject({ disabled: false, disabledReason: null });
  log.must(without);
  expect(log.state.serviceClusters.size).toBe(0);
});
