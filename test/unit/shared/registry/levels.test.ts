import { readFileSync } from "node:fs";

import { describe, expect, test } from "vitest";

import { LEVEL_WAIT_MS } from "#shared/registry/limits.ts";
import { epochMs } from "#shared/lib/time.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version.ts";
import type { CommandOf } from "#shared/registry/commands.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { lengthenChain, stateHash } from "#shared/registry/fingerprint.ts";
import { LEVEL_KNOWN, levelOfVersion, versionOfLevel } from "#shared/registry/level.ts";
import { heldBackBy } from "#shared/registry/queries/level.ts";
import { applyEntry } from "#shared/registry/reduce.ts";
import { notYet } from "#shared/registry/requirements.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot.ts";
import { kindOf, makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

const NEW = { software_version: SOFTWARE_VERSION };

/** Two members; the second one's program is of this version. */
function cluster(version: string): RegistryLog {
  const log = new RegistryLog();
  log.must(makeCluster(makeMember(1, NEW)));
  log.must({ type: "member.add", member: makeMember(2, { software_version: version }) });
  log.must({ type: "member.activate", peer: "peer-2" });
  return log;
}

function fixture(name: string): string {
  return readFileSync(new URL(name, import.meta.url), "utf8");
}

describe("what 0.1.0 made of the same log", () => {
  // Written by its own code: 260 entries of every kind, with the state's hash after each, and its snapshot at the end.
  const lines = fixture("released-0.1.0.jsonl").trimEnd().split("\n");
  const released = lines.map((line) => JSON.parse(line) as { readonly data: string; readonly hash: string });

  test("is the same here after every entry", () => {
    const state = emptyState();
    for (const [i, { data, hash }] of released.entries()) {
      applyEntry(state, { index: i + 1, term: 1, kind: "command", data });
      expect(stateHash(state), data).toBe(hash);
    }
    expect(state.level).toBe(1);
    expect(decodeState(fixture("released-0.1.0.snapshot"))).toEqual(state);
  });

  test("a snapshot at level 1 holds what that of 0.1.0 holds, in the same form", () => {
    const text = fixture("released-0.1.0.snapshot");
    const inOrder = (value: unknown): unknown => {
      const { versions, ...rest } = value as { readonly versions: readonly (readonly [string, number])[] };
      const lists = Object.entries(rest).map(([name, part]: [string, unknown]) =>
        Array.isArray(part) && name !== "keys"
          ? [name, new Set(part.map((one) => JSON.stringify(one)))]
          : [name, part],
      );
      return { versions: new Map(versions), ...(Object.fromEntries(lists) as object) };
    };
    expect(inOrder(JSON.parse(encodeState(decodeState(text))))).toEqual(inOrder(JSON.parse(text)));
  });
});

// Each was written by that release's own code. 0.2.0: jobs that wait for locks, for each other, for hosts and for conditions. 0.3.0: versions
// after a failover, rollbacks over a managed database, and a reinstall.
test.each([
  ["released-0.2.0-jobs.jsonl", [2, 29]],
  ["released-0.3.0.jsonl", [3, 0]],
])("the log %s gives the same state here after every entry", (name, levelAndJobs) => {
  const lines = fixture(name).trimEnd().split("\n");
  const state = emptyState();
  for (const [i, line] of lines.entries()) {
    const { data, hash } = JSON.parse(line) as { readonly data: string; readonly hash: string };
    applyEntry(state, { index: i + 1, term: 1, kind: "command", data });
    expect(stateHash(state), data).toBe(hash);
  }
  expect([state.level, state.jobs.size]).toEqual(levelAndJobs);
});

describe("the level", () => {
  test("is what the program's version came with", () => {
    expect(levelOfVersion(SOFTWARE_VERSION)).toBe(LEVEL_KNOWN);
    expect(["0.1.0", "0.1.9", "0.2.0", "0.2.9", "0.3.0", "1.0.0", "", "x"].map(levelOfVersion)).toEqual([
      1, 1, 2, 2, 3, 4, 1, 1,
    ]);
    expect([1, 2, 3, 4].map(versionOfLevel)).toEqual(["0.1.0", "0.2.0", "0.3.0", "0.4.0"]);
  });

  test("rises once every member's program knows the next one, and never falls", () => {
    const log = cluster("0.1.0");
    expect(log.apply({ type: "level.raise", to: 2 }).result).toEqual({
      ok: false,
      refusal: { kind: "upgrade_required", facts: { needs: "level 2", members: ["tnt2.public.i"] } },
    });
    log.must({ type: "member.update", peer: "peer-2", ...NEW });
    const { changes } = log.apply({ type: "level.raise", to: 2 });
    expect(
      changes.map(({ topic }) => topic),
      "watchers hear of it",
    ).toEqual(["cluster"]);
    log.must({ type: "member.update", peer: "peer-2", software_version: "0.1.0" });
    expect(log.state.level).toBe(2);
    expect(log.apply({ type: "level.raise", to: 2 }).changes).toEqual([]);
  });

  test("waits for a member that has failed, but not for ever", () => {
    const log = cluster("0.1.0");
    log.apply({ type: "member.set_failed", peer: "peer-2", failed: true }, { at: 1000 });
    const late = 1000 + LEVEL_WAIT_MS;
    expect(heldBackBy(log.state, 2, epochMs(late - 1)).map(({ uid }) => uid)).toEqual([2]);
    expect(kindOf(log.apply({ type: "level.raise", to: 2 }, { at: late - 1 }))).toBe("upgrade_required");
    expect(log.apply({ type: "level.raise", to: 2 }, { at: late }).result?.ok).toBe(true);
  });

  test("waits for nobody who was removed", () => {
    const log = cluster("0.1.0");
    log.must({ type: "member.remove", peer: "peer-2" });
    log.must({ type: "level.raise", to: 2 });
  });

  test("a host with an older program cannot join a cluster that needs more, and is told why", () => {
    const log = cluster("0.2.0");
    log.must({ type: "level.raise", to: 2 });
    const { result } = log.apply({ type: "member.add", member: makeMember(3) });
    const rule = "this host runs muster 0.1.0, the cluster needs 0.2.0 or newer; upgrade it, then join again";
    expect(result).toEqual({
      ok: false,
      refusal: { kind: "config_error", facts: { field: "software_version", rule } },
    });
  });

  test("one that this program does not know stops it before the entry; nothing is lost", () => {
    const log = cluster("9.0.0");
    for (let to = 2; to <= LEVEL_KNOWN; to += 1) log.must({ type: "level.raise", to });
    const { index } = log.state;
    const before = encodeState(log.state);
    const { halted } = log.apply({ type: "level.raise", to: LEVEL_KNOWN + 1 });
    expect(halted).toBe(
      `entry ${index + 1} is the step to level ${LEVEL_KNOWN + 1}, which this version does not know; upgrade this agent`,
    );
    expect(encodeState(log.state)).toBe(before);
  });
});

describe("what came with a later level", () => {
  const GROUP: CommandOf<"group.create"> = {
    type: "group.create",
    uuid: "g",
    name: "spare",
    tags: ["b", "a", "b"],
  };

  test("is not proposed before, and the answer names who is to be upgraded", () => {
    const log = cluster("0.1.0");
    const at = epochMs(1);
    const members = ["tnt2.public.i"];
    const refused = (needs: string) => ({ kind: "upgrade_required", facts: { needs, members } });
    expect(notYet(log.state, GROUP, undefined, at)).toEqual(refused("group.create"));
    const move = { type: "member.configure", peer: "peer-1", group: "g" } as const;
    expect(notYet(log.state, move, undefined, at)).toEqual(refused("member.configure with group"));
    const declares: CommandOf<"member.update"> = { type: "member.update", peer: "peer-1", engines: [] };
    expect(notYet(log.state, declares, undefined, at)).toEqual(refused("member.update with engines"));
    const gives = { type: "master.released", replicaset: "s", term: 1, position: null } as const;
    expect(notYet(log.state, gives, undefined, at)).toEqual(refused("master.released"));
    const zone = { type: "zone.create", name: "a" } as const;
    expect(notYet(log.state, zone, undefined, at)).toBeNull();
    const expectation = { topic: "groups", id: "g", version: 1 } as const;
    expect(notYet(log.state, zone, expectation, at)).toEqual(refused("a version of groups"));
    log.must({ type: "member.update", peer: "peer-2", ...NEW });
    log.must({ type: "level.raise", to: 2 });
    for (const command of [GROUP, move]) expect(notYet(log.state, command, expectation, at)).toBeNull();
  });

  test("takes no effect where it came into the log all the same", () => {
    const log = cluster("0.1.0");
    expect(kindOf(log.apply(GROUP))).toBe("bad_request");
    const applied = log.apply({ type: "member.configure", peer: "peer-1", max_listeners: 3, group: 7 });
    expect(applied.result?.ok, "a field that 0.1.0 drops is dropped").toBe(true);
    expect(log.state.members.get("peer-1")).toMatchObject({ max_listeners: 3 });
    expect(log.state.members.get("peer-1")).not.toHaveProperty("group");
  });

  test("sentences for people are no part of the hash any more", () => {
    const [one, other] = [cluster("0.2.0"), cluster("0.2.0")];
    const bad = (rule: string) =>
      ({ ok: false, refusal: { kind: "bad_request", facts: { field: "f", rule } } }) as const;
    for (const [log, rule] of [
      [one, "is wrong"],
      [other, "cannot be right"],
    ] as const) {
      log.must({ type: "level.raise", to: 2 });
      lengthenChain(log.state, bad(rule));
    }
    expect(stateHash(one.state)).toBe(stateHash(other.state));
    lengthenChain(one.state, { ok: false, refusal: { kind: "not_in_cluster", facts: {} } });
    lengthenChain(other.state, bad("is wrong"));
    expect(stateHash(one.state), "what was refused still is").not.toBe(stateHash(other.state));
  });

  test("a snapshot says its level, and one of an unknown level is not called damaged", () => {
    const log = cluster("0.2.0");
    log.must({ type: "level.raise", to: 2 });
    log.must(GROUP);
    const text = encodeState(log.state);
    expect(text.slice(0, 24)).toBe('{\n"format":4,\n"level":2,');
    expect(decodeState(text)).toEqual(log.state);
    expect(() => decodeState(text.replace('"level":2', `"level":${LEVEL_KNOWN + 1}`))).toThrow(
      `the cluster is at level ${LEVEL_KNOWN + 1}, this version knows ${LEVEL_KNOWN}; upgrade this agent`,
    );
    expect(() => decodeState(text.replace('"format":4', '"format":5'))).toThrow(
      "the snapshot has format 5, this version reads 4; upgrade this agent",
    );
  });
});
