import { execFileSync, spawnSync } from "node:child_process";
import { hash } from "node:crypto";
import { mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";

import { storedBackupReader } from "#agent/cluster/backup/read-from-store.ts";
import { StoreBackups, type StoreBackupSetting } from "#agent/cluster/backup/store-backups.ts";
import { MeshImageFiles } from "#agent/instances/images/image-replication.ts";
import { ImageStore } from "#agent/instances/images/image-store.ts";
import { RegistryImages } from "#agent/instances/images/registry-images.ts";
import type { RecoveryStore } from "#shared/model/registry-backups.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { recordSet } from "#shared/registry/reducers/result-types.ts";
import { rehashRecords } from "#shared/registry/state-hash.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";

const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];
const HAS_AGE = spawnSync("age", ["--version"]).status === 0;
const LOGIN_KEY = "the-login-key";
const { signal } = new AbortController();

let root: string;
let clock: FakeClock;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-store-"));
  clock = new FakeClock();
  return () => rm(root, { recursive: true });
});

const checksumOf = (text: string): string => hash("sha256", text);
const stored = (kind: string) => readdir(join(root, "store", kind)).catch(() => []);
const newKey = (): string => execFileSync("age-keygen", { encoding: "utf8", stdio: "pipe" });

/** Starts the leader of a cluster whose backup store is the test's directory. */
function startLeader(name: string, more: Partial<StoreBackupSetting> = {}) {
  const { state } = withHosts(1);
  const clusterId = name.padEnd(10, "0");
  Object.assign(state, { cluster: { ...state.cluster, id: clusterId, name } });
  rehashRecords(state, [recordSet("cluster", "")]);
  const registry = new LocalRegistry({ clock });
  registry.replace(state);
  const role = { leader: "peer-1" };
  const sleep = vi.fn((ms: number, stop?: AbortSignal) => clock.sleep(ms, stop));
  const backups = new StoreBackups(
    {
      registry: { state: registry.state, status: () => ({ ...registry.status(), ...role }) },
      identity: () => ({ clusterId, incarnation: 1, uid: 1, contacts: [] }),
      self: "peer-1",
      loginKeys: { export: () => new Map([["id", LOGIN_KEY]]) },
      imageFile: async (checksum) => join(root, checksum),
      clock: Object.assign(Object.create(clock) as FakeClock, {
        sleep,
        now: () => clock.now(),
        monotonicMs: () => clock.monotonicMs(),
      }),
      log: new RecordingLog(),
    },
    {
      place: join(root, "store"),
      dataDir: join(root, name),
      isDefaultPlace: false,
      intervalMs: 6 * HOUR,
      keepMs: 7 * DAY,
      ...more,
    },
  );
  onTestFinished(() => backups[Symbol.asyncDispose]());
  const submit = async (command: Command) =>
    expect((await registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
  return {
    backups,
    registry,
    role,
    submit,
    addImage: async (text: string) => {
      await writeFile(join(root, checksumOf(text)), text);
      const file = { name: text, checksum: checksumOf(text) };
      await submit({ type: "image.add", name: text, version: 1, definition: { kind: "process", file } });
    },
    /** Lets time pass, and waits until the scheduler has checked all subjects and sleeps again. */
    runAfter: async (ms: number) => {
      sleep.mockClear();
      clock.advanceSync(ms);
      backups.start();
      await vi.waitUntil(() => sleep.mock.calls.some(([waitMs]) => waitMs === 10_000), {
        timeout: 60_000,
        interval: 2,
      });
    },
  };
}

function read(request: RecoveryStore = {}, clusterName?: string) {
  const imported: string[] = [];
  const loginKeys = { import: async (keys: readonly string[]) => void imported.push(...keys) };
  const reader = storedBackupReader({ clock, loginKeys }, { dataDir: join(root, "fresh") });
  return reader({ path: join(root, "store"), ...request }, clusterName, signal).then((backup) => ({
    ...backup,
    imported,
  }));
}

describe("the leader", () => {
  test("backs up a change that recovery needs within a minute, and others after the interval", async () => {
    const { runAfter, submit, addImage } = startLeader("one");
    await runAfter(0);
    await submit({ type: "zone.create", name: "zone" });
    await runAfter(HOUR);
    expect(await stored("registry")).toHaveLength(1);
    await runAfter(5 * HOUR);
    expect(await stored("registry")).toHaveLength(2);
    await addImage("app");
    await runAfter(MINUTE);
    expect([...(await read()).state.images.keys()]).toEqual(["app+1"]);
  });

  test("uploads an image file once, and deletes it only when no kept backup of its own names it", async () => {
    const [one, other] = [startLeader("one"), startLeader("other")];
    await Promise.all([one.addImage("app"), other.addImage("app")]);
    await other.runAfter(0);
    await other.backups[Symbol.asyncDispose]();
    const foreign = [await stored("images"), await stored("registry")];
    await one.runAfter(0);
    await one.submit({ type: "zone.create", name: "first" });
    await one.runAfter(2 * DAY);
    await one.submit({ type: "image.remove", ids: ["app+1"] });
    await one.runAfter(2 * DAY);
    expect(await stored("images")).toHaveLength(2);
    await one.submit({ type: "zone.create", name: "second" });
    await one.runAfter(8 * DAY);
    expect(await stored("images")).toEqual(foreign[0]);
    expect(await stored("registry")).toEqual([...(foreign[1] ?? []), expect.stringContaining(".one")]);
  });

  test("stores lost files again within an hour, and then deletes the rest of a damaged image", async () => {
    const { runAfter, addImage, submit } = startLeader("one");
    await addImage("app");
    await runAfter(0);
    const [[image = ""], [backup = ""]] = [await stored("images"), await stored("registry")];
    await rm(join(root, "store/images", image, "file"));
    await rm(join(root, "store/registry", backup, "registry.backup"));
    await runAfter(HOUR);
    expect([await stored("images"), await stored("registry")].map(({ length }) => length)).toEqual([2, 2]);
    await submit({ type: "zone.create", name: "zone" });
    await runAfter(2 * DAY);
    expect(await stored("images")).toEqual([expect.not.stringContaining(image)]);
  });

  test("backs up the registry although an image file is lost, and reports that", async () => {
    const { runAfter, addImage, backups } = startLeader("one");
    await addImage("app");
    await rm(join(root, checksumOf("app")));
    await runAfter(0);
    expect([backups.failure, await stored("registry")]).toEqual([
      expect.stringContaining("ENOENT"),
      [expect.any(String)],
    ]);
  });

  test.each([{ isDefaultPlace: true }, { intervalMs: 0 }, { isProvisional: true }, { refusal: "disabled" }])(
    "stores nothing with %j",
    async (setting) => {
      const { runAfter, addImage } = startLeader("one", setting);
      await addImage("app");
      await runAfter(0);
      expect(await stored("")).toEqual([]);
    },
  );

  test("says that backups stay on the hosts once there is data; other hosts say nothing", async () => {
    const { runAfter, addImage, backups, role } = startLeader("one");
    await runAfter(0);
    expect(backups.gap).toBeNull();
    await addImage("app");
    expect(backups.gap).toBe("on_hosts");
    role.leader = "peer-2";
    expect(backups.gap).toBeNull();
  });

  test("stores no login key without a backup key, and nothing while that key is unreadable", async () => {
    const unreadable = startLeader("other", { encryptionKeyFile: join(root, "absent") });
    await unreadable.runAfter(0);
    expect([unreadable.backups.failure, await stored("")]).toEqual([
      expect.stringContaining("cannot be read"),
      [],
    ]);
    await startLeader("one").runAfter(0);
    const [id = ""] = await stored("registry");
    expect(await stored(join("registry", id))).toEqual(["backup.json", "registry.backup"]);
    expect((await read()).restoreLoginKeys).toBeNull();
  });
});

test("a host takes a lost image file from the store, unless it is another file", async () => {
  const { runAfter, addImage, backups: archive, registry } = startLeader("one");
  for (const text of ["app", "swapped"]) await addImage(text);
  await writeFile(join(root, checksumOf("swapped")), "something else");
  await runAfter(0);
  const transport = { self: "peer-1", request: vi.fn(), streams: new FakeStreams(), onRequest: vi.fn() };
  const store = new ImageStore({ clock }, join(root, "image-files"));
  using files = new MeshImageFiles({
    registry,
    membership: { isAlive: () => true },
    transport,
    store,
    archive,
  });
  expect(await readFile(await files.fetch(checksumOf("app"), signal), "utf8")).toBe("app");
  await expect(files.fetch(checksumOf("swapped"), signal)).rejects.toThrow("does not match the checksum");
  await expect(files.fetch(checksumOf("unknown"), signal)).rejects.toThrow("muster images upload");
});

test("an image file is not reported as lost while it is read from the store", async () => {
  const { runAfter, addImage, backups: archive, registry } = startLeader("one");
  await addImage("app");
  const transport = { self: "peer-1", request: vi.fn(), streams: new FakeStreams(), onRequest: vi.fn() };
  await using images = new RegistryImages(
    { registry, membership: { isAlive: () => true }, transport, archive, clock, log: new RecordingLog() },
    root,
  );
  images.start();
  await expect.poll(() => images.lostFiles()).toHaveLength(1);
  await runAfter(0);
  const expectNoneLost = async () => expect(await images.lostFiles()).toEqual([]);
  expect(await archive.withImageFile(checksumOf("app"), expectNoneLost, signal)).toBe(true);
  expect(await images.lostFiles()).toHaveLength(1);
});

describe("a recovery", () => {
  test("names an empty store, and the clusters of a shared one", async () => {
    await expect(read()).rejects.toThrow("has no registry backup; check");
    for (const name of ["one", "other"]) await startLeader(name).runAfter(0);
    await expect(read()).rejects.toThrow(/several clusters; choose one with --cluster.*\(one, .*\(other, /);
    await expect(read({}, "third")).rejects.toThrow("has no registry backup of the cluster third");
    expect((await read({}, "other")).head.cluster_name).toBe("other");
  });

  test("names the backup before a damaged one", async () => {
    const { runAfter, addImage } = startLeader("one");
    await runAfter(0);
    await addImage("app");
    await runAfter(MINUTE);
    const [older = "", newer = ""] = await stored("registry");
    await writeFile(join(root, "store/registry", newer, "registry.backup"), "x");
    await expect(read()).rejects.toThrow(`does not match its checksum; --backup ${older} selects`);
    expect((await read({ backup: older })).state.images.size).toBe(0);
  });

  test.runIf(HAS_AGE)(
    "with a key takes an unauthenticated backup only by its ID, or as the only one",
    async () => {
      const [encryptionKeyFile, key] = [join(root, "key"), newKey()];
      const plain = startLeader("one");
      await plain.runAfter(0);
      await plain.backups[Symbol.asyncDispose]();
      const [id = ""] = await stored("registry");
      const warning = expect.stringContaining(`backup ${id} is not authenticated`);
      expect((await read({ encryption_key: key })).warnings).toEqual([warning]);

      await writeFile(encryptionKeyFile, key);
      const { runAfter, addImage } = startLeader("one", { encryptionKeyFile });
      await addImage("app");
      await runAfter(MINUTE);
      expect((await read({ encryption_key: key })).warnings).toEqual([]);
      const path = join(root, "store/registry", id, "backup.json");
      await writeFile(path, (await readFile(path, "utf8")).replace('"index": ', '"index": 1000'));
      const { state, warnings } = await read({ encryption_key: key });
      expect([state.images.size, warnings]).toEqual([
        1,
        [expect.stringContaining(`${id} claims to be newer`)],
      ]);
      expect((await read({ encryption_key: key, backup: id })).warnings).toEqual([warning]);
      await expect(read()).rejects.toThrow("its backup.json has been changed");

      await writeFile(encryptionKeyFile, key + newKey());
      await addImage("later");
      await runAfter(MINUTE);
      await rm(path);
      await expect(read({ encryption_key: key }), "a key file from before a rotation").rejects.toThrow(
        "selects the newest one that it opens",
      );
    },
  );

  test.runIf(HAS_AGE)("gets the login keys only with the backup key, which may be replaced", async () => {
    const [encryptionKeyFile, first, second] = [join(root, "key"), newKey(), newKey()];
    await writeFile(encryptionKeyFile, first);
    const { runAfter, addImage } = startLeader("one", { encryptionKeyFile });
    await addImage("app");
    await runAfter(0);
    expect(
      spawnSync("grep", ["-rE", `${LOGIN_KEY}|muster_backup`, join(root, "store"), join(root, "one")]).status,
    ).toBe(1);
    await expect(read()).rejects.toThrow("is encrypted; give the backup key");
    await expect(read({ encryption_key: second })).rejects.toThrow("encrypted with another backup key");
    await expect(read({ encryption_key: "hunter2" })).rejects.toThrow("must contain keys from age-keygen");

    await writeFile(encryptionKeyFile, second);
    await runAfter(MINUTE);
    const { restoreLoginKeys, imported } = await read({ encryption_key: second });
    await restoreLoginKeys?.();
    expect(imported).toEqual([LOGIN_KEY]);
    expect(await stored("images"), "the first key is gone, so the file is uploaded again").toHaveLength(2);
  });
});
