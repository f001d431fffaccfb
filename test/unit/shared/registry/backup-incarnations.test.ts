import { describe, expect, test } from "vitest";

import { chooseStoredBackup, recoveryWarnings } from "#shared/cluster/bootstrap/choose-stored-backup.ts";
import { epochMs } from "#shared/lib/time.ts";
import { recoverState } from "#shared/registry/build-recovered-state.ts";
import {
  isAbandonedBackup,
  newBackupId,
  ownerOfBackup,
  ownTagOf,
} from "#shared/registry/queries/backup-ids.ts";
import { expiredBackups } from "#shared/registry/queries/backup-retention.ts";
import {
  expiredRegistryBackups,
  lastRegistryBackup,
  unusedImageBackups,
} from "#shared/registry/queries/registry-backups.ts";
import {
  removableOf,
  whyKeptWhole,
  type StoreContents,
} from "#shared/registry/queries/stored-incarnations.ts";
import { backupOfJob, backupToRestore, newestUsableBackup } from "#shared/registry/queries/usable-backups.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { makeMember } from "#test/support/registry-log.ts";

const DAY = 86_400_000;
const { state: production } = withHosts(2);
const timeOf = (day: number) => epochMs(production.at + day * DAY);
const HOST = makeMember(1).name;

/** Recovers a cluster on a new host that has the name of the first one. */
function recovered(
  from: RegistryState,
  day: number,
  lineage: string,
  member = { ...makeMember(7), name: HOST },
) {
  const incarnation = (from.cluster?.incarnation ?? 0) + 1;
  return recoverState(from, { member, uid: 1, at: timeOf(day), incarnation, lineage });
}

const [drill, secondDrill] = [recovered(production, 10, "drill"), recovered(production, 10, "second")];

type AnyBackup = StoreContents[keyof StoreContents][number];
type Backup = StoreContents["databases"][0] &
  StoreContents["instances"][0] &
  StoreContents["registry"][0] &
  StoreContents["images"][0];

/** Returns a manifest that passes for every kind. */
function backupBy(state: RegistryState, day: number, more: Partial<Backup> = {}): Backup {
  const origin = { at: timeOf(day), host: more.host ?? HOST, node: "shop" };
  const { id: clusterId, name: clusterName, incarnation, ancestry } = state.cluster ?? {};
  const of = {
    clusterId,
    clusterName,
    incarnation,
    ancestors: ancestry?.ancestors,
    replicaset: "set",
    instance: "vm",
  };
  const id = newBackupId(state, origin, new Set());
  return { id, ...origin, ...of, version: 1, bytes: 1, job: null, index: day, images: [], ...more } as Backup;
}

const daysOf = (backups: readonly AnyBackup[]) => backups.map(({ at }) => (at - production.at) / DAY);

function expiredDays(
  state: RegistryState,
  all: readonly Backup[],
  day: number,
  keepDays = 7,
  lacksBytes = 0,
) {
  const ids = expiredBackups(state, all, { nowMs: timeOf(day), keepMs: keepDays * DAY, lacksBytes });
  return daysOf(all.filter(({ id }) => ids.includes(id)));
}

describe("a backup belongs", () => {
  test("to its incarnation, and to those that were recovered from it later", () => {
    const grandchild = decodeState(
      encodeState(recovered(drill, 20, "third", { ...makeMember(8), name: HOST })),
    );
    const all = [backupBy(production, 9), backupBy(production, 11), backupBy(drill, 12), backupBy(drill, 21)];
    const ownersFor = (state: RegistryState) =>
      all.map((one) => ownerOfBackup(state, one).replace("_incarnation", "")).join(" ");
    expect([production, drill, secondDrill, grandchild].map(ownersFor)).toEqual([
      "own own other other",
      "ancestor other own own",
      "ancestor other other other",
      "ancestor other ancestor other",
    ]);
  });

  test("to a cluster that a version before 0.6 has recovered, and expires there", () => {
    const state = recoverState(production, { member: makeMember(7), uid: 1, at: timeOf(10), incarnation: 2 });
    expect(expiredDays(state, [backupBy(production, 1), backupBy(state, 11)], 11)).toEqual([1]);
  });

  test("to a cluster that 0.6.0 has recovered, if a host wrote it that had rejoined with an older version", () => {
    const old = withHosts(2).state;
    const state = recovered(old, 10, "mixed");
    Object.assign(state.cluster?.ancestry ?? {}, { olderAgents: { except: HOST, untilMs: timeOf(13) } });
    const second = makeMember(2);
    Object.assign(state.members.get(second.peer) ?? {}, { failedAt: null, tookOverAt: timeOf(11) });
    const ownerAt = (day: number) => ownerOfBackup(state, backupBy(old, day, { host: second.name }));
    expect([10.5, 12, 14].map(ownerAt)).toEqual(["other_incarnation", "ancestor", "other_incarnation"]);
  });

  test("to the job of its own incarnation only, and is swept only there", () => {
    const all = [backupBy(production, 9, { job: 5 }), backupBy(drill, 11, { job: 5, authenticated: false })];
    expect([backupOfJob(production, all, 5), backupOfJob(drill, all, 5)]).toEqual([all[0], undefined]);
    const unfinished = backupBy(production, 11).id;
    expect([production, drill].map((state) => isAbandonedBackup(state, unfinished, timeOf(13)))).toEqual([
      true,
      false,
    ]);
  });
});

describe("a restore by name", () => {
  const own = backupBy(production, 9, { authenticated: true });
  test.each([
    ["a drill's", backupBy(drill, 11, { authenticated: true }), "another incarnation"],
    ["an unauthenticated", backupBy(production, 11, { authenticated: false }), "not authenticated"],
    ["an unreadable", backupBy(production, 11, { problem: "lacks its file" }), "lacks its file"],
  ])("passes over %s backup, and says so", (_, newer, reason) => {
    const { backup, warnings } = backupToRestore(production, [own, newer]);
    expect([backup?.id, warnings]).toEqual([own.id, [expect.stringContaining(reason)]]);
    expect(newestUsableBackup(production, [own, newer])).toBe(own);
  });

  test("takes an unauthenticated backup if there is no other, with a warning, but never a drill's", () => {
    const [plain, drills] = [backupBy(production, 9, { authenticated: false }), backupBy(drill, 11)];
    expect(backupToRestore(production, [plain])).toMatchObject({
      backup: { id: plain.id },
      warnings: [expect.stringContaining("not authenticated")],
    });
    expect(backupToRestore(production, [drills]).backup).toBeUndefined();
  });
});

describe("retention", () => {
  const inherited = [1, 5, 9].map((day) => backupBy(production, day));

  test("of a drill and of production spare each other's backups, even on a full disk", () => {
    const all = [...inherited, backupBy(drill, 11), backupBy(drill, 12)];
    expect(expiredDays(drill, all, 12, 0.5, 100)).toEqual([11]);
    expect(expiredDays(production, all, 30, 7, 100)).toEqual([1, 5]);
  });

  test("expires an ancestor's backups, except its newest, once it has long been silent", () => {
    const all = [...inherited, backupBy(drill, 30)];
    expect(expiredDays(drill, all, 30)).toEqual([1, 5]);
    expect(expiredDays(drill, [...all, backupBy(production, 29)], 30), "it still runs").toEqual([]);
  });

  test("treats the backups of a host that has survived the recovery as its own", () => {
    const survivor = recovered(production, 10, "quorum", makeMember(1));
    expect(expiredDays(survivor, [...inherited, backupBy(survivor, 11)], 11)).toEqual([1]);
  });

  test("is not steered by forged manifests", () => {
    const authentic = backupBy(production, 1, { authenticated: true, mac: "good" });
    const newer = backupBy(production, 29, { authenticated: false });
    const backdated = backupBy(production, 28, { authenticated: false, at: timeOf(2) });
    const legacy = backupBy(production, 3, { authenticated: false });
    expect(expiredDays(production, [authentic, newer, backdated, legacy], 30)).toEqual([3]);
    const keyless = { ...authentic, authenticated: false };
    expect(expiredDays(production, [keyless, newer, legacy], 30), "the key file is unreadable").toEqual([3]);
    expect(expiredDays(production, [authentic, { ...newer, authenticated: true, problem: "x" }], 30)).toEqual(
      [],
    );

    const limits = { incarnation: 1, nowMs: timeOf(30), keepMs: 7 * DAY };
    const raised = { ...legacy, index: 1e9 };
    expect(expiredRegistryBackups(production, [authentic, newer, raised], limits)).toEqual([raised]);
  });

  test("keeps an image file that another incarnation names, or that a running ancestor has stored", () => {
    const image = backupBy(production, 1, { checksum: "app" });
    const retention = { nowMs: timeOf(30), keepMs: 7 * DAY };
    const unused = (state: RegistryState, kept: Backup[]) =>
      unusedImageBackups(state, [image], kept, retention);
    expect(unused(production, [backupBy(drill, 11, { images: ["app"] })])).toEqual([]);
    expect(unused(drill, [backupBy(production, 29)])).toEqual([]);
    expect(unused(drill, [backupBy(production, 9)])).toEqual([image]);
  });
});

describe("a recovery from the store", () => {
  const [before, drills, after] = [backupBy(production, 9), backupBy(drill, 12), backupBy(production, 11)];

  test("takes neither of two incarnations that ran side by side, whichever stopped last", () => {
    expect(chooseStoredBackup([before, after, drills], {})).toMatch(`--backup ID: ${drills.id}`);
    expect(chooseStoredBackup([before, drills, backupBy(secondDrill, 13)], {})).toMatch("--backup ID");
    const unsigned = [
      { ...after, authenticated: false },
      { ...drills, authenticated: true },
    ];
    expect(chooseStoredBackup(unsigned, {}), "production runs 0.5").toMatch("--backup ID");
  });

  test("takes the successor of a silent incarnation, and names the alternative", () => {
    expect(chooseStoredBackup([before, drills], {})).toBe(drills);
    expect(recoveryWarnings([before, drills], drills, { isNamed: false })).toEqual([
      expect.stringContaining(`if that was a drill, use --backup ${before.id}`),
    ]);
  });

  test("learns that production has outlived a drill, because production then takes a backup", () => {
    expect(lastRegistryBackup(production, [before], 1)).toBe(before);
    expect(lastRegistryBackup(production, [before, drills], 1)).toBeNull();
    expect(lastRegistryBackup(production, [before, drills, after], 1)).toBe(after);
  });

  test.each([{ index: 1e9 }, { incarnation: 9 }])("is not misled by an unauthenticated %j", (change) => {
    const forged = backupBy(production, 1, { authenticated: false, ...change });
    for (const trust of [{ authenticated: true }, { authenticated: false, version: 2 }] as const)
      expect(chooseStoredBackup([forged, { ...before, ...trust }], {})).toMatchObject({ id: before.id });
    expect(chooseStoredBackup([forged, before], { id: forged.id })).toBe(forged);
  });
});

describe("deleting an incarnation's backups", () => {
  test("spares what the cluster would restore, its snapshots and its image files", () => {
    const series = [
      backupBy(production, 1, { job: 3 }),
      ...[5, 9, 11].map((day) => backupBy(production, day)),
    ];
    const removable = removableOf(
      drill,
      {
        databases: series,
        instances: series,
        registry: [...structuredClone(series), backupBy(drill, 12, { images: ["app"] })],
        images: [backupBy(production, 1, { checksum: "app" }), backupBy(production, 2, { checksum: "old" })],
      },
      ownTagOf(production),
    );
    const { databases, instances, registry, images } = removable;
    expect([databases, instances, registry, images].map(daysOf)).toEqual([
      [1, 5, 11],
      [5, 11],
      [1, 5, 9, 11],
      [2],
    ]);
  });

  test("is refused for the cluster's own, and for an ancestor that still runs", () => {
    const why = (state: RegistryState, of: RegistryState, newestDay: number) =>
      whyKeptWhole(state, { tag: ownTagOf(of), newest_at_ms: timeOf(newestDay) }, timeOf(12));
    expect([why(drill, drill, 1), why(drill, production, 11.5)]).toEqual([
      expect.stringContaining("own"),
      expect.stringContaining("production"),
    ]);
    expect([why(drill, production, 9), why(production, drill, 12)]).toEqual([null, null]);
  });
});
