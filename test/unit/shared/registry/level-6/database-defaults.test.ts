import { expect, test } from "vitest";

import { changeSteps } from "#shared/databases/plans/update-replica-set.ts";
import { issuesOf } from "#shared/issues/evaluate-rules.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { databaseIn, SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";
import { raiseTo, withOlderHosts } from "#test/support/level-6-log.ts";
import { makeMember, type RegistryLog } from "#test/support/registry-log.ts";

type Options = NonNullable<Parameters<typeof withReplicaSet>[1]>;

const HOSTS = [makeHostView(), makeHostView(), makeHostView()];
const NODES = ["a", "b", "c"];

/** Creates a database as 0.6.0 does. The cluster then grows to three hosts. */
function created(replicas: number, { hosts = 3, set, ...options }: Options = {}): RegistryLog {
  const log = withReplicaSet(NODES.slice(0, replicas), {
    engine: "redis",
    log: withOlderHosts(hosts),
    set: { name: "shop", copies: replicas, port: 15_000, ...set },
    ...options,
  });
  const grant = { replicaset: SET, term: 0, node: "a", position: null, version: 1, reason: "new" };
  log.must({ type: "master.grant", ...grant });
  for (let n = hosts + 1; n <= 3; n += 1) {
    log.must({ type: "member.add", member: makeMember(n, { software_version: "0.6.0" }) });
    log.must({ type: "member.activate", peer: `peer-${n}` });
  }
  return log;
}

function raised(log: RegistryLog) {
  raiseTo(log, 7);
  expect(decodeState(encodeState(log.state))).toEqual(log.state);
  expect(log.state.replicaSets.get(SET)).toEqual(databaseIn(log).record);
  return databaseIn(log).record;
}

function summariesOf(log: RegistryLog): string {
  const consensus = { quorum: true, halted: null, ageMs: 0, missing: [], config: { voters: [] } };
  const context = { ...clusterViewOf(log, HOSTS), consensus, now: log.state.at, self: "peer-1", split: null };
  return issuesOf(context as unknown as IssueContext)
    .map(({ summary }) => summary)
    .join("\n");
}

const change = (fields: object) => ({ type: "database.change", uuid: SET, ...fields }) as Command;

test("the raise stores fast as a choice only where it cannot have been the default", () => {
  const onceSafe = created(3, { set: { promise: "safe" } });
  onceSafe.must(change({ promise: "fast" }));
  const logs = [
    created(3),
    created(3, { set: { promise: "safe" } }),
    onceSafe,
    created(3, { engine: "postgres" }),
  ];
  expect(logs.map((log) => raised(log).promise)).toEqual([undefined, "safe", "fast", "fast"]);
});

test("a choice of fast that level 6 cannot store has a warning, and status has none before the raise", () => {
  const log = created(2);
  const planLog = () =>
    changeSteps(clusterViewOf(log, HOSTS), databaseIn(log), { replicaset: SET, promise: "fast" }).log;
  expect(planLog()).toEqual([expect.stringMatching(/^warning: .* --durability fast` after the upgrade/)]);
  expect(summariesOf(log)).not.toContain("default durability");
  raised(log);
  expect(planLog()).toEqual([]);
  expect(summariesOf(log)).toContain("shop does not have the default durability, safe: it has fewer than 3");
});

const EVICTING = { nodeOf: () => ({ cfg: { maxmemory: 2 ** 26, "maxmemory-policy": "volatile-lru" } }) };

test.each<[string, Options, number | undefined]>([
  ["on one host", { hosts: 1 }, 3],
  ["on one host, with an eviction policy", { hosts: 1, ...EVICTING, set: { private_port: true } }, 3],
  ["as the Redis Enterprise API does", { hosts: 1, ...EVICTING }, undefined],
  ["on two hosts", { hosts: 2 }, undefined],
  ["on three hosts", { hosts: 3 }, undefined],
])("whether a single replica that was created %s is to grow", (_, options, growsTo) => {
  expect(raised(created(1, options)).growsTo).toBe(growsTo);
});

test("a single replica that the operator has confirmed stays", () => {
  const log = created(1, { hosts: 1 });
  log.must(change({ single_by_choice: true }));
  expect(Object.keys(raised(log)).join()).not.toMatch(/growsTo|isSingleByChoice/);
});

test("a safe Redis without a port keeps running and has an issue, and no other gets into that state", () => {
  const log = withReplicaSet(NODES, { engine: "redis", log: withOlderHosts(3), set: { promise: "safe" } });
  raised(log);
  expect(summariesOf(log)).toContain("cannot provide safe durability, because it has no proxy port");
  log.must(change({ name: "shop" }));
  log.must(change({ promise: "fast" }));
  const refusalOf = (command: Command) => JSON.stringify(log.apply(command).result);
  expect(refusalOf(change({ promise: "safe" }))).toContain("cannot be safe without a proxy port");
  expect(refusalOf({ type: "config.restore", version: 1 })).toContain("cannot be safe without a proxy port");
  expect(refusalOf(change({ promise: "safe", port: 3301 }))).toContain("while a node has its proxy port");

  log.must(change({ promise: "safe", port: 15_000 }));
  log.must({ type: "node.update", uuid: "b", uri: "b:15000" });
  expect(refusalOf({ type: "config.apply" })).toContain("while a node has its proxy port");
});
