import { expect, test } from "vitest";

import { describeBlockedElection } from "#shared/databases/ha/blocked-election-message.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

test("a stale node reports the awaited nodes, its own data and how to force a switchover", () => {
  const log = withReplicaSet(["a", "b", "c"]);
  const term = () => log.state.masters.get(SET)?.term ?? 0;
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  log.must({ type: "master.synced", replicaset: SET, term: term(), nodes: ["b"], among: ["b", "c"] });
  expect(describeBlockedElection(log.state, "c", {}), "there is a master").toBeNull();
  log.must({ type: "master.release", replicaset: SET, term: term(), next: null, version: 1 });
  expect(describeBlockedElection(log.state, "a", {})).toBeNull();
  expect(describeBlockedElection(log.state, "b", {})).toBeNull();
  const name = (uuid: string) => log.state.nodes.get(uuid)?.name;
  const report = { dataBytes: 5 * 2 ** 20, until: "yesterday" };
  expect(describeBlockedElection(log.state, "c", report)).toEqual({
    awaits: `the replica set waits for the newer data on ${name("a")} and ${name("b")}`,
    advice: `to promote this replica (5 MiB, complete until yesterday) and lose the newer writes, run \`muster databases switchover ${SET} --to ${name("c")} --force\``,
  });
});

test("in safe mode, reports how many nodes the election waits for", () => {
  const log = withReplicaSet(["a", "b", "c"]);
  const term = () => log.state.masters.get(SET)?.term ?? 0;
  const nodes = ["a", "b", "c"].map((uuid) => ({ uuid, master: uuid === "a" }));
  log.must({ type: "replicaset.update", uuid: SET, nodes, promise: "safe" });
  log.must({ type: "config.apply" });
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  log.must({ type: "master.serve", replicaset: SET, term: term(), lease_ms: null });
  log.must({ type: "master.release", replicaset: SET, term: term(), next: null, version: 1 });
  expect(describeBlockedElection(log.state, "b", {})?.awaits).toContain(
    "waits until 2 of its 3 replicas report their position",
  );
  const released = { type: "master.released", replicaset: SET, term: term(), position: '{"1":5}' } as const;
  log.must(released);
  expect(describeBlockedElection(log.state, "b", {})).toBeNull();
});

test("identifies nodes with the same name by their hosts", () => {
  const log = withReplicaSet(["a", "b", "c"]);
  for (const [i, uuid] of ["a", "b", "c"].entries())
    log.must({
      type: "member.update",
      peer: `peer-${i + 1}`,
      engines: [{ uuid, name: "shop", engine: "redis" }],
    });
  const nodes = ["a", "b", "c"].map((uuid) => ({ uuid, master: uuid === "a" }));
  log.must({ type: "replicaset.delete", uuid: SET });
  for (const uuid of ["a", "b", "c"]) {
    log.must({ type: "node.unregister", uuid });
    log.must({ type: "node.register", uuid, zone_id: 1, uri: `${uuid}:1`, cfg: {} });
  }
  log.must({ type: "replicaset.create", uuid: SET, nodes, name: "shop" });
  log.must({ type: "config.apply" });
  const term = () => log.state.masters.get(SET)?.term ?? 0;
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 2 });
  log.must({ type: "master.synced", replicaset: SET, term: term(), nodes: ["b"], among: ["b", "c"] });
  log.must({ type: "master.release", replicaset: SET, term: term(), next: null, version: 2 });
  expect(describeBlockedElection(log.state, "c", {})).toEqual({
    awaits: "the replica set waits for the newer data on tnt1.public.i and tnt2.public.i",
    advice:
      "to promote this replica and lose the newer writes, run `muster databases switchover shop --to tnt3.public.i --force`",
  });
});
