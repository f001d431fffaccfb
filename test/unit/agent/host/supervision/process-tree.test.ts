import { spawn } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ProcessTrees } from "#agent/host/supervision/process-tree.ts";
import { ProcessWatch, type ProcessSource } from "#agent/host/supervision/process-watch.ts";

const pidsOf = (processes: readonly { readonly pid: number }[]): number[] =>
  processes.map(({ pid }) => pid).toSorted((a, b) => a - b);

describe("in a directory that imitates /proc", () => {
  let source: ProcessSource;
  let nowMs = 0;

  beforeEach(() => {
    nowMs = 0;
    const proc = mkdtempSync(join(tmpdir(), "muster-proc-"));
    source = { proc, cgroups: join(proc, "cgroups"), uptimeMs: () => nowMs };
  });
  afterEach(() => rmSync(source.proc, { recursive: true }));

  function write(file: string, text: string): void {
    mkdirSync(dirname(join(source.proc, file)), { recursive: true });
    writeFileSync(join(source.proc, file), `${text}\n`);
  }

  function fork(pid: number, { parent = 1, session = pid } = {}): void {
    write(`${pid}/stat`, `${pid} (a) b) S ${parent} ${pid} ${session} ${"0 ".repeat(33)}`);
  }

  /** Returns a function that polls a second later, keeps pid 100, and returns the processes that were read. */
  async function settledWatch(): Promise<(afterMs?: number) => Promise<number[]>> {
    const watch = new ProcessWatch(source);
    const poll = async (afterMs = 1000): Promise<number[]> => {
      nowMs += afterMs;
      let read: number[] = [];
      await watch.update((candidates) => {
        read = pidsOf(candidates);
        return candidates.filter(({ pid }) => pid === 100);
      });
      return read;
    };
    await poll();
    return poll;
  }

  test.each([3, 60])(
    "among %i other processes, a poll reads only the kept and the new ones",
    async (count) => {
      for (let pid = 100; pid <= 100 + count; pid += 1) fork(pid);
      const poll = await settledWatch();
      expect(await poll()).toEqual([100]);
      fork(500);
      expect([await poll(), await poll()]).toEqual([[100, 500], [100]]);
    },
  );

  test("a process that reuses a rejected pid is read at once if the pid was seen free, and otherwise within a minute", async () => {
    for (const pid of [100, 101, 102]) fork(pid);
    const poll = await settledWatch();
    rmSync(join(source.proc, "101"), { recursive: true });
    await poll();
    fork(101);
    expect([await poll(), await poll(60_000), await poll()]).toEqual([[100, 101], [100, 101, 102], [100]]);
  });

  test("a process that once cannot be read is not forgotten", async () => {
    fork(100);
    const poll = await settledWatch();
    rmSync(join(source.proc, "100/stat"));
    mkdirSync(join(source.proc, "100/stat"));
    await expect(poll()).rejects.toThrow("EISDIR");
    rmSync(join(source.proc, "100/stat"), { recursive: true });
    fork(100);
    expect(await poll()).toEqual([100]);
  });

  test("a tree has its old and new processes, but none that reuses a pid", async () => {
    const trees = new ProcessTrees(source);
    const poll = async (...leaders: number[]): Promise<number[]> => {
      nowMs += 1000;
      return pidsOf(await trees.of(new Set(leaders)));
    };
    fork(100);
    fork(101, { session: 100 });
    fork(200);
    fork(201, { parent: 200 });
    for (let i = 0; i < 3; i += 1) expect(await poll(100)).toEqual([100, 101]);
    fork(300, { parent: 101 });
    expect(await poll(100)).toEqual([100, 101, 300]);
    fork(300);
    expect(await poll(100)).toEqual([100, 101]);
    expect(await poll(100, 200)).toEqual([100, 101, 200, 201]);
  });

  test.each([
    ["0::/system.slice/muster-instance-1.service", "system.slice/muster-instance-1.service", [], [100, 200]],
    ["9:name=systemd:/muster-instance-1.service", "systemd/muster-instance-1.service", [], [100, 200]],
    ["4:memory:/muster-instances/1", "memory/muster-instances/1", [], [100, 200]],
    ["0::/system.slice/muster.service", "system.slice/muster.service", [], [100, 101]],
    ["0::/muster-agent.service", "muster-agent.service", [process.pid], [100, 101]],
    ["0::/muster-instance-1.service", "elsewhere", [], [100, 101]],
  ])("a tree is its cgroup only if that is its own: %s in %s", async (line, directory, others, expected) => {
    fork(100);
    fork(101, { session: 100 });
    fork(200); // A daemon, which has left both its parent and its session.
    write("100/cgroup", `1:cpu:/\n${line}`);
    write(`cgroups/${directory}/cgroup.procs`, [200, 100, ...others].join("\n"));
    expect(pidsOf(await new ProcessTrees(source).of(new Set([100])))).toEqual(expected);
  });
});

test("a real tree gains an orphan and a child with its own session, but none of their threads", async () => {
  const script = `
    const { spawn, spawnSync } = require("node:child_process");
    process.stdin.once("data", () => {
      const orphan = spawnSync("sh", ["-c", "sleep 60 >/dev/null 2>&1 & echo $!"]).stdout;
      const child = spawn(process.execPath, ["-e", "console.log(); setTimeout(() => {}, 60000)"], { detached: true });
      child.stdout.once("data", () => console.log(JSON.stringify([Number(orphan), child.pid])));
    });`;
  const leader = spawn(process.execPath, ["-e", script], {
    detached: true,
    stdio: ["pipe", "pipe", "ignore"],
  });
  const pids = [Number(leader.pid)];
  try {
    const trees = new ProcessTrees();
    const leaders = new Set(pids);
    for (let i = 0; i < 2; i += 1) expect(pidsOf(await trees.of(leaders))).toEqual(pids);
    leader.stdin.write("go\n");
    for await (const line of createInterface(leader.stdout)) {
      pids.push(...(JSON.parse(line) as number[]));
      break;
    }
    expect(pidsOf(await trees.of(leaders))).toEqual(pids.toSorted((a, b) => a - b));
  } finally {
    for (const pid of pids) process.kill(pid, "SIGKILL");
  }
});
