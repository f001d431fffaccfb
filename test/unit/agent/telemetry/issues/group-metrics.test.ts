import { beforeEach, expect, test } from "vitest";

import type { BalancerTraffic } from "#agent/ports/instances.ts";
import { GroupLoadSampler, SAMPLE_EVERY_MS } from "#agent/telemetry/issues/group-load-sampler.ts";
import { MeshGroupMetrics } from "#agent/telemetry/issues/group-metrics-rpc.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { GROUP_METRIC_MINUTES } from "#shared/scaling-groups/metric-history.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";

interface Host {
  pools: BalancerTraffic[];
  usage: { uuid: string; busy: number; memory: number }[];
  readonly metrics: MeshGroupMetrics;
}

let clock: FakeClock;
let mesh: FakeMesh;
let registry: ReturnType<typeof withScalingGroup>;
let [one, two] = [] as unknown as [Host, Host];
let farm: Parameters<MeshGroupMetrics["of"]>[0];
const dead = new Set<string>();

function startHost(peer: string): Host {
  const deps = { clock, registry, log: new RecordingLog(), transport: mesh.join(peer) };
  const own = new GroupLoadSampler({ ...deps, traffic: async () => host.pools, usage: () => host.usage });
  const metrics = new MeshGroupMetrics({ ...deps, own, membership: { isAlive: (id) => !dead.has(id) } });
  const host: Host = { pools: [], usage: [], metrics };
  for (const part of [own, metrics]) part.start();
  return host;
}

beforeEach(() => {
  dead.clear();
  clock = new FakeClock();
  mesh = new FakeMesh({ clock });
  registry = withScalingGroup("senlin.policy.batch-1.0");
  farm = { id: "farm", initAt: clock.now() };
  [one, two] = [startHost("peer-1"), startHost("peer-2")];
});

function pool(requests: number, failed = 0, more: Partial<BalancerTraffic> = {}): BalancerTraffic {
  const names = { worker: "1", pool: "port", workload: "farm", name: "farm", entrance: "port" };
  return {
    ...names,
    requests,
    errors: 0,
    responses: { "5xx": failed },
    responseMs: { mean: 10, max: 99 },
    ...more,
  };
}

async function sample(onOne: BalancerTraffic[], onTwo: BalancerTraffic[] = []): Promise<void> {
  [one.pools, two.pools] = [onOne, onTwo];
  await clock.advance(SAMPLE_EVERY_MS);
}

async function read() {
  let isDone = false;
  const metrics = one.metrics.of(farm).finally(() => (isDone = true));
  await clock.until(() => isDone);
  return metrics;
}

test("adds up the hosts and a group's pools, and weights response times by requests", async () => {
  const [first, second] = nodesOfCluster(registry.state, "farm").map(({ instance }) => instance);
  one.usage = [{ uuid: first ?? "", busy: 0.25, memory: 100 }];
  two.usage = [
    { uuid: second ?? "", busy: 0.5, memory: 200 },
    { uuid: "standalone", busy: 9, memory: 9000 },
  ];
  const [site, other] = [{ pool: "site" }, { pool: "other", workload: "other" }];
  await sample([pool(0), pool(0, 0, site)], [pool(0), pool(0, 0, other)]);
  const slow = { responseMs: { mean: 50, max: 99 } };
  await sample([pool(200, 10), pool(100, 0, site)], [pool(100, 20, slow), pool(7000, 7000, other)]);
  expect(await read()).toEqual({
    at_ms: [expect.any(Number), expect.any(Number)],
    requests_per_s: [20, 40],
    errors_per_s: [1.5, 3],
    response_ms: [20, 20],
    cpus: [0.75, 0.75],
    memory_bytes: [300, 300],
    requests: 400,
    errors: 30,
    not_reached: [],
  });
});

test("counts each request once across an agent's start, a failed reading and a reload", async () => {
  await sample([]);
  await sample([pool(1_000_000)]);
  await sample([]);
  await sample([pool(1_000_020)]);
  await sample([pool(5, 0, { worker: "2" })]);
  await sample([pool(300, 0, { worker: "3" }), pool(4000, 0, { worker: "3", pool: "site" })]);
  expect((await read()).requests).toBe(20 + 5 + 300 + 4000);
});

test("counts the first requests of a group that is newer than the agent", async () => {
  const { scalingGroups } = registry.state;
  await clock.advance(1);
  scalingGroups.set("farm", { ...(scalingGroups.get("farm") as ScalingGroup), initAt: clock.now() });
  await sample([pool(7)]);
  expect((await read()).requests).toBe(7);
});

test("counts a TCP pool's failed connections, and gives it no response time", async () => {
  const tcp = { responses: {}, responseMs: null };
  await sample([pool(0, 0, tcp)]);
  await sample([pool(50, 0, { ...tcp, errors: 3 })]);
  expect(await read()).toMatchObject({ requests: 50, errors: 3, response_ms: [null, null] });
});

test("a minute that has only begun shows the last sample", async () => {
  await clock.advance(SAMPLE_EVERY_MS / 2);
  two = startHost("peer-3");
  registry.state.members.set("peer-3", { peer: "peer-3", name: "three" } as Member);
  for (let n = 0; n < 5; n += 1) await sample([], [pool(20 * n)]);
  clock.jumpWall(6000);
  expect((await read()).requests_per_s.slice(1)).toEqual([2, 2]);
});

test("keeps one hour, also after the wall clock was set back", async () => {
  for (let n = 0; n < 6 * (GROUP_METRIC_MINUTES + 5); n += 1) await sample([], [pool(20 * n)]);
  const { at_ms, requests_per_s } = await read();
  expect(requests_per_s).toEqual(Array.from({ length: GROUP_METRIC_MINUTES + 2 }, () => 2));
  expect(at_ms).toEqual(at_ms.toSorted((a, b) => a - b));
  clock.jumpWall(-86_400_000);
  await sample([], two.pools);
  expect(await read()).toMatchObject({ requests_per_s: [0, 0], not_reached: [] });
});

test("asks each of 300 hosts once in 30 s, and names those that are missing", async () => {
  const { members } = registry.state;
  for (let n = 3; n <= 300; n += 1) {
    members.set(`peer-${n}`, { peer: `peer-${n}`, name: `more-${n}` } as Member);
    // An agent of an earlier release has no handler.
    if (n === 3) mesh.join("peer-3");
    else startHost(`peer-${n}`);
  }
  dead.add("peer-4");
  const asked: string[] = [];
  mesh.filter = ({ from, to }) => {
    if (from === "peer-1") asked.push(to);
    return to !== "peer-5";
  };
  const [metrics] = await Promise.all([read(), one.metrics.of(farm)]);
  expect(metrics.not_reached).toEqual(["more-3", "more-4", "more-5"]);
  await clock.advance(29_000);
  await read();
  expect(asked).toHaveLength(298);
  await clock.advance(1000);
  await read();
  expect(asked).toHaveLength(2 * 298);
});
