import { expect, test } from "vitest";

import { CONSENSUS, RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import { RegistryCluster } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

test("a voter ignores a snapshot message from a non-voter", async () => {
  const replicas = await RegistryCluster.form(3);
  const [host] = replicas.hosts;
  const { replica, peer } = host!;
  const other = replicas.mesh.join("peer-x");
  let fetches = 0;
  other.onRequest(RPC.snapshot.method, async () => {
    fetches += 1;
    return null;
  });
  const { term, leader } = replica.status();
  const config = { voters: ["peer-x"], outgoing: [], learners: [] };
  const meta = { index: 1000, term: term + 5, config };
  other.send(peer, "control", CONSENSUS, { type: "snapshot", term: term + 5, meta });
  const { result } = await replicas.write(host!, { type: "zone.create", name: "zone 1" });
  expect(result.ok).toBe(true);
  expect(replica.status()).toMatchObject({ term, leader });
  expect(fetches).toBe(0);
});
