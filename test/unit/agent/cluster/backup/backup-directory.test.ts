import {
  appendFileSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  mkdtempSync,
} from "node:fs";
import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { BackupDirectory } from "#agent/cluster/backup/backup-directory.ts";
import type { PackedBackup } from "#agent/cluster/backup/serialization.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import {
  BACKUP_BYTES_MAX,
  backupName,
  formatBackupHeader,
  checksummedHeader,
} from "#shared/contract/registry-backup-format.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { BACKUPS_RETAINED } from "#shared/lib/limits.ts";
import { epochMs } from "#shared/lib/time.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";
import { syncsDuring } from "#test/support/fsync-recorder.ts";

// Checks that only complete, usable files count as backups and that other files are left untouched. Uses real
// directories, and a fake wall clock because file names and ages derive from it.

const IDENTITY: ClusterIdentity = { clusterId: "cluster-1", incarnation: 1, uid: 1, contacts: [] };

let base: string;
let persistent: string;
let wall: number;
let log: RecordingLog;
let registry: RegistryLog;

beforeEach(() => {
  base = mkdtempSync(join(tmpdir(), "muster-backup-"));
  persistent = join(base, "persist");
  mkdirSync(persistent);
  mkdirSync(join(base, "tmp"));
  wall = Date.UTC(2026, 10, 21, 19, 30);
  log = new RecordingLog();
  registry = new RegistryLog();
  registry.must(makeCluster());
  registry.must({ type: "zone.create", name: "hall ä" });
});
afterEach(() => rmSync(base, { recursive: true, force: true }));

function createBackupDirectory(host = "host-1"): BackupDirectory {
  const image = new SystemClock();
  const clock: Clock = {
    now: () => epochMs(wall),
    monotonicMs: () => image.monotonicMs(),
    sleep: (ms, signal) => image.sleep(ms, signal),
    every: (ms, callback) => image.every(ms, callback),
  };
  const paths = { persistent, ephemeral: join(base, "tmp"), bigstore: null };
  return new BackupDirectory(
    { inventory: { paths: () => paths }, clock, log },
    { host, softwareVersion: "1.2.3" },
  );
}

/** Changes the registry and advances the wall clock by an hour. */
function changeStateAndAdvance(): void {
  registry.must({ type: "zone.rename", id: 1, name: `hall ${registry.state.index}` });
  wall += 3_600_000;
}

function files(): string[] {
  return readdirSync(join(persistent, "backups")).toSorted();
}

async function rejectionOf(work: Promise<unknown>): Promise<AppError> {
  const error: unknown = await work.then(
    () => new Error("was not refused"),
    (reason: unknown) => reason,
  );
  if (error instanceof AppError) return error;
  throw error;
}

describe("a backup", () => {
  test("is an owner-only file named by cluster, time and index, and restores the same state", async () => {
    const directory = createBackupDirectory();
    const { path, head } = await directory.save(registry.state, IDENTITY);
    expect(files()).toEqual([`muster-test-20261121T193000Z-${registry.state.index}.backup`]);
    expect(statSync(path).mode & 0o777).toBe(0o600);
    expect(statSync(join(persistent, "backups")).mode & 0o777).toBe(0o700);
    expect(head).toMatchObject({
      cluster_id: "cluster-1",
      cluster_name: "test",
      host: "host-1",
      index: 2,
      term: 1,
    });
    const [line = ""] = readFileSync(path, "utf8").split("\n");
    expect(JSON.parse(line)).toEqual(head);
    const read = await directory.read(path);
    expect(read.head).toEqual(head);
    expect(encodeState(read.state)).toBe(encodeState(registry.state));
    expect(readFileSync(path)).toEqual((await directory.pack(registry.state, IDENTITY)).bytes);
    expect([directory.lastSuccessAt, directory.failures]).toEqual([wall, 0]);
  });

  test("is fsynced before the rename, and its directory after it", async () => {
    const directory = createBackupDirectory();
    const backups = join(persistent, "backups");
    const draft = join(backups, ".muster-host-1.draft");
    const first = await syncsDuring(() => directory.save(registry.state, IDENTITY));
    const [name = ""] = files();
    expect(first).toEqual([
      { path: persistent, holds: ["backups"] },
      { path: draft, holds: statSync(join(backups, name)).size },
      { path: backups, holds: [name] },
    ]);
    changeStateAndAdvance();
    const second = await syncsDuring(() => directory.save(registry.state, IDENTITY));
    expect(second.map(({ path }) => path)).toEqual([draft, backups]);
    expect(second[1]?.holds).toEqual(files());
  });

  test("captures the state at the time of the call", async () => {
    const directory = createBackupDirectory();
    const saving = directory.save(registry.state, IDENTITY);
    registry.must({ type: "zone.create", name: "later" });
    const { path } = await saving;
    expect((await directory.read(path)).state.zones.size).toBe(1);
  });

  test("of a large registry is verified in a worker thread", async () => {
    const directory = createBackupDirectory();
    const cfg = { filler: "x".repeat(60_000) };
    for (let n = 2; n < 10; n += 1) {
      const uuid = `00000000-0000-4000-8000-00000000000${n}`;
      registry.must({ type: "member.add", member: makeMember(n, { uuid }) });
      registry.must({ type: "node.register", uuid, zone_id: 1, uri: `h${n}:1`, cfg });
    }
    const { head, path } = await directory.save(registry.state, IDENTITY);
    expect(head.bytes).toBeGreaterThan(400_000);
    expect((await directory.read(path)).state.nodes.size).toBe(8);
  });

  test("is found by absolute path or relative to the persistent, backups or ephemeral directory", async () => {
    const directory = createBackupDirectory();
    const { path, head } = await directory.save(registry.state, IDENTITY);
    const name = backupName(head);
    expect((await directory.read(name)).path).toBe(path);
    expect((await directory.read(join("backups", name))).path).toBe(path);
    writeFileSync(join(base, "tmp", "other"), readFileSync(path));
    expect((await directory.read("other")).path).toBe(join(base, "tmp", "other"));
    writeFileSync(join(persistent, "other"), readFileSync(path));
    expect((await directory.read("other")).path).toBe(join(persistent, "other"));
    const missing = await rejectionOf(directory.read("nowhere"));
    expect([missing.kind, missing.message]).toEqual([
      "path_error",
      `nowhere: backup file not found; tried ${persistent}/nowhere, ${persistent}/backups/nowhere, ${base}/tmp/nowhere; specify a backup that the agent's user can read`,
    ]);
    const absolute = await rejectionOf(directory.read("/nowhere"));
    expect([absolute.message, absolute.facts]).toEqual([
      "/nowhere: ENOENT: no such file or directory; specify a backup that the agent's user can read",
      { path: "/nowhere", cause: "ENOENT: no such file or directory", errno: "ENOENT" },
    ]);
  });
});

describe("rejects an invalid backup with a `recovery_filename` error", () => {
  test("a flipped bit at any offset", async () => {
    const directory = createBackupDirectory();
    const { path } = await directory.save(registry.state, IDENTITY);
    const good = readFileSync(path);
    const copy = join(base, "copy");
    const lineEnd = good.indexOf("\n");
    // Corrupt every header byte, since a single field could go unchecked, and a sample of the body.
    const offsets = [...good.keys()].filter(
      (at) => at <= lineEnd + 1 || at % 97 === 0 || at === good.length - 1,
    );
    for (const at of offsets) {
      const bytes = Buffer.from(good);
      bytes[at] = (bytes[at] ?? 0) ^ 1;
      writeFileSync(copy, bytes);
      const error = await rejectionOf(directory.read(copy));
      expect([at, error.kind, error.facts]).toMatchObject([
        at,
        "config_error",
        { field: "recovery_filename" },
      ]);
    }
    writeFileSync(copy, good);
    await directory.read(copy);
  });

  test("a truncated file, trailing bytes, or a file that is not a backup", async () => {
    const directory = createBackupDirectory();
    const { path, head } = await directory.save(registry.state, IDENTITY);
    const good = readFileSync(path);
    const copy = join(base, "copy");
    const readError = async (bytes: Buffer | string): Promise<string> => {
      writeFileSync(copy, bytes);
      return (await rejectionOf(directory.read(copy))).message.replace(copy, "FILE");
    };
    expect(await readError(good.subarray(0, good.length - 1))).toBe(
      `recovery_filename: FILE is damaged: it has ${head.bytes - 1} bytes of data, but its header specifies ${head.bytes}; use another backup`,
    );
    expect(await readError(Buffer.concat([good, Buffer.from("\n")]))).toMatch(
      / bytes of data, but its header/,
    );
    const changed = Buffer.from(good);
    changed[changed.length - 2] = 0x20;
    expect(await readError(changed)).toBe(
      "recovery_filename: FILE is damaged: its checksum is wrong; use another backup",
    );
    expect(await readError("")).toMatch(/^recovery_filename: FILE is not a muster backup/);
    expect(await readError('{"a":1}\n{}')).toMatch(/^recovery_filename: FILE is not a muster backup/);
    expect(await readError('{"muster_backup":2}\n')).toBe(
      "recovery_filename: FILE has backup format 2, but this version of muster reads only format 1; upgrade muster",
    );
    expect((await rejectionOf(directory.read(base))).message).toBe(
      `recovery_filename: ${base} is not a regular file`,
    );
    // The oversized file is sparse and never read, so it uses no disk space.
    truncateSync(copy, BACKUP_BYTES_MAX + 1);
    expect((await rejectionOf(directory.read(copy))).message).toContain(`${copy} is too large for a backup`);
    const pipe = join(base, "pipe");
    execFileSync("mkfifo", [pipe]);
    expect((await rejectionOf(directory.read(pipe))).message).toBe(
      `recovery_filename: ${pipe} is not a regular file`,
    );
  });

  test("a valid checksum with no cluster, a mismatched header or inconsistent state", async () => {
    const directory = createBackupDirectory();
    const copy = join(base, "copy");
    const readError = async (content: string | Promise<PackedBackup>): Promise<string> => {
      writeFileSync(copy, typeof content === "string" ? content : (await content).bytes);
      return (await rejectionOf(directory.read(copy))).message.replace(copy, "FILE");
    };
    expect(await readError(directory.pack(new RegistryLog().state, IDENTITY))).toBe(
      "recovery_filename: FILE cannot be used: it holds no cluster",
    );
    expect(await readError(directory.pack(registry.state, { ...IDENTITY, clusterId: "cluster-2" }))).toBe(
      "recovery_filename: FILE cannot be used: its header does not match its contents",
    );
    const { head, bytes } = await directory.pack(registry.state, IDENTITY);
    const body = bytes.toString("utf8", bytes.indexOf("\n") + 1);
    for (const claim of [{ index: 7 }, { term: 7 }, { cluster_name: "another" }]) {
      const claimed = { ...head, ...claim };
      const sha256 = createHash("sha256").update(checksummedHeader(claimed)).update(body).digest("hex");
      expect(await readError(`${formatBackupHeader({ ...claimed, sha256 })}\n${body}`)).toBe(
        "recovery_filename: FILE cannot be used: its header does not match its contents",
      );
    }
    expect(await readError(`${JSON.stringify(head, null, 1).replaceAll("\n", "")}\n${body}`)).toBe(
      "recovery_filename: FILE is damaged: its header line was modified",
    );
    registry.state.nextZoneId = 1;
    expect(await readError(directory.pack(registry.state, IDENTITY))).toMatch(
      /FILE cannot be used: the snapshot is damaged/,
    );
  });
});

describe("the backup directory", () => {
  test("retains this host's newest backups of this cluster and leaves other files alone", async () => {
    const directory = createBackupDirectory();
    const foreign = join(persistent, "backups");
    await createBackupDirectory("host-2").save(registry.state, IDENTITY);
    changeStateAndAdvance();
    const other = new RegistryLog();
    other.must({ ...makeCluster(), cluster_id: "cluster-2", name: "other" } as never);
    await directory.save(other.state, { ...IDENTITY, clusterId: "cluster-2" });
    writeFileSync(join(foreign, "muster-test-20200101T000000Z-1.backup"), "not one of ours\n");
    writeFileSync(join(foreign, "notes.txt"), "mine");
    mkdirSync(join(foreign, "muster-test-20200101T000000Z-2.backup"));
    const before = files();
    const saved: string[] = [];
    for (let i = 0; i < BACKUPS_RETAINED + 2; i += 1) {
      changeStateAndAdvance();
      saved.push(backupName((await directory.save(registry.state, IDENTITY)).head));
    }
    const left = new Set(files());
    expect(saved.filter((name) => left.has(name))).toEqual(saved.slice(-BACKUPS_RETAINED));
    for (const name of before) expect([name, left.has(name)]).toEqual([name, true]);
    expect(left.size).toBe(before.length + BACKUPS_RETAINED);
  });

  test("retains the newest backups even if the clock goes backwards", async () => {
    const directory = createBackupDirectory();
    const saved: string[] = [];
    for (let i = 0; i < BACKUPS_RETAINED + 1; i += 1) {
      registry.must({ type: "zone.rename", id: 1, name: `hall ${i}` });
      wall -= 3_600_000;
      saved.push(backupName((await directory.save(registry.state, IDENTITY)).head));
    }
    expect(files()).toEqual(saved.slice(1).toSorted());
    const newest = (await createBackupDirectory().newest("cluster-1"))?.head;
    expect([newest?.index, newest?.taken_at_ms]).toEqual([registry.state.index, wall]);
    expect(directory.lastSuccessAt).toBe(wall);
    const later = createBackupDirectory();
    expect(later.lastSuccessAt).toBeNull();
    await later.newest("cluster-1");
    expect(later.lastSuccessAt).toBe(wall);
  });

  test("retains the first of several backups with identical content", async () => {
    const directory = createBackupDirectory();
    const { path } = await directory.save(registry.state, IDENTITY);
    for (let i = 0; i < 3 * BACKUPS_RETAINED; i += 1) {
      wall += 1000;
      await directory.save(registry.state, IDENTITY);
    }
    expect(files()).toHaveLength(BACKUPS_RETAINED);
    await directory.read(path);
  });

  test("never prunes backups of an earlier or later incarnation", async () => {
    const directory = createBackupDirectory();
    const { path: former } = await directory.save(registry.state, IDENTITY);
    for (const incarnation of [2, 1]) {
      for (let i = 0; i < 2 * BACKUPS_RETAINED; i += 1) {
        changeStateAndAdvance();
        await directory.save(registry.state, { ...IDENTITY, incarnation });
      }
      if (incarnation === 2) await directory.read(former);
    }
    expect(files()).toHaveLength(2 * BACKUPS_RETAINED);
  });

  test("retains the backup just written even if others have a higher index", async () => {
    const directory = createBackupDirectory();
    const older = new RegistryLog();
    older.must(makeCluster());
    for (let i = 0; i < BACKUPS_RETAINED; i += 1) {
      changeStateAndAdvance();
      await directory.save(registry.state, IDENTITY);
    }
    const { path } = await directory.save(older.state, IDENTITY);
    expect(files()).toHaveLength(BACKUPS_RETAINED);
    await directory.read(path);
  });

  test("ignores a partial file left by a crash and removes it on the next save", async () => {
    const directory = createBackupDirectory();
    const { path } = await directory.save(registry.state, IDENTITY);
    // The truncated backup keeps a complete header, so a header check alone would accept it.
    const half = readFileSync(path).subarray(0, -10);
    rmSync(path);
    writeFileSync(join(persistent, "backups", ".muster-host-1.draft"), half);
    expect(await directory.newest("cluster-1")).toBeNull();
    await directory.save(registry.state, IDENTITY);
    expect(files()).toEqual([backupName((await directory.newest("cluster-1"))!.head)]);
  });

  test("reports unusable storage as `path_error`, counts the failure and leaves no file", async () => {
    const directory = createBackupDirectory();
    rmSync(persistent, { recursive: true });
    const gone = await rejectionOf(directory.save(registry.state, IDENTITY));
    expect([gone.kind, gone.message]).toEqual([
      "path_error",
      expect.stringMatching(
        /\.backup: ENOENT: no such file or directory; make sure that the directory is writable by the agent's user/,
      ) as string,
    ]);
    expect(gone.facts).toMatchObject({ errno: "ENOENT" });
    mkdirSync(persistent);
    appendFileSync(join(persistent, "backups"), "a file in the way");
    expect((await rejectionOf(directory.save(registry.state, IDENTITY))).kind).toBe("path_error");
    expect([directory.lastSuccessAt, directory.failures]).toEqual([null, 2]);
    expect(directory.failure).toContain("make sure that the directory is writable by the agent's user");
    rmSync(join(persistent, "backups"));
    await directory.save(registry.state, IDENTITY);
    expect(directory.failure).toBeNull();
    expect(files()).toHaveLength(1);
  });

  test("discards a backup that fails read-back verification", async () => {
    const directory = createBackupDirectory();
    registry.state.nextZoneId = 1;
    const error = await rejectionOf(directory.save(registry.state, IDENTITY));
    expect([error.kind, error.message]).toEqual([
      "path_error",
      expect.stringMatching(
        /: backup verification failed: the file cannot be used: the snapshot is damaged/,
      ) as string,
    ]);
    expect([files(), directory.failures]).toEqual([[], 1]);
  });

  test("serializes concurrent saves", async () => {
    const directory = createBackupDirectory();
    const first = directory.save(registry.state, IDENTITY);
    changeStateAndAdvance();
    const second = directory.save(registry.state, IDENTITY);
    const paths = (await Promise.all([first, second])).map(({ path }) => path);
    for (const path of paths) await directory.read(path);
    expect(files()).toHaveLength(2);
  });
});
