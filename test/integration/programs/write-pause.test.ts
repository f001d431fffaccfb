import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtempDisposable, readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { describe, expect, test } from "vitest";

import { SnapshotInterrupted } from "#agent/instances/drivers/snapshot-interrupted.ts";
import { pauseProcess, PauseTooLong } from "#agent/instances/drivers/write-pause.ts";
import type { PauseTarget } from "#agent/ports/privileged.ts";
import { STALL_S } from "#agent/privileged/stall-guard.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";

const CAN_MOUNT = process.getuid?.() === 0;
const RESUME_MS_MAX = 20_000;
const { signal } = new AbortController();

/** Each count goes to `$COUNTER`, and then to `progress`. The writer is a grandchild in a session of its own. */
const WRITER = `setsid sh -c 'while n=$((n + 1)); do echo $n 1<>$COUNTER; echo $n 1<>progress; done' & echo $! >writer; wait`;
/** Mounts a disk as container.sh does. */
const MOUNT = `truncate -s 16M disk; /sbin/mke2fs -q -t ext4 disk; mount -t tmpfs bundle /run; mkdir /run/disk0
  mount -o loop disk /run/disk0`;

async function startWorkload(kind: "program" | "container") {
  await using stack = new AsyncDisposableStack();
  const { path } = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-pause-")));
  const home = join(path, "home");
  await mkdir(home);
  const [command = "", ...args] =
    kind === "program"
      ? ["sh", "-c", `COUNTER=${home}/n; export COUNTER; ${WRITER}`]
      : ["unshare", "--mount", "sh", "-ec", `${MOUNT}; export COUNTER=/run/disk0/n; ${WRITER}`];
  const child = spawn(command, args, { cwd: path, detached: true, stdio: "ignore" });
  const numberIn = async (name: string) => Number(await readFile(join(path, name), "utf8").catch(() => 0));
  const untilAbove = (count: number) =>
    expect.poll(() => numberIn("progress"), { timeout: RESUME_MS_MAX }).toBeGreaterThan(count);
  await untilAbove(0);
  await expect.poll(() => numberIn("writer")).toBeGreaterThan(0);
  const writer = await numberIn("writer");
  const exited = once(child, "exit");
  stack.defer(async () => {
    process.kill(writer, "SIGKILL");
    await exited;
  });
  const target: PauseTarget = kind === "program" ? { home } : { disks: 1 };
  const owned = stack.move();
  return {
    child,
    home,
    /** Resolves once the writer is stopped, or waits for a frozen file system. Returns its count. */
    async untilBlocked(): Promise<number> {
      await expect.poll(() => readFile(`/proc/${writer}/stat`, "utf8")).toMatch(/\) [TD] /);
      return numberIn("progress");
    },
    untilAbove,
    /** Like `untilAbove`, but blocks this process. */
    stallUntilAbove(count: number): void {
      const script = `until [ "$(cat progress)" -gt ${count} ]; do sleep 0.1; done`;
      execFileSync("sh", ["-c", script], { cwd: path, timeout: RESUME_MS_MAX });
    },
    signalPause(name: string): void {
      const search = ["--parent", String(process.pid), "--full", `pause-writes.*"pid":${child.pid},`];
      process.kill(Number(execFileSync("pgrep", search)), name);
    },
    pause: (more: object = {}) => pauseProcess(child.pid ?? 0, { ...target, seconds: 60, signal, ...more }),
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  };
}

describe.each(["program", ...(CAN_MOUNT ? (["container"] as const) : [])] as const)(
  "the pause of a %s",
  (kind) => {
    test("holds until it is finished", async () => {
      await using workload = await startWorkload(kind);
      using pause = await workload.pause();
      const count = await workload.untilBlocked();
      expect(await pause.finish(() => Promise.resolve())).toBeGreaterThanOrEqual(0);
      await workload.untilAbove(count + 1);
    });

    test("ends when the agent goes away", async () => {
      await using workload = await startWorkload(kind);
      const pause = await workload.pause();
      const count = await workload.untilBlocked();
      pause[Symbol.dispose]();
      await workload.untilAbove(count + 1);
    });

    test("ends at its deadline, which fails the backup", async () => {
      await using workload = await startWorkload(kind);
      using pause = await workload.pause({ seconds: 2 });
      await workload.untilAbove((await workload.untilBlocked()) + 1);
      await expect(pause.finish(() => Promise.resolve())).rejects.toThrow("would pause for more than 2 s");
    });

    test("fails the backup if an earlier pause ends during it", async () => {
      await using workload = await startWorkload(kind);
      const earlier = await workload.pause();
      using pause = await workload.pause();
      const count = await workload.untilBlocked();
      earlier[Symbol.dispose]();
      await workload.untilAbove(count + 1);
      await expect(pause.finish(() => Promise.resolve())).rejects.toThrow(
        "another process has ended the pause",
      );
    });

    test("ends when the main process is killed, so that the others can exit", async () => {
      await using workload = await startWorkload(kind);
      using pause = await workload.pause();
      const count = await workload.untilBlocked();
      workload.child.kill("SIGKILL");
      await workload.untilAbove(count + 1);
      await expect(pause.finish(() => Promise.resolve())).rejects.toStrictEqual(
        new SnapshotInterrupted("the instance has stopped"),
      );
    });

    test("ends when its own process gets SIGTERM", async () => {
      await using workload = await startWorkload(kind);
      using pause = await workload.pause();
      const count = await workload.untilBlocked();
      workload.signalPause("SIGTERM");
      await workload.untilAbove(count + 1);
      await expect(pause.finish(() => Promise.resolve())).rejects.toThrow("ended by a signal");
    });

    test.each(["SIGKILL", ...(IS_EXTENDED ? ["SIGSTOP"] : [])])(
      "ends when its own process gets %s, which fails the backup",
      async (name) => {
        await using workload = await startWorkload(kind);
        using pause = await workload.pause();
        const count = await workload.untilBlocked();
        workload.signalPause(name);
        await workload.untilAbove(count + 1);
        await expect(pause.finish(() => Promise.resolve())).rejects.toThrow("ended without a report");
      },
    );

    test.runIf(IS_EXTENDED)("outlasts the time in which a stall is noticed, if nothing stalls", async () => {
      await using workload = await startWorkload(kind);
      using pause = await workload.pause({ seconds: STALL_S + 2 });
      await workload.untilAbove((await workload.untilBlocked()) + 1);
      await expect(pause.finish(() => Promise.resolve())).rejects.toThrow(PauseTooLong);
    });

    test.runIf(IS_EXTENDED)("ends when the agent stalls, which fails the backup", async () => {
      await using workload = await startWorkload(kind);
      using pause = await workload.pause();
      workload.stallUntilAbove((await workload.untilBlocked()) + 1);
      await expect(pause.finish(() => Promise.resolve())).rejects.toStrictEqual(
        new SnapshotInterrupted("the agent has stalled"),
      );
    });
  },
);

test("a program's directory is archived as it is during the pause", async () => {
  await using workload = await startWorkload("program");
  await writeFile(join(workload.home, "large"), Buffer.alloc(3_000_000, "\0text\n"));
  using pause = await workload.pause();
  const count = await readFile(join(workload.home, "n"), "utf8");
  const chunks: Buffer[] = [];
  await pause.finish(async (chunk) => chunks.push(chunk));
  const input = Buffer.concat(chunks);
  expect(input.length % 512).toBe(0);
  expect(execFileSync("tar", ["-xO", "--wildcards", "*/n"], { input, encoding: "utf8" })).toBe(count);
});

test("a program's pause ends at its deadline even if the agent does not read the archive", async () => {
  await using workload = await startWorkload("program");
  await writeFile(join(workload.home, "large"), Buffer.alloc(3_000_000, "text\n"));
  using pause = await workload.pause({ seconds: 2 });
  const count = await workload.untilBlocked();
  const finished = pause.finish(() => workload.untilAbove(count + 1));
  await expect(finished).rejects.toThrow("would pause for more than 2 s");
});

test("a unit without a main process is not paused", async () => {
  await expect(pauseProcess(0, { home: "/nonexistent", seconds: 1, signal })).rejects.toStrictEqual(
    new SnapshotInterrupted("the instance has stopped"),
  );
});

test("a directory that cannot be read fails the backup with the reason", async () => {
  await using workload = await startWorkload("program");
  using pause = await workload.pause({ home: "/nonexistent/home" });
  await expect(pause.finish(() => Promise.resolve())).rejects.toThrow(
    /directory cannot be read: tar: .*nonexistent/,
  );
});

test.runIf(CAN_MOUNT)(
  "a container that has not mounted all its disks is not paused; this needs root",
  async () => {
    await using workload = await startWorkload("container");
    await expect(workload.pause({ disks: 2 })).rejects.toThrow("the container has not mounted its disks");
  },
);
