import { execFile, execFileSync, spawnSync } from "node:child_process";
import { randomBytes, randomInt, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { mkdir, mkdtempDisposable, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { formatVolume } from "#agent/instances/drivers/container/ext4-disks.ts";
import type { Setup } from "#agent/instances/volumes/copy-interface.ts";
import { StockDataPath } from "#agent/instances/volumes/data-path.ts";
import { volumeRootOf } from "#agent/instances/volumes/volume-root.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { VOLUME_USER } from "#agent/privileged/volumes/commands.ts";

const DEVICE_SCRIPT = join(import.meta.dirname, "../../../agent/privileged/volumes/volume-device.sh");

export const VOLUME_SKIP_REASON =
  process.getuid?.() === 0 &&
  spawnSync("sh", ["-c", "which nbdfuse nbdkit qemu-storage-daemon && ls /dev/fuse /dev/loop-control"])
    .status === 0
    ? null
    : "volumes need root, FUSE, loop devices and what .ci/setup installs";

/** One copy of a volume, with the programs that serve it. */
export class Copy implements AsyncDisposable {
  readonly path: StockDataPath;
  readonly directory: string;
  readonly file: string;

  constructor(directory: string) {
    [this.directory, this.file] = [directory, join(directory, "disk")];
    const deps = { root: volumeRootOf(null), fileOf: () => this.file, onFault: () => undefined };
    this.path = new StockDataPath(deps, { name: randomUUID(), directory });
  }

  start(setup: Setup): Promise<void> {
    return this.path.start({} as Volume, setup);
  }

  /** Runs a script in the mounted file system, with its device in `$device`. */
  run(script: string) {
    const mounted = `. ${DEVICE_SCRIPT}; device=$(deviceOf $0); mount -t tmpfs test /mnt; mountVolume $0 /mnt/volume; cd /mnt/volume; ${script}`;
    return promisify(execFile)("unshare", ["--mount", "bash", "-ec", mounted, this.path.name], {
      killSignal: "SIGKILL",
    });
  }

  /** Returns the pids of the programs of this name that serve the copy. */
  pidsOf(program: string): number[] {
    const leader = (JSON.parse(readFileSync(join(this.directory, "muster.pid"), "utf8")) as { pid: number })
      .pid;
    const found = spawnSync(
      "pgrep",
      ["--session", String(leader), "--full", `^(perl |/bin/bash \\S*)?${program}`],
      { encoding: "utf8" },
    );
    return found.stdout.split("\n").filter(Boolean).map(Number);
  }

  signal(program: string, signal: NodeJS.Signals): void {
    const pids = this.pidsOf(program);
    if (pids.length === 0) throw new Error(`${program} does not run`);
    for (const pid of pids) process.kill(pid, signal);
  }

  /** Makes a program's writes fail, as on a full disk. */
  refuseWrites(program: string): void {
    for (const pid of this.pidsOf(program))
      execFileSync("prlimit", ["--fsize=1", "--pid", String(pid)], { uid: VOLUME_USER, gid: 0 });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.path.stop();
  }
}

/** Two equal copies of a new volume on this machine. */
export class VolumePair implements AsyncDisposable {
  readonly owner: Copy;
  readonly replica: Copy;
  readonly size: number;
  readonly #stack: AsyncDisposableStack;

  private constructor(root: string, size: number, stack: AsyncDisposableStack) {
    this.owner = stack.use(new Copy(join(root, "owner")));
    this.replica = stack.use(new Copy(join(root, "replica")));
    [this.size, this.#stack] = [size, stack];
  }

  static async create(size = 64, format: (file: string) => unknown = formatVolume): Promise<VolumePair> {
    const stack = new AsyncDisposableStack();
    const pair = new VolumePair(
      stack.use(await mkdtempDisposable("/var/tmp/muster-volume-")).path,
      size,
      stack,
    );
    for (const { directory } of [pair.owner, pair.replica]) await mkdir(directory);
    await writeFile(pair.owner.file, "");
    await truncate(pair.owner.file, size * 2 ** 20);
    await format(pair.owner.file);
    execFileSync("cp", ["--sparse=always", pair.owner.file, pair.replica.file]);
    return pair;
  }

  /** Serves the replica with a new key, and returns the owner's setup for it. */
  async openReplica(size = this.size): Promise<Extract<Setup, { mode: "mirrored" }>> {
    const address = { host: `127.${randomInt(1, 255)}.${randomInt(255)}.1`, port: randomInt(10_000, 19_000) };
    const session = { size, epoch: 1, ...address, key: randomBytes(32).toString("hex") };
    await this.replica.path.stop();
    await this.replica.start({ mode: "replica", ...session });
    return { mode: "mirrored", ...session };
  }

  async mirror(): Promise<this> {
    await this.owner.start(await this.openReplica());
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync();
  }
}
