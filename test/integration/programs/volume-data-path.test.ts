import { execFileSync, spawnSync } from "node:child_process";
import { truncate } from "node:fs/promises";

import { describe, expect, test } from "vitest";

import { BLOCK_BYTES, countBlocks } from "#shared/instances/block-ranges.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { VOLUME_SKIP_REASON, VolumePair, type Copy } from "#test/support/instances/volume-pair.ts";

// The programs below a volume's file system, under the faults of both copies.

const SOON = { timeout: 20_000, interval: 50 };
const WRITE = "dd if=/dev/urandom of=file bs=64k count=16 conv=fsync status=none";

const mirrored = async (...args: Parameters<typeof VolumePair.create>) =>
  (await VolumePair.create(...args)).mirror();
const areEqual = ({ owner, replica }: VolumePair): boolean =>
  spawnSync("cmp", ["--silent", owner.file, replica.file]).status === 0;
const untilFault = ({ path }: Copy, fault: string) => expect.poll(() => path.fault(), SOON).toBe(fault);

/** Starts a write that a fault holds, once the volume is mounted. */
async function heldWrite(copy: Copy, fault: () => unknown) {
  const running = copy.run(`touch first; sync -f first; echo mounted; read -r _; ${WRITE}`);
  const state = {
    isDone: false,
    ended: running.then(
      () => "written",
      () => "failed",
    ),
  };
  void state.ended.then(() => (state.isDone = true));
  await new Promise((resolve) => running.child.stdout?.once("data", resolve));
  await fault();
  running.child.stdin?.write("\n");
  return Object.assign(state, { child: running.child });
}

describe.skipIf(VOLUME_SKIP_REASON !== null)("a volume's data path", () => {
  test("parallel writers leave two equal, clean copies, and no range is taken for zeroed", async () => {
    await using pair = await mirrored();
    const { stdout } = await pair.owner.run(`
      head -c 4M /dev/urandom >/mnt/data
      for n in $(seq 8); do dd if=/mnt/data of=file$n bs=12k oflag=direct status=none & done; wait
      for n in $(seq 8); do dd if=file$n iflag=direct bs=1M status=none | cmp - /mnt/data; done
      fallocate --zero-range --length 1M file1; dd if=file1 iflag=direct bs=1M status=none | cmp --bytes=1M - /dev/zero
      ! blkdiscard --force --offset 63M --length 1M $device 2>/dev/null && echo \${device#/dev/}`);
    await using _paused = await pair.owner.path.pause(AbortSignal.timeout(SOON.timeout));
    await pair.owner.path.stop();
    expect(areEqual(pair)).toBe(true);
    execFileSync("/sbin/e2fsck", ["-fn", pair.replica.file], { stdio: "ignore" });
    expect(stdout).toMatch(/^loop\d+\n$/);
  });

  test.each([
    ["stopped", (replica: Copy) => replica.signal("qemu-nbd", "SIGSTOP")],
    ["full", (replica: Copy) => replica.refuseWrites("qemu-nbd")],
    ["gone", (replica: Copy) => replica.path.stop()],
  ])(
    "with the replica %s, a write waits until the owner goes on alone, which records what it changes",
    async (_, fault) => {
      await using pair = await mirrored();
      const { owner, replica, size } = pair;
      const write = await heldWrite(owner, () => fault(replica));
      await untilFault(owner, "replica");
      expect(write.isDone).toBe(false);
      await owner.path.replace({ mode: "alone", size, tracksChanges: true });
      expect(await write.ended).toBe("written");
      await replica.path.stop();
      await using _paused = await owner.path.pause(AbortSignal.timeout(SOON.timeout));
      const changes = (await owner.path.changes()) ?? [];
      expect(countBlocks(changes) * BLOCK_BYTES).toBeLessThan(8 * 2 ** 20);
      for (const [from, to] of changes)
        execFileSync("dd", [
          `if=${owner.file}`,
          `of=${replica.file}`,
          `bs=${BLOCK_BYTES}`,
          `skip=${from}`,
          `seek=${from}`,
          `count=${to - from}`,
          "conv=notrunc",
          "status=none",
        ]);
      expect(areEqual(pair)).toBe(true);
    },
  );

  test("a failing disk of the owner is distinguished from a failing replica", async () => {
    await using pair = await mirrored();
    const write = await heldWrite(pair.owner, () => pair.owner.refuseWrites("qemu-storage-daemon"));
    await untilFault(pair.owner, "own");
    expect(write.isDone).toBe(false);
  });

  test("killed daemons of either copy are replaced below the file system, but the record of changes is gone", async () => {
    await using pair = await mirrored();
    const { owner, replica, size } = pair;
    for (const fault of [
      () => owner.signal("qemu-storage-daemon", "SIGKILL"),
      () => replica.signal("qemu-nbd", "SIGKILL"),
    ])
      expect(await (await heldWrite(owner, fault)).ended).toBe("written");
    await owner.path.replace({ mode: "alone", size, tracksChanges: true });
    expect(await (await heldWrite(owner, () => owner.signal("qemu-storage-daemon", "SIGKILL"))).ended).toBe(
      "written",
    );
    await owner.path.adopt();
    expect(await owner.path.changes()).toBeNull();
  });

  test("reads need no replica, and a writer that waits for one ends with the volume", async () => {
    await using pair = await mirrored();
    const { owner, replica } = pair;
    const write = await heldWrite(owner, async () => {
      replica.signal("qemu-nbd", "SIGSTOP");
      await owner.run("dd if=$device of=/dev/null bs=1M count=64 iflag=direct");
    });
    await untilFault(owner, "replica");
    await owner.path.stop();
    expect(await write.ended).toBe("failed");
  });

  test.runIf(IS_EXTENDED)(
    "an owner whose replica has been taken over completes no write, and ends without an agent",
    async () => {
      await using pair = await mirrored();
      const write = await heldWrite(pair.owner, async () => {
        await pair.replica.path.stop();
        await pair.replica.start({ mode: "plain", size: pair.size });
      });
      expect([await write.ended, pair.owner.path.isAlive()]).toEqual(["failed", false]);
      expect((await pair.replica.run("ls")).stdout).toBe("first\nlost+found\n");
    },
  );

  test.runIf(IS_EXTENDED)(
    "a volume that is only read, without a pause, is not taken for stuck",
    { timeout: 120_000 },
    async () => {
      await using pair = await mirrored();
      await pair.owner.run(`for _ in $(seq 16); do
        (while ((SECONDS < 65)); do dd if=$device of=/dev/null bs=4k iflag=direct status=none; done) &
      done; wait`);
      expect(pair.owner.path.isAlive()).toBe(true);
    },
  );

  test.each(["nbdfuse", "nbdkit", "volume-copy.sh"])(
    "the volume ends with %s, and starts again",
    async (program) => {
      await using pair = await mirrored();
      await pair.owner.run(`${WRITE}; cp file copy; sync -f copy`);
      pair.owner.signal(program, "SIGKILL");
      await expect.poll(() => pair.owner.path.isAlive(), SOON).toBe(false);
      await pair.owner.path.stop();
      await pair.mirror();
      await pair.owner.run("cmp file copy");
    },
  );

  test("a file gets no second device while the first has a user", async () => {
    await using pair = await VolumePair.create();
    const plain = { mode: "plain", size: pair.size } as const;
    await pair.owner.start(plain);
    const write = await heldWrite(pair.owner, () =>
      pair.owner.path.stop().then(() => expect(pair.owner.start(plain)).rejects.toThrow("still mounted")),
    );
    await write.ended;
    await pair.owner.start(plain);
  });

  test("a small volume that grows gets an inode for every 8 KiB, as a large one does", async () => {
    await using pair = await VolumePair.create(16);
    execFileSync("/sbin/resize2fs", [pair.owner.file, "1G"], { stdio: "ignore" });
    const header = execFileSync("/sbin/dumpe2fs", ["-h", pair.owner.file], {
      encoding: "utf8",
      stdio: "pipe",
    });
    expect(header).toMatch(/^Inode count: +131072$/m);
  });

  test("a file system with small blocks is served, and grows on the same device", async () => {
    await using pair = await mirrored(32, (file) =>
      execFileSync("/sbin/mke2fs", ["-q", "-t", "ext4", "-b", "1024", file]),
    );
    const { owner, replica } = pair;
    for (const { file } of [owner, replica]) await truncate(file, 128 * 2 ** 20);
    await owner.path.replace(await pair.openReplica(128));
    expect(await owner.path.fileSystem({ to: "grow", size: 128 })).toBe("");
    await owner.run("head -c 100M /dev/zero >file; sync -f file");
    expect(await owner.path.fileSystem({ to: "measure" })).toMatch(/^1024 1\d{5} /);
  });
});
