import { expect } from "vitest";

import type { Command } from "#shared/registry/command-catalog.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { RegistryCluster, type Host } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";
import { range, type LimitCase } from "./limit-case.ts";

const MIB = 1024 * 1024;
const NODES_PER_MIB = 16;
/** With the record's other fields, a node takes almost 64 KiB. */
const FILLER = "x".repeat(MIB / NODES_PER_MIB - 250);
/** A full registry measures its size again after a minute. */
const MEASURE_MS = 61_000;

/** Fills a real replica with database nodes. Counts in MiB. */
export const registrySize: LimitCase = async () => {
  const cluster = await RegistryCluster.form(1);
  const [host] = cluster.hosts as [Host];
  const nodeCount = () => host.replica.state.nodes.size;
  const write = async (command: Command) => expect((await cluster.write(host, command)).result.ok).toBe(true);
  await write({ type: "member.update", peer: host.peer });
  await cluster.createZone(host, "zone");
  return {
    refusal: /MiB in the whole registry/,
    count: () => Math.round(encodeState(host.replica.state).length / MIB),
    async growTo(mib) {
      for (const n of range(nodeCount(), mib * NODES_PER_MIB)) {
        await write({
          type: "member.update",
          peer: host.peer,
          engines: [{ uuid: `n${n}`, name: "db", engine: "redis" }],
        });
        await write({
          type: "node.register",
          uuid: `n${n}`,
          zone_id: 1,
          uri: `h:${n}`,
          cfg: { filler: FILLER },
        });
      }
    },
    use: () => write({ type: "zone.rename", id: 1, name: "renamed" }),
    async clear() {
      for (const n of range(0, nodeCount())) await write({ type: "node.unregister", uuid: `n${n}` });
      await cluster.clock.advance(MEASURE_MS);
      await write({ type: "zone.rename", id: 1, name: "zone" });
      await cluster.clock.advance(MEASURE_MS);
    },
  };
};
