import { expect, test } from "vitest";

import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import {
  durabilityKeptBy,
  isSavedPortPrivate,
  settingDifferences,
  settingsOf,
} from "#shared/databases/settings-recorded-in-backups.ts";
import { createFromBackup } from "#shared/databases/plans/create-from-backup.ts";
import type { SetSpec } from "#shared/databases/plans/provision-replica-set.ts";
import type { BackupSettings } from "#shared/model/database-backups.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const MIB = 2 ** 20;
const options = { appendonly: "no", hz: 20, "min-replicas-to-write": 1 };
const log = withReplicaSet(["a", "b"], { engine: "redis" });
for (const [n, uuid] of ["a", "b"].entries()) {
  const cfg = {
    ...options,
    maxmemory: "64mb",
    masterauth: "hidden",
    "tls-key-file-pass": "hidden",
    "replica-priority": n,
  };
  log.must({ type: "node.update", uuid, cfg });
}
log.must({ type: "config.apply" });
const saved = settingsOf(log.state, "a", "redis") as BackupSettings;

function created(request: Partial<SetSpec>, { memoryBytes = MIB, settings = {} } = {}) {
  const origin = { at: 0, host: "h", node: "shop" };
  const backup = {
    ...origin,
    version: 1,
    id: newBackupId(log.state, origin, new Set()),
    replicaset: "old",
    engine: "redis",
    engineVersion: "7.0.0",
    position: "",
    bytes: 1,
    sha256: "",
    memoryBytes,
    checked: "opened",
    job: null,
    peer: "peer-1",
    settings: { ...saved, name: "shop", port: 10_007, ...settings },
  } as const;
  const set: SetSpec = {
    replicaset: "s",
    name: "shop",
    engine: "redis",
    promise: "fast",
    memory: null,
    port: null,
    copies: ["c", "d"],
    ...request,
  };
  const { ops } = createFromBackup(log.state, set, backup);
  return ops.flatMap(({ steps }) =>
    steps.flatMap((step) => (step.do === "plan" ? [step.order as { set?: SetSpec }] : [])),
  );
}

test("a backup records secret and per-host options by name only", () => {
  expect(saved).toMatchObject({
    copies: 2,
    memory: 64 * MIB,
    options,
    omitted: ["masterauth", "replica-priority", "tls-key-file-pass"],
  });
  expect(JSON.stringify(saved)).not.toContain("hidden");
});

test.each([
  ["a published port that returns stays published", "shop", { isPortPublished: true }, undefined],
  ["a port that an earlier version may have chosen returns private", "shop", {}, true],
  ["a port that no version chose returns published", "shop", { port: 12_000 }, undefined],
  ["a private port that returns stays private", "shop", { isPortPrivate: true }, true],
  ["a newly chosen port is private", "copy", {}, true],
])("%s", (_what, name, settings, isPrivate) => {
  const [order] = created({ name, private_port: true }, { settings });
  expect(order?.set?.private_port).toBe(isPrivate);
});

test.each([
  [{ port: 10_000 }, false],
  [{ port: 10_000, private_port: true }, true],
])("a backup records whether the port of %j is private", (set, isPrivate) => {
  const { state } = withReplicaSet(["a"], { engine: "redis", set: { ...set, copies: 1 } });
  expect(isSavedPortPrivate(settingsOf(state, "a", "redis") as BackupSettings)).toBe(isPrivate);
});

test("a restore names each difference", () => {
  expect(settingDifferences(saved, saved)).toEqual([]);
  expect(
    settingDifferences(saved, {
      ...saved,
      promise: "safe",
      memory: null,
      readPort: 10_100,
      omitted: saved.omitted.slice(1),
    }),
  ).toEqual([
    "durability: fast in the backup, safe now",
    "memory limit: 64M in the backup, not set now",
    "option masterauth: a secret or per-host value in the backup, not set now",
    "read port: not set in the backup, 10100 now",
  ]);
  expect(settingDifferences(undefined, saved)).toEqual([expect.stringContaining("records no settings")]);
});

test("a new database gets the saved settings that are compatible with the request and data", () => {
  expect(created({})).toMatchObject([{ set: { memory: 64 * MIB, port: 10_007, saved_cfg: options } }]);
  expect(created({ name: "other", memory: 8 * MIB })).toMatchObject([
    { set: { memory: 8 * MIB, port: null } },
  ]);
  expect(created({ promise: "safe", copies: ["c"] })[0]?.set?.saved_cfg).toEqual({ hz: 20 });
  expect(created({}, { memoryBytes: 66 * MIB })[0]?.set?.memory).toBe(99 * MIB);
});

test("a backup passes on fast only if that was a choice, and the number of replicas to grow to", () => {
  const chosen = withReplicaSet(["a"], { engine: "redis" });
  chosen.must({ type: "database.change", uuid: SET, promise: "fast", copies: 1, grows_to: 3 });
  const settings = settingsOf(chosen.state, "a", "redis") ?? expect.unreachable();
  expect(settings.growsTo).toBe(3);
  expect(durabilityKeptBy({ engine: "redis", settings })).toBe("fast");
  expect(durabilityKeptBy({ engine: "redis", settings: saved })).toBeUndefined();
  expect(durabilityKeptBy({ engine: "postgres", settings: saved })).toBe("fast");
});
