import { mkdir, mkdtempDisposable, readdir, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";

import { expect, test, vi } from "vitest";

import { BackupSchedule } from "#agent/instances/backups/backup-schedule.ts";
import { DirectoryStore } from "#agent/lib/backup-store/directory-store.ts";
import { InstanceBackups } from "#agent/instances/backups/instance-backups.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { addVolume } from "#test/support/instances/volume-records.ts";
import { PauseTooLong } from "#agent/instances/drivers/write-pause.ts";
import { SnapshotInterrupted } from "#agent/instances/drivers/snapshot-interrupted.ts";

const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];

/** Builds a registry whose VM `i-1` is on this host, and `i-2` on another. Both have a backup every two hours. */
function setUp() {
  const [clock, log] = [new FakeClock(), withHosts(2)];
  for (const n of [1, 2]) {
    const spec = makeInstanceSpec(n, {
      kind: "vm",
      backup_interval_h: 2,
      nics: [],
      disk_template: "file",
      disks: [{ uuid: `d-${n}`, name: null, size: 128 }],
    });
    log.must({ type: "instance.create", ...spec, nics: [], host: `peer-${n}` });
    log.must({ type: "instance.made", uuid: spec.uuid });
  }
  const registry = new LocalRegistry({ clock });
  registry.replace(log.state);
  return { clock, registry, log: new RecordingLog(), self: "peer-1", onChange: () => undefined };
}

/** Starts a schedule whose attempts throw `errors` and then succeed, and records each attempt's minute. */
async function startSchedule(deps: ReturnType<typeof setUp>, newestMs: number | null, errors: Error[] = []) {
  const [attempts, startMs] = [[] as string[], deps.clock.now()];
  const schedule = new BackupSchedule({
    ...deps,
    newestOf: async () => newestMs,
    finalErrorOf: () => undefined,
    isPaused: () => false,
    prune: async () => undefined,
    backUp: async (uuid) => {
      attempts.push(`${uuid} ${Math.floor((deps.clock.now() - startMs) / MINUTE)}`);
      const error = errors.shift();
      if (error !== undefined) throw error;
      return { at: deps.clock.now() };
    },
  });
  schedule.start();
  await setImmediate();
  return { schedule, attempts };
}

test("a host backs up its own VMs at their interval, counted from the newest stored backup", async () => {
  const deps = setUp();
  const { attempts } = await startSchedule(deps, deps.clock.now() - HOUR);
  await deps.clock.advance(4 * HOUR);
  expect(attempts).toEqual(["i-1 60", "i-1 180"]);
});

test("a host backs up the named volumes that it owns daily, and not those whose replica it keeps", async () => {
  const [deps, log] = [setUp(), withHosts(2)];
  addVolume(log, "owned", { replica: ["peer-2", "mirrored"] });
  addVolume(log, "replicated", { host: "peer-2", replica: ["peer-1", "mirrored"] });
  deps.registry.replace(log.state);
  const { attempts } = await startSchedule(deps, deps.clock.now() - 23 * HOUR);
  await deps.clock.advance(2 * HOUR);
  expect(attempts).toEqual(["v-owned 60"]);
});

test("a failed backup is reported and repeated after 15 minutes, an interrupted one at once and silently", async () => {
  const deps = setUp();
  const { schedule, attempts } = await startSchedule(deps, null, [
    new SnapshotInterrupted(),
    new Error("full"),
  ]);
  await deps.clock.advance(1000);
  expect(schedule.errorOf("i-1")).toBeUndefined();
  await deps.clock.advance(MINUTE);
  expect(schedule.errorOf("i-1")).toBe("full");
  await deps.clock.advance(HOUR);
  expect([attempts, schedule.errorOf("i-1")]).toEqual([["i-1 0", "i-1 0", "i-1 15"], undefined]);
});

test("a backup whose pause was too long stays reported, and pauses the instance again only after a day", async () => {
  const deps = setUp();
  const { schedule, attempts } = await startSchedule(deps, null, [new PauseTooLong(30)]);
  await deps.clock.advance(DAY - HOUR);
  expect([attempts, schedule.errorOf("i-1")]).toEqual([["i-1 0"], expect.stringContaining("more than 30 s")]);
  await deps.clock.advance(2 * HOUR);
  expect([attempts[1], schedule.errorOf("i-1")]).toEqual(["i-1 1440", undefined]);
});

test("a backup that is always interrupted is reported", async () => {
  const deps = setUp();
  const restarts = Array.from({ length: 100 }, () => new SnapshotInterrupted("the VM has restarted"));
  const { schedule } = await startSchedule(deps, null, restarts);
  await deps.clock.advance(2 * MINUTE);
  expect(schedule.errorOf("i-1")).toBe("the VM has restarted");
});

test("no scheduled backup starts while a job may be replacing the VM's disks", async () => {
  const deps = setUp();
  const job = { id: 1, status: "running", endedAt: null, locks: [{ object: "instances/i-1" }] };
  deps.registry.state.jobs.set(1, job as never);
  const { attempts } = await startSchedule(deps, null);
  await deps.clock.advance(HOUR);
  expect(attempts).toEqual([]);
});

test("a host that has rejected its backup settings reports that instead of backing up a VM", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-backups-"));
  const transport = { self: "peer-1", request: vi.fn(), onRequest: vi.fn() };
  const setting = { place: directory.path, dataDir: directory.path, keepMs: DAY, refusal: "disabled" };
  const { schedule } = new InstanceBackups({ ...setUp(), transport } as never, setting);
  schedule.start();
  await expect.poll(() => schedule.errorOf("i-1"), { timeout: 60_000 }).toBeDefined();
  expect(schedule.errorOf("i-1")).toBe("disabled");
});

test("a deleted VM's scheduled backups expire, except the newest; snapshots and other clusters' backups stay", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-backups-"));
  const deps = setUp();
  const { state } = deps.registry;
  state.instances.clear();
  const store = async (days: number, job: number | null, tag = ""): Promise<string> => {
    const origin = { at: deps.clock.now() - days * DAY, host: nameOf(state, deps.self), node: "gone" };
    const id = newBackupId(state, origin, new Set()).replace(new RegExp(`.{${tag.length}}$`), tag);
    const contents = { bytes: 0, sha256: "", files: [], guest: "frozen", disks: [], spec: {} };
    const manifest = { version: 1, id, ...origin, job, instance: "i-9", name: "gone", ...contents };
    await mkdir(join(directory.path, "instances", id), { recursive: true });
    await writeFile(join(directory.path, "instances", id, "backup.json"), JSON.stringify(manifest));
    return id;
  };
  const kept = [await store(40, 7), await store(30, null, "other"), await store(10, null)];
  await store(20, null);
  const transport = { self: deps.self, request: vi.fn(), onRequest: vi.fn() };
  const setting = { place: directory.path, dataDir: directory.path, keepMs: 7 * DAY };
  const backups = new InstanceBackups({ ...deps, transport } as never, setting);
  backups.start();
  using listing = vi.spyOn(DirectoryStore.prototype, "list");
  for (const obstacle of [{ refusal: "disabled" }, { isProvisional: true }]) {
    backups.configure({ ...setting, ...obstacle });
    await setImmediate();
    await deps.clock.advance(7 * HOUR);
    expect(listing, "nothing expires under settings that may be wrong").not.toHaveBeenCalled();
  }
  backups.configure(setting);
  await setImmediate();
  await deps.clock.advance(6 * HOUR);
  await expect.poll(() => readdir(join(directory.path, "instances")), { timeout: 60_000 }).toEqual(kept);
});
