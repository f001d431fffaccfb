import { mkdir, mkdtemp, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { LiveSettings } from "#agent/config/live-settings.ts";
import { readConfig } from "#agent/config/read-config-sources.ts";
import { SettingsReconciler } from "#agent/config/settings-reconciler.ts";
import type { RegistryStatus } from "#agent/ports/registry.ts";
import type { SettingValue } from "#shared/model/settings.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

let clock: FakeClock;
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
  reconciler = new SettingsReconciler({ self: "self", registry, settings, clock });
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
  [state, ageMs, clock] = [emptyState(), 0, new FakeClock()];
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

test("rejected backup settings disable backups, also over a restart without quorum, until they apply", async () => {
  const share = join(root, "late");
  await assign({ "database.backup_keep_days": 30 });
  await assign({ "database.backup_path": share, "database.backup_keep_days": 365, "log.level": "warn" });
  expect(settings.config.database.backups.refusal).toContain(`${share} is not a directory`);
  expect(settings.config.log.level).toBe("warn");
  const starting = await LiveSettings.open({ log: new RecordingLog() }, settings.local);
  expect(starting.config.database.backups.refusal).toBeDefined();
  ageMs = null;
  await restart();
  expect(settings.report.disabled).toEqual(["backups of databases and VMs"]);
  expect(settings.report.uniform["database.backup_keep_days"]).toBeNull();
  await mkdir(share);
  await reconciler.reload();
  expect(settings.config.database.backups).toEqual({
    place: share,
    keepMs: 365 * 86_400_000,
    intervalMs: 86_400_000,
    isProvisional: true,
  });
});

test.for<[string, SettingValue, object]>([
  ["sentinel.password_file", "/elsewhere/password", { sentinel: { listen: [] } }],
  ["database.health_listen", ["0.0.0.0:9443"], { database: { healthListen: [] } }],
  ["database.port_listen", ["no address"], { database: { portListen: [] } }],
  ["exports_path", "/elsewhere", { instances: { exportRefusal: expect.stringContaining("disabled") } }],
  ["ganeti.users", "/elsewhere/users", { ganeti: { users: null } }],
  ["ganeti.domain_secret", "/elsewhere/secret", { ganeti: { domainSecret: null } }],
])("a rejected %s disables its feature", async ([key, value, disabled]) => {
  const files = { "ganeti.users": join(root, "etc/users"), "ganeti.domain_secret": join(root, "etc/secret") };
  await assign(files);
  expect(settings.config).not.toMatchObject(disabled);
  await assign({ ...files, [key]: value });
  expect(settings.config).toMatchObject(disabled);
  expect(settings.report.disabled).toHaveLength(1);
});

test.for([
  ["an intact", "{}", undefined],
  ["a damaged", "{", true],
] as const)(
  "scheduled backups wait for the registry, with %s copy of the settings",
  async ([, copy, afterMinute]) => {
    const isWaiting = () => reconciler.reconcile().then(() => settings.config.database.backups.isProvisional);
    await writeFile(join(root, "data/cluster-settings.json"), copy);
    ageMs = null;
    await restart();
    expect(await isWaiting()).toBe(true);
    await clock.advance(60_000);
    expect(await isWaiting()).toBe(afterMinute);
    ageMs = 0;
    expect(await isWaiting()).toBeUndefined();
    state.members.clear();
    expect(await isWaiting()).toBe(true);
  },
);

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
