import { describe, expect, test } from "vitest";

import type { Peer, DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import type { RunningState } from "#agent/databases/engines/tarantool/response-schemas.ts";
import { desiredLogins } from "#agent/databases/engines/tarantool/logins.ts";
import { fixedOptions } from "#agent/databases/engines/tarantool/options.ts";
import { planChange, planStart } from "#agent/databases/engines/tarantool/config-plan.ts";

const SET = "cc6568a2-63ca-413d-8e39-704b20adb7ae";
const [A, B, C] = ["a", "b", "c"].map((uuid): Peer => ({ uuid, address: `${uuid}:3301` })) as [
  Peer,
  Peer,
  Peer,
];
const SELF = { uuid: A.uuid, listen: A.address, hostMemoryBytes: 2 ** 32, version: "2.6.0" };
const FIXED = fixedOptions(SELF.version);
const ALONE: DesiredEngineState = {
  user: { name: "shop", password: "1" },
  replUser: { name: "copier", password: "2" },
  cfg: {},
  replicaSet: null,
};
const inSet = (master: Peer, peers: readonly Peer[]): DesiredEngineState => ({
  ...ALONE,
  replicaSet: { uuid: SET, master, peers },
});

/** Returns the state of a running database that matches the desired configuration. */
function runningAs(desired: DesiredEngineState, more: Partial<RunningState> = {}): RunningState {
  const { set, options, sources } = planStart(SELF, desired);
  const isPrimary = desired.replicaSet?.master.uuid === SELF.uuid;
  return {
    version: "2.6.0",
    uptime: 1,
    status: "running",
    uuid: SELF.uuid,
    set_uuid: set?.uuid ?? SET,
    read_only: set !== null,
    has_data: false,
    position: {},
    turn: 0,
    data_bytes: 0,
    is_safe: false,
    keeps_promise: false,
    is_short: false,
    writes_through: false,
    requests_per_second: 0,
    connections: 0,
    replication: [],
    cfg: { listen: SELF.listen, ...FIXED, ...desired.cfg },
    sources: isPrimary ? [] : sources.slice(0, 1).map(({ uri }) => uri),
    options: [...options],
    logins: [...desiredLogins(desired)],
    ...more,
  };
}

const changes = (current: RunningState, desired: DesiredEngineState) => planChange(SELF, current, desired);

describe("a start plan", () => {
  test("keeps `listen` out of `cfg`, where an error would kill the process", () => {
    const start = planStart(SELF, { ...ALONE, cfg: { listen: 3302, readahead: 1024 } });
    expect(start.listen).toBe("3302");
    expect(start.cfg).toEqual({ ...FIXED, readahead: 1024 });
    expect(start.options).toEqual(["listen", "readahead"]);
  });

  test("lists the primary as the first source and lets only the primary bootstrap the set", () => {
    const replica = planStart(SELF, inSet(B, [C, B]));
    expect(replica.sources.map(({ uri }) => uri)).toEqual(["copier:2@b:3301", "copier:2@c:3301"]);
    expect(replica.founds).toBe(false);
    expect(planStart(SELF, inSet(A, [B, C]))).toMatchObject({ founds: true, set: { members: ["b", "c"] } });
    expect(planStart(SELF, ALONE)).toMatchObject({ founds: false, set: null, sources: [] });
  });
});

describe("a change plan", () => {
  test.each([
    ["standalone", ALONE],
    ["a primary", inSet(A, [B])],
    ["a replica", inSet(B, [B, C])],
    ["with options", { ...ALONE, cfg: { readahead: 1024, listen: "3302" } }],
  ])("is empty in the desired state: %s", (_name, desired) => {
    expect(changes(runningAs(desired), desired).names).toEqual([]);
  });

  test("resets options that are no longer desired", () => {
    const current = runningAs({ ...ALONE, cfg: { readahead: 1024, listen: "3302" } });
    const { change, names } = changes(current, ALONE);
    expect(names).toEqual(["readahead", "listen"]);
    expect(change.options).toEqual([
      { name: "readahead", value: null },
      { name: "listen", value: SELF.listen },
    ]);
    expect(change.names).toEqual([]);
  });

  test("never makes a set member writable, and makes a non-primary read-only", () => {
    const writes = { read_only: false };
    for (const [current, desired, becomesReadOnly, opens] of [
      [runningAs(inSet(A, [B])), inSet(A, [B]), false, false],
      [runningAs(inSet(A, [B]), writes), inSet(A, [B]), false, false],
      [runningAs(inSet(A, [B]), writes), inSet(B, [B]), true, false],
      [runningAs(inSet(B, [B])), inSet(A, [B]), false, false],
      [runningAs(inSet(B, [B])), ALONE, false, true],
      [runningAs(ALONE, writes), inSet(A, [B]), false, false],
    ] as const)
      expect(changes(current, desired).change).toMatchObject({ seals: becomesReadOnly, opens });
  });

  test("changes logins only on a writable database", () => {
    const user = { name: "shop", password: "new" };
    const desired = { ...inSet(A, [B]), user };
    expect(changes(runningAs(inSet(A, [B])), desired).names).toEqual([]);
    expect(changes(runningAs(inSet(A, [B]), { read_only: false }), desired).names).toEqual(["user"]);
    expect(
      changes(runningAs(inSet(A, [B]), { read_only: false }), { ...inSet(B, [B]), user }).change.logins,
    ).toBeNull();
  });

  test("points a replica at its primary and clears a primary's sources once it has caught up", () => {
    const uriOf = ({ address }: Peer) => `copier:2@${address}`;
    const replica = changes(runningAs(ALONE), inSet(B, [C, B])).change;
    expect(replica).toMatchObject({ sources: [uriOf(B)], follows: true });
    const desired = inSet(A, [B, C]);
    const next = { ...desired, replicaSet: desired.replicaSet && { ...desired.replicaSet, from: '{"1":7}' } };
    const changeAt = (position: RunningState["position"], readOnly = true) =>
      changes(runningAs(inSet(B, [B, C]), { position, read_only: readOnly }), next).change;
    expect(changeAt({ 1: 6 })).toMatchObject({ sources: [uriOf(B), uriOf(C)], follows: false });
    expect(changeAt({ 1: 7 })).toMatchObject({ sources: [], follows: false });
    expect(changeAt({ 1: 6 }, false)).toMatchObject({ sources: [], follows: false });
  });

  test("a new primary catches up only from replicas that were in sync", () => {
    const replicaSet = { uuid: SET, master: A, peers: [B, C], from: '{"1":7}', inSync: [C.uuid] };
    const behind = runningAs(inSet(B, [B, C]), { position: { 1: 6 }, read_only: true });
    expect(changes(behind, { ...ALONE, replicaSet }).change.sources).toEqual([
      expect.stringContaining(C.address),
    ]);
  });

  test("sets a majority write quorum in `safe` mode unless a larger one is configured", () => {
    const quorum = "replication_synchro_quorum";
    const inSafeMode = (others: readonly Peer[], cfg = {}): DesiredEngineState => {
      const desired = inSet(A, others);
      return {
        ...desired,
        cfg,
        replicaSet: desired.replicaSet && { ...desired.replicaSet, promise: "safe" },
      };
    };
    const optionsFor = (desired: DesiredEngineState, more: Partial<RunningState> = {}) =>
      changes(runningAs(inSet(A, [B]), more), desired).change.options;
    const D = { uuid: "d", address: "d:3301" };
    expect(optionsFor(inSafeMode([B]))).toEqual([{ name: quorum, value: 2 }]);
    expect(optionsFor(inSafeMode([B, C, D]))).toEqual([{ name: quorum, value: 3 }]);
    expect(optionsFor(inSafeMode([B], { [quorum]: 1, wal_mode: "write" }))).toEqual([
      { name: quorum, value: 2 },
    ]);
    expect(optionsFor(inSafeMode([B, C], { [quorum]: 3 }))).toEqual([{ name: quorum, value: 3 }]);
    expect(optionsFor(inSet(A, [B]), { is_safe: true })).toEqual([{ name: quorum, value: 1 }]);
  });

  test.each([
    ["N / 2 + 1", false, "3 / 2 + 1"],
    ["5 / 2 + 1", false, "3 / 2 + 1"],
    [2, true, "3 / 2 + 1"],
    ["3 / 2 + 1", false, undefined],
    [3, false, undefined],
    ["N", false, undefined],
  ])(
    "in `fast` mode on Tarantool 3, changes the quorum %j (was safe: %j) to %j",
    (quorum, wasSafe, expected) => {
      const desired = inSet(A, [B, C]);
      const current = runningAs(desired, { is_safe: wasSafe, cfg: { replication_synchro_quorum: quorum } });
      const { options } = planChange({ ...SELF, version: "3.3.0" }, current, desired).change;
      expect(options.find(({ name }) => name === "replication_synchro_quorum")?.value).toBe(expected);
    },
  );

  test("restarts stopped replication unless the data conflicts", () => {
    const stoppedWith = (message: string) =>
      runningAs(inSet(B, [B]), { replication: [{ uuid: "b", upstream: { status: "stopped", message } }] });
    expect(changes(stoppedWith("Failed to write to disk"), inSet(B, [B])).names).toEqual(["replication"]);
    expect(changes(stoppedWith("Duplicate key exists in unique index"), inSet(B, [B])).names).toEqual([]);
    const split = "Split-Brain discovered: got a PROMOTE/DEMOTE with an obsolete term";
    expect(changes(stoppedWith(split), inSet(B, [B])).names).toEqual([]);
    const unknown = "CONFIRM message arrived for an unknown master id 2, expected 0";
    expect(changes(stoppedWith(unknown), inSet(B, [B])).names).toEqual([]);
  });

  test("rejects a mismatched instance uuid", () => {
    expect(() => changes(runningAs(ALONE, { uuid: "other" }), ALONE)).toThrow(/^instance_uuid: /);
  });

  test("lets only the primary of a new set seed it with existing data", () => {
    const other = { set_uuid: "another", read_only: false, has_data: true };
    const { founds } = changes(runningAs(ALONE, { ...other, read_only: true }), inSet(A, [B])).change;
    expect(founds).toMatchObject({ uuid: SET, members: [B.uuid] });
    expect(() => changes(runningAs(ALONE, other), inSet(B, [B]))).toThrow(/^replicaset_uuid: /);
    const later = inSet(A, [B]);
    const exists = { ...later, replicaSet: later.replicaSet && { ...later.replicaSet, exists: true } };
    expect(() => changes(runningAs(ALONE, { ...other, read_only: true }), exists)).toThrow(
      /^replicaset_uuid: /,
    );
  });
});

test("requires a replication login and a WAL only if there are peers", () => {
  const single = inSet(A, []);
  const pair = inSet(A, [B]);
  for (const [more, option] of [
    [{ replUser: null }, "repl_user"],
    [{ cfg: { wal_mode: "none" } }, "wal_mode"],
  ] as const) {
    expect(() => planStart(SELF, { ...pair, ...more })).toThrow(expect.objectContaining({ option }));
    expect(() => planStart(SELF, { ...single, ...more })).not.toThrow();
  }
});
