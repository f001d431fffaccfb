import { randomUUID } from "node:crypto";

import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

const COUNTS = [10, 100, 300];
const HOSTS = 30;
const REPLICAS = 3;
const SAMPLES = 9;

/** Measures how the cost of applying one replica set grows with the number of databases. Runs only the reducers. */
export function benchConfigurationSize(report: Report): void {
  report.chapter(`databases with ${REPLICAS} replicas on ${HOSTS} hosts, in one process`);
  const log = new RegistryLog();
  const apply = (command: Command): void => {
    const { result } = log.apply(command);
    if (result?.ok !== true) throw new Error(`${command.type}: ${JSON.stringify(result)}`);
  };
  const hosts = Array.from({ length: HOSTS }, (_, n) => ({
    member: makeMember(n + 1, { software_version: SOFTWARE_VERSION }),
    engines: [] as { uuid: string; name: string; engine: "redis" }[],
  }));
  for (const [n, { member }] of hosts.entries())
    apply(n === 0 ? makeCluster(member) : { type: "member.add", member });
  apply({ type: "zone.create", name: "default" });

  const durationsMs: number[] = [];
  for (let count = 1; count <= Math.max(...COUNTS); count += 1) {
    const [name, from] = [`db${count}`, (count * REPLICAS) % HOSTS];
    const nodes = hosts.slice(from, from + REPLICAS).map(({ member: { peer, addr }, engines }, n) => {
      const uuid = randomUUID();
      engines.push({ uuid, name, engine: "redis" });
      apply({ type: "member.update", peer, engines });
      apply({
        type: "node.register",
        uuid,
        zone_id: 1,
        uri: `${addr}:${20_000 + count}`,
        cfg: { maxmemory: 2 ** 30 },
      });
      return { uuid, master: n === 0 };
    });
    const uuid = randomUUID();
    apply({ type: "replicaset.create", uuid, name, promise: "fast", copies: REPLICAS, nodes });
    const fromMs = performance.now();
    apply({ type: "config.apply" });
    durationsMs.push(performance.now() - fromMs);
    if (!COUNTS.includes(count)) continue;
    report.row(`${count} databases`, median(durationsMs.slice(-SAMPLES)), "ms to apply one");
    report.row(`${count} databases`, encodeState(log.state).length / 1024, "KiB of registry");
  }
}
