import { expect, test } from "vitest";

import { startByName } from "#shared/instances/start-by-name.ts";
import { epochMs } from "#shared/lib/time.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { endOfWait } from "#shared/registry/queries/awaited-data.ts";
import { endedWaits, holdOf } from "#shared/registry/queries/held-workloads.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { stateHash } from "#shared/registry/state-hash.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { clusterViewOf, makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { makeMember, RegistryLog } from "#test/support/registry-log.ts";

const DISK = { disk_template: "file", disks: [{ uuid: "d-1", name: null, size: 16 }] };
/** `web` and `api` use each other, `api` also uses the database and `files`, and `files` has a disk on host 2. */
const WORKLOADS = {
  files: DISK,
  api: { uses: ["files", "shop", "web"] },
  web: { env: { API: { address: "api" } } },
  worker: { env: { DB: { database: "shop" } } },
  clock: {},
};

function original(): RegistryLog {
  const log = withReplicaSet(["a", "b", "c"], {
    engine: "redis",
    set: { name: "shop", port: 10_007 },
  });
  for (const [n, [name, more]] of Object.entries(WORKLOADS).entries()) {
    log.must({
      type: "instance.create",
      ...makeInstanceSpec(n),
      name,
      nics: [],
      host: "peer-2",
      ...more,
    } as Command);
    log.must({ type: "instance.made", uuid: `i-${n}` });
  }
  return log;
}

function recovered({ isRehearsal = false, from = original() } = {}): RegistryLog {
  const member = makeMember(90 + (from.state.cluster?.incarnation ?? 0));
  const incarnation = (from.state.cluster?.incarnation ?? 0) + 1;
  const state = recoverState(from.state, { member, uid: 1, at: epochMs(5000), incarnation, isRehearsal });
  // A new log numbers its commands from the start.
  state.sessions.clear();
  return new RegistryLog(state);
}

const named = (log: RegistryLog, name: string) => instanceNamed(log.state, name) as Instance;
const missing = (log: RegistryLog, name: string) =>
  holdOf(log.state, named(log, name))?.missing.toSorted() ?? [];

function setPrimary({ state }: RegistryLog, node: string | null): void {
  const role = { former: null, host: null, next: null, released: false, position: null, version: 1 };
  state.masters.set(SET, { replicaset: SET, term: 7, node, ...role, writer: { node: "a", term: 7 } });
  state.topicVersions.masters += 1;
}

function start(log: RegistryLog, name: string, withoutData = false): void {
  for (const step of startByName(clusterViewOf(log, []), named(log, name), { withoutData }).steps)
    if (step.do === "commands") for (const command of step.commands) log.must(command);
}

test("nothing is held in a cluster that was not recovered, although its database has no primary", () => {
  const { state } = original();
  expect([...state.instances.values()].flatMap((one) => holdOf(state, one) ?? [])).toEqual([]);
});

test("an instance waits for the data that it reaches through other workloads", () => {
  const log = recovered();
  expect(missing(log, "web")).toEqual(["the database shop", "the disks of files"]);
  expect(missing(log, "worker")).toEqual(["the database shop"]);
  expect(holdOf(log.state, named(log, "clock"))).toBeNull();
  setPrimary(log, "a");
  expect([missing(log, "web"), missing(log, "worker")]).toEqual([["the disks of files"], []]);
});

test("disks are back when their host is, but not while a restore has stopped their instance", () => {
  const log = recovered();
  setPrimary(log, "a");
  log.must({ type: "instance.stop", uuid: "i-0" });
  log.must({ type: "member.set_failed", peer: "peer-2", failed: false });
  expect(missing(log, "web")).toEqual(["the disks of files"]);
  log.must({ type: "instance.start", uuid: "i-0" });
  expect(missing(log, "web")).toEqual([]);
});

test("a wait that has ended does not return with a later failover", () => {
  const log = recovered();
  setPrimary(log, "a");
  expect(endedWaits(log.state).map(({ name }) => name)).toEqual(["worker"]);
  log.must(endOfWait(named(log, "worker")));
  setPrimary(log, null);
  expect(missing(log, "worker")).toEqual([]);
});

test("only --without-data ends a wait early, also for the workload's users", () => {
  const log = recovered();
  start(log, "api");
  expect(missing(log, "api")).not.toEqual([]);
  start(log, "api", true);
  expect([missing(log, "api"), missing(log, "web"), missing(log, "worker")]).toEqual([
    [],
    [],
    ["the database shop"],
  ]);
});

test("in a rehearsal, only a start by name lets an instance run", () => {
  const log = recovered({ isRehearsal: true });
  log.must({ type: "instance.start", uuid: named(log, "clock").uuid });
  expect(holdOf(log.state, named(log, "clock"))).toEqual({ needsStart: true, missing: [] });
  start(log, "clock");
  expect(holdOf(log.state, named(log, "clock"))).toBeNull();
  expect(holdOf(log.state, named(log, "worker"))?.needsStart).toBe(true);
});

test("a rehearsal's registry has no address or identity of an original host, and survives a snapshot", () => {
  const from = original();
  const before = stateHash(from.state);
  const { state } = recovered({ isRehearsal: true, from });
  const text = JSON.stringify([[...state.members], [...state.nodes], [...state.configVersions]]);
  const members = [...from.state.members.values()];
  const traces = [
    ...members.flatMap(({ peer, addr, mesh_addrs, api_urls }) => [peer, addr, ...mesh_addrs, ...api_urls]),
    ...from.state.nodes.values().map(({ uri }) => uri),
  ];
  expect(traces.filter((one) => text.includes(`"${one}"`))).toEqual([]);
  expect(new Set(state.members.values().map(({ uid }) => uid))).toEqual(new Set([1, 2, 3]));
  expect(invariantViolations(state)).toEqual([]);
  expect(stateHash(decodeState(encodeState(state)))).toBe(stateHash(state));
  expect(stateHash(from.state)).toBe(before);
});

test.each([false, true])("the recovery of a rehearsal is a rehearsal (with the flag: %s)", (isRehearsal) => {
  const { state } = recovered({ isRehearsal, from: recovered({ isRehearsal: true }) });
  expect([state.cluster?.rehearsal, invariantViolations(state)]).toEqual([{ started: [] }, []]);
});
