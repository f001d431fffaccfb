import { mkdir, mkdtemp, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { LiveSettings } from "#agent/config/live-settings.ts";
import { readConfig } from "#agent/config/read-config-sources.ts";
import { SettingsReconciler } from "#agent/config/settings-reconciler.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { RegistryStatus } from "#agent/ports/registry.ts";
import type { SettingValue } from "#shared/model/settings.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

let root: string;
let state: RegistryState;
let ageMs: number | null;
let settings: LiveSettings;
let reconciler: SettingsReconciler;

const writeOwn = (own: object) =>
  writeFile(join(root, "etc/muster.json"), JSON.stringify({ data_dir: join(root, "data"), ...own }));
const validate = (key: string, value: SettingValue) =>
  reconciler.validate({ [key]: { value, level: "cluster" } }, [key]);

async function start(): Promise<void> {
  const outcome = readConfig(["--config", join(root, "etc/muster.json")], {});
  if (outcome.type !== "run") throw new Error(JSON.stringify(outcome));
  settings = await LiveSettings.open({ log: new RecordingLog() }, outcome.local);
  const registry = { state, status: () => ({ ageMs }) as RegistryStatus, watch: () => new DisposableStack() };
  reconciler = new SettingsReconciler({ self: "self", registry, settings, clock: new SystemClock() });
  reconciler.start({ isMember: true });
  await reconciler.reconcile();
}

const restart = () => reconciler[Symbol.asyncDispose]().then(start);

function assign(values: Record<string, SettingValue>): Promise<void> {
  state.settings.clear();
  for (const [key, value] of Object.entries(values))
    state.settings.set(key, { id: key, scope: "cluster", key, value });
  return reconciler.reconcile();
}

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-settings-"));
  for (const name of ["etc", "share", "data/persist/instances", "data/store"])
    await mkdir(join(root, name), { recursive: true });
  [state, ageMs] = [emptyState(), 0];
  state.members.set("self", { uid: 1 } as Member);
  await writeOwn({});
  await start();
});
afterEach(async () => {
  await reconciler[Symbol.asyncDispose]();
  await rm(root, { recursive: true });
});

test("the host's file wins until the setting is removed from it, and an invalid file changes nothing", async () => {
  const options = settings.options(({ log }) => log);
  await assign({ "log.level": "warn" });
  await writeOwn({ log: { level: "debug" } });
  await reconciler.reload();
  expect(options.level).toBe("debug");
  await writeOwn({ log: { level: "loud" } });
  await reconciler.reload();
  expect([options.level, settings.report.problem]).toEqual(["debug", expect.stringContaining("loud")]);
  await writeOwn({});
  await reconciler.reload();
  expect([options.level, settings.report.problem]).toEqual(["warn", undefined]);
});

test("a restart within the process applies everything but the process's own settings", async () => {
  await assign({ "raft.tick_ms": 200 });
  await writeOwn({ name: "renamed" });
  await reconciler.reload();
  expect([settings.config.raft.tickMs, settings.status.pending]).toEqual([100, ["name", "raft.tick_ms"]]);
  settings.prepareRestart();
  expect([settings.config.raft.tickMs, settings.status.pending]).toEqual([200, ["name"]]);
});

test("a restarted agent keeps its settings while its log replays older ones and its share is missing", async () => {
  await assign({ "database.backup_keep_days": 30, "database.backup_path": join(root, "share") });
  await rm(join(root, "share"), { recursive: true });
  ageMs = null;
  await restart();
  await assign({ "database.backup_keep_days": 1 });
  expect(settings.config.database.backups).toMatchObject({
    keepMs: 30 * 86_400_000,
    place: join(root, "share"),
  });
  ageMs = 0;
  await reconciler.reconcile();
  expect(settings.config.database.backups.keepMs).toBe(86_400_000);
});

test("a damaged copy of the settings is replaced from the registry", async () => {
  await assign({ "log.level": "warn" });
  await writeFile(join(root, "data/cluster-settings.json"), '{"log.le');
  await restart();
  expect(settings.config.log.level).toBe("warn");
});

test("rejected backup settings keep all their previous values, and do not hold up other settings", async () => {
  await assign({ "database.backup_keep_days": 30 });
  const before = settings.config.database.backups;
  await assign({
    "database.backup_path": join(root, "share"),
    "database.backup_encryption_key_file": "/etc/passwd",
    "log.level": "warn",
  });
  expect([settings.config.database.backups, settings.config.log.level]).toEqual([before, "warn"]);
  expect(settings.report.problem).toContain("/etc/passwd is not in");
});

test("a host ignores host-only and unknown settings, whatever a member wrote to the registry", async () => {
  const before = settings.config;
  await assign({ "senlin.webhooks_to": ["127.0.0.0/8"], persistent_path: "/srv", constructor: 1 });
  settings.prepareRestart();
  expect(settings.config).toEqual(before);
  expect(settings.status.problems).toHaveLength(3);
});

test.for([
  ["database.backup_path", "share", null],
  ["database.backup_path", "data/persist/new", null],
  ["database.backup_path", "missing", "root must create it"],
  ["database.backup_path", "share/../data/store", "overlaps"],
  ["database.backup_path", "link", "overlaps"],
  ["exports_path", "data/persist/instances/web", "overlaps"],
  ["shared_path", "", "overlaps"],
  ["ganeti.users", "etc/muster.json", null],
  ["ganeti.users", "etc/missing", "ENOENT"],
  ["database.backup_encryption_key_file", "etc/../data/peer-key.json", "data directory"],
  ["sentinel.password_file", "share/password", "is not in"],
] as const)("%s=%s: %s", async ([key, path, problem]) => {
  await symlink(join(root, "data/store"), join(root, "link"));
  expect(await validate(key, `${root}/${path}`)).toEqual(
    problem === null ? [] : [expect.stringContaining(problem)],
  );
});

test("a committed password file applies even where it is missing", async () => {
  await assign({ "sentinel.password_file": join(root, "etc/missing") });
  expect(settings.config.sentinel.passwordFile).toBe(join(root, "etc/missing"));
});

test("a volume group that holds disks can be neither changed nor unset", async () => {
  await assign({ volume_group: "guests" });
  await restart();
  expect(await validate("volume_group", "other")).toEqual([]);
  state.instances.set("1", { name: "web", host: "self", diskTemplate: "plain" } as Instance);
  const refusal = [expect.stringContaining("web would lose access")];
  expect(await validate("volume_group", "other")).toEqual(refusal);
  expect(await reconciler.validate({}, ["volume_group"])).toEqual(refusal);
});
