import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { RegistryNode } from "#agent/cluster/registry/registry-node.ts";
import { RaftCore } from "#shared/cluster/consensus/raft-core.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { openMemoryStores, MemoryDisk } from "#test/support/fakes/memory-store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";

const WRITES = 200;
const PAUSE_MS = 20;
/** One-way latency of every link: half the round-trip time within a data center. */
const LATENCY_MS = 1;

/**
 * Measures how replication latency grows with cluster sizes too large to run as separate processes. Runs real registry
 * nodes in one process over an in-memory mesh with link delays.
 */
export async function benchReplicationInProcess(report: Report, sizes: readonly number[]): Promise<void> {
  report.chapter(`a write → applied on all, in one process, ${LATENCY_MS} ms one way, ${WRITES} writes`);
  // The agent's own timers do not keep the process alive.
  const alive = setInterval(() => undefined, 1000);
  for (const size of sizes) {
    const agents = await agentsInMemory(size);
    const [leader] = agents as [RegistryNode];
    const samples: number[] = [];
    for (let n = 0; n < WRITES; n += 1) {
      const start = performance.now();
      const { index } = await leader.submit({ type: "zone.create", name: `z${n}` }, { by: "bench" });
      await Promise.all(agents.map((agent) => agent.waitForIndex(index, { timeoutMs: 30_000 })));
      samples.push(performance.now() - start);
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
    report.row(`${size} agents, p50`, median(samples), "ms");
    report.row(`${size} agents, p99`, percentile(samples, 0.99), "ms");
    await Promise.all(agents.map((agent) => agent.stop()));
  }
  clearInterval(alive);
}

async function agentsInMemory(size: number): Promise<RegistryNode[]> {
  const clock = new SystemClock();
  const mesh = new FakeMesh({ clock });
  mesh.latencyMs = LATENCY_MS;
  const agents: RegistryNode[] = [];
  for (let n = 1; n <= size; n += 1) {
    const member = makeMember(n);
    const replica = new RegistryNode({
      transport: mesh.join(member.peer),
      stores: openMemoryStores(new MemoryDisk()),
      clock,
      log: new RecordingLog(),
      random: Math.random,
      createCore: (options, start) => new RaftCore(options, start),
      membership: { isAlive: () => true, view: () => ({ clockOffsetMs: null }) },
      session: 1,
    });
    const identity = { clusterId: "bench", incarnation: 1, uid: n, contacts: [] };
    const [leader] = agents;
    if (leader === undefined) {
      await replica.create(identity);
      await replica.submit(makeCluster(member), { by: "bench" });
    } else {
      await leader.submit({ type: "member.add", member }, { by: "bench" });
      await replica.follow(identity);
      await leader.submit({ type: "member.activate", peer: member.peer }, { by: "bench" });
    }
    agents.push(replica);
  }
  const [leader] = agents as [RegistryNode];
  while (leader.status().config.voters.length !== 5 || leader.status().config.outgoing.length > 0) {
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
  return agents.toSorted((a, b) => rank(a) - rank(b));
}

function rank(replica: RegistryNode): number {
  return replica.status().role === "leader" ? 0 : 1;
}
