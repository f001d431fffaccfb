import { expect, test } from "vitest";

import { findLostReplicas } from "#shared/databases/plans/lost-replicas.ts";
import { whyObsolete } from "#shared/databases/obsolete-nodes.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const MINUTE = 60_000;

/** Creates a three-node replica set with automatic replica replacement and its first node as primary. */
function makeReplicaSet(): RegistryLog {
  const log = withReplicaSet(["a", "b", "c"], { hosts: 4, engine: "redis" });
  const nodes = ["a", "b", "c"].map((uuid, i) => ({ uuid, master: i === 0 }));
  log.must({ type: "replicaset.update", uuid: SET, nodes, copies: 3 });
  log.must({ type: "config.apply" });
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 2 });
  return log;
}

const lost = (log: RegistryLog, afterMs: number) =>
  findLostReplicas(log.state, epochMs(log.state.at + afterMs)).map((one) => one.lost);

test("a replica counts as lost after a long host failure, unless the primary's host has also failed", () => {
  const log = makeReplicaSet();
  expect(lost(log, 60 * MINUTE)).toEqual([]);
  log.must({ type: "member.set_failed", peer: "peer-3", failed: true });
  expect([lost(log, 9 * MINUTE), lost(log, 11 * MINUTE)]).toEqual([[], [["c"]]]);
  log.must({ type: "cluster.configure", copy_after_ms: MINUTE });
  expect(lost(log, 2 * MINUTE)).toEqual([["c"]]);
  log.must({ type: "member.set_failed", peer: "peer-1", failed: true });
  expect(lost(log, 60 * MINUTE)).toEqual([]);
});

test("a node is obsolete when replaced, deleted or unused, but not when its set is merely unknown", () => {
  const log = makeReplicaSet();
  const own = { uuid: "c", applied: 2, follows: { replicaset: SET } };
  expect(whyObsolete(log.state, own)).toBeNull();
  const nodes = ["a", "b"].map((uuid, i) => ({ uuid, master: i === 0 }));
  log.must({ type: "replicaset.update", uuid: SET, nodes });
  log.must({ type: "config.apply" });
  log.must({ type: "node.unregister", uuid: "c" });
  expect(whyObsolete(log.state, own)).toBe("replaced");
  expect(whyObsolete(log.state, { ...own, follows: { replicaset: "another" } })).toBeNull();
  expect(whyObsolete(log.state, { uuid: "new", applied: null, follows: null })).toBe("unused");
  log.must({ type: "replicaset.delete", uuid: SET });
  log.must({ type: "config.apply" });
  expect(whyObsolete(log.state, own)).toBe("deleted");
  // A different registry history can reuse the same configuration version numbers.
  expect(whyObsolete(log.state, { ...own, follows: { replicaset: "another" } })).toBeNull();
  expect(whyObsolete(log.state, { ...own, applied: 99 })).toBeNull();
});
