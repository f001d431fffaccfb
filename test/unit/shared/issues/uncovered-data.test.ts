import { afterEach, beforeEach, expect, test } from "vitest";

import { IssueList } from "#agent/telemetry/issues/issue-list.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { BackupStoreReport } from "#shared/model/backup-places.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeApi, seedFacts, SELF_PEER } from "#test/support/fakes/fake-api.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";

const HOUR_MS = 3_600_000;

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster({ host: "a" });
});
afterEach(() => api[Symbol.asyncDispose]());

const hoursAgo = (hours: number) => epochMs(api.clock.now() - hours * HOUR_MS);

interface Case extends Partial<Pick<Instance, "kind" | "backupIntervalH" | "disks">> {
  readonly ageH?: number;
  /** The age of the newest backup, or null if there is none. */
  readonly backupH?: number | null;
  readonly store?: Partial<BackupStoreReport>;
  readonly backupError?: string;
  readonly count?: number;
}

/** Returns the issues about backups, with `!` before each that is no advisory. */
async function issuesWith({ ageH = 100, backupH, store, backupError, count = 1, ...fields }: Case) {
  const { registry, membership, clock } = api;
  const spec = makeInstanceSpec(1, { disks: [{ uuid: "d", name: null, size: 1 }], disk_template: "file" });
  await registry.submit({ type: "instance.create", ...spec, nics: [], host: SELF_PEER }, { by: "agent" });
  const template = registry.state.instances.get(spec.uuid) as Instance;
  registry.state.instances.delete(spec.uuid);
  const times = { createdAt: hoursAgo(ageH), changedAt: hoursAgo(ageH) };
  const reports = Array.from({ length: count }, (_, i): InstanceReport => {
    const uuid = `db${i}`;
    const own = { uuid, name: uuid, kind: "container", made: true } as const;
    registry.state.instances.set(uuid, { ...template, ...own, ...times, ...fields });
    return {
      uuid,
      state: "up",
      why: "",
      memory: 1,
      vcpus: 1,
      ...(backupH !== undefined && { newestBackupAt: backupH === null ? null : hoursAgo(backupH) }),
      ...(backupError !== undefined && { backupError }),
    };
  });
  membership.receive({
    peer: SELF_PEER,
    name: "a",
    facts: seedFacts(),
    apiUrls: [],
    meshAddrs: [],
    instances: { systems: [], shared: null, limits: "none", used: 0, instances: reports },
    backupStore: { place: "bucket", databaseIntervalH: 24, ...store },
  });
  return new IssueList({ self: SELF_PEER, registry, membership, clock, split: () => null })
    .list()
    .filter(({ kind }) => /back(?:ed_)?up/.test(kind))
    .map(({ kind, advisory, summary }) => ({ kind: `${advisory ? "" : "!"}${kind}`, summary }));
}

const DAILY = { backupIntervalH: 24, backupH: 1 };
const ON_HOST = { store: { place: "host" } } as const;

test.each<[string, Case, string[]]>([
  ["a recent backup in a bucket", DAILY, []],
  ["a recent backup on a share", { ...DAILY, store: { place: "share" } }, []],
  ["no need for backups", { backupIntervalH: 0, ...ON_HOST }, []],
  ["no disks", { disks: [] }, []],
  ["a first backup to come", { ...DAILY, ageH: 1, backupH: null }, []],
  ["no first backup in time", { ...DAILY, ageH: 4, backupH: null }, ["!disks_backup_overdue"]],
  ["an old backup", { ...DAILY, backupH: 49 }, ["!disks_backup_overdue"]],
  ["a failed backup", { ...DAILY, backupH: 49, backupError: "denied" }, ["!instance_backup_failed"]],
  ["no schedule, as a VM", { kind: "vm", ageH: 0 }, ["!disks_not_backed_up"]],
  ["backups on its host", { ...DAILY, ...ON_HOST }, ["!disks_backed_up_on_host", "backups_stay_on_hosts"]],
  ["a first backup on its host", { ...DAILY, ...ON_HOST, ageH: 1 }, ["backups_stay_on_hosts"]],
  ["backups in a trial cluster", { ...DAILY, store: { place: "host", isTrial: true } }, []],
])("an instance with %s", async (_what, given, kinds) => {
  const issues = await issuesWith(given);
  expect(issues.map(({ kind }) => kind)).toEqual(kinds);
  for (const { summary } of issues) expect(summary).toContain("db0");
});

test("a host without the store's key files is named in an advisory", async () => {
  expect(await issuesWith({ ...DAILY, store: { lacksKeys: true } })).toEqual([
    { kind: "backup_keys_missing", summary: expect.stringMatching(/unreadable on a$/) as string },
  ]);
});

test.each<Case>([{ kind: "vm" }, { ...DAILY, backupError: "denied" }])(
  "many instances share one issue: %o",
  async (given) => {
    expect(await issuesWith({ ...given, count: 500 })).toMatchObject([
      { summary: expect.stringMatching(/db0, .* and 495 more/) },
    ]);
  },
);
