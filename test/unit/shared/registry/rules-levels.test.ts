import { describe, expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { LEVEL_WAIT_MS } from "#shared/registry/limits.ts";
import { checkRulesLevel } from "#shared/registry/rules-level-requirements.ts";
import { SUPPORTED_LEVEL, levelOfVersion, versionOfLevel } from "#shared/registry/rules-level.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { extendResultChain, stateHash } from "#shared/registry/state-hash.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { raiseTo, withOlderHosts } from "#test/support/level-6-log.ts";
import { kindOf, makeCluster, makeMember, type RegistryLog } from "#test/support/registry-log.ts";

const RAISE = { type: "level.raise", to: SUPPORTED_LEVEL } as const;
const upgrade = (peer: string): Command => ({
  type: "member.update",
  peer,
  software_version: SOFTWARE_VERSION,
});

/** Returns a cluster at level 6 in which only the second of two hosts still runs 0.6.0. */
function halfUpgraded(): RegistryLog {
  const log = withOlderHosts(2);
  log.must(upgrade("peer-1"));
  return log;
}

describe("the rules level", () => {
  test("maps to and from software versions", () => {
    expect(levelOfVersion(SOFTWARE_VERSION)).toBe(SUPPORTED_LEVEL);
    expect(["0.1.9", "0.2.0", "0.6.0", "0.7.1", "", "x"].map(levelOfVersion)).toEqual([1, 2, 6, 7, 1, 1]);
    expect([1, 2, 7].map(versionOfLevel)).toEqual(["0.1.0", "0.2.0", "0.7.0"]);
  });

  test("of a new cluster is this version's from its first entry", () => {
    const { state, entries } = withHosts(1);
    expect([state.level, entries.length]).toEqual([SUPPORTED_LEVEL, 1]);
  });

  test("rises once every member supports the next level, and never falls", () => {
    const log = halfUpgraded();
    expect(log.apply(RAISE).result).toEqual({
      ok: false,
      refusal: { kind: "upgrade_required", facts: { needs: "level 7", members: ["tnt2.public.i"] } },
    });
    log.must(upgrade("peer-2"));
    expect(log.apply(RAISE).changes.map(({ topic }) => topic)).toEqual(["cluster", "members", "members"]);
    log.must({ type: "member.update", peer: "peer-2", software_version: "0.6.0" });
    expect([log.apply(RAISE).changes, log.state.level]).toEqual([[], SUPPORTED_LEVEL]);
  });

  test("is held back by a failed member only for LEVEL_WAIT_MS", () => {
    const log = halfUpgraded();
    log.apply({ type: "member.set_failed", peer: "peer-2", failed: true }, { at: 1000 });
    expect(kindOf(log.apply(RAISE, { at: 999 + LEVEL_WAIT_MS }))).toBe("upgrade_required");
    expect(kindOf(log.apply(RAISE, { at: 1000 + LEVEL_WAIT_MS }))).toBeNull();
  });

  test("is not held back by a removed member", () => {
    const log = halfUpgraded();
    log.must({ type: "member.remove", peer: "peer-2" });
    expect(kindOf(log.apply(RAISE))).toBeNull();
  });

  test("skips no level", () => {
    const log = withOlderHosts(1, 4);
    log.must(upgrade("peer-1"));
    expect([kindOf(log.apply(RAISE)), log.state.level]).toEqual(["bad_request", 4]);
  });

  test("prevents an outdated host from joining, with an upgrade hint", () => {
    const member = makeMember(3, { software_version: "0.6.0" });
    const rule = "this host runs muster 0.6.0, the cluster needs 0.7.0 or newer; upgrade it, then join again";
    expect(withHosts(1).apply({ type: "member.add", member }).result).toEqual({
      ok: false,
      refusal: { kind: "config_error", facts: { field: "software_version", rule } },
    });
  });

  test.each([withHosts, withOlderHosts])(
    "halts the agent if it is raised beyond what that supports (%#)",
    (make) => {
      const log = make(1);
      const before = encodeState(log.state);
      expect(log.apply({ type: "level.raise", to: SUPPORTED_LEVEL + 1 }).halted).toContain(
        `the step to level ${SUPPORTED_LEVEL + 1}, which this version does not know; upgrade this agent`,
      );
      expect(encodeState(log.state)).toBe(before);
    },
  );

  test("gives the same state to a host that replays the log, and one that starts from a snapshot at any entry", () => {
    const log = withOlderHosts(2);
    log.must({ type: "zone.create", name: "before" });
    raiseTo(log, SUPPORTED_LEVEL);
    log.must({ type: "zone.create", name: "after" });
    let restarting = emptyState();
    for (const entry of log.entries) {
      applyEntry(restarting, entry);
      restarting = decodeState(encodeState(restarting));
    }
    expect(encodeState(restarting)).toBe(encodeState(log.state));
  });
});

describe("a command", () => {
  const refusalOf = ({ state }: RegistryLog, command: object) =>
    checkRulesLevel(state, command as Command, epochMs(1));
  const ZONE = { type: "zone.create", name: "a" };
  /** Its field `level` is new. */
  const WITH_NEW_FIELD = makeCluster();
  const inJob = (command: object) => ({
    type: "job.submit",
    by: "a",
    uid: null,
    ops: [{ name: "TEST", params: {}, steps: [{ do: "commands", commands: [command] }] }],
  });

  test.each([ZONE, inJob(ZONE), { ...ZONE, unread: true }, { ...ZONE, name: 7 }, RAISE])(
    "is proposed at the previous level if both versions read it alike: %j",
    (command) => {
      expect(refusalOf(halfUpgraded(), command)).toBeNull();
    },
  );

  test.each([WITH_NEW_FIELD, inJob(WITH_NEW_FIELD), { type: "volume.create" }])(
    "that the previous level lacks is refused with the hosts to upgrade (%#)",
    (command) => {
      const facts = { members: ["tnt2.public.i"] };
      expect(refusalOf(halfUpgraded(), command)).toMatchObject({ kind: "upgrade_required", facts });
    },
  );

  test("is proposed below the previous level only if the raise needs it", () => {
    const log = withOlderHosts(1, 5);
    const kinds = [ZONE, upgrade("peer-1"), { ...RAISE, to: 6 }].map((one) => refusalOf(log, one)?.kind);
    expect(kinds).toEqual(["upgrade_required", undefined, undefined]);
  });
});

test("the state hash has the kind of a refusal, but not its text", () => {
  const [one, other] = [withHosts(1).state, withHosts(1).state];
  const bad = (rule: string) =>
    ({ ok: false, refusal: { kind: "bad_request", facts: { field: "f", rule } } }) as const;
  extendResultChain(one, bad("is wrong"));
  extendResultChain(other, bad("cannot be right"));
  expect(stateHash(one)).toBe(stateHash(other));
  extendResultChain(one, { ok: false, refusal: { kind: "not_in_cluster", facts: {} } });
  extendResultChain(other, bad("is wrong"));
  expect(stateHash(one)).not.toBe(stateHash(other));
});

test("a snapshot of an unknown level or format requires an upgrade", () => {
  const text = encodeState(withHosts(1).state);
  expect(() => decodeState(text.replace(`"level":${SUPPORTED_LEVEL}`, '"level":99'))).toThrow(
    `the cluster is at level 99, this version knows ${SUPPORTED_LEVEL}; upgrade this agent`,
  );
  expect(() => decodeState(text.replace('"format":4', '"format":5'))).toThrow(
    "the snapshot has format 5, this version reads 4; upgrade this agent",
  );
});
