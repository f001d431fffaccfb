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
  let [nowMs, forks] = [0, 0];

  beforeEach(() => {
    [nowMs, forks] = [0, 0];
    source = { proc: mkdtempSync(join(tmpdir(), "muster-proc-")), uptimeMs: () => nowMs };
  });
  afterEach(() => rmSync(source.proc, { recursive: true }));

  function write(file: string, text: string): void {
    mkdirSync(dirname(join(source.proc, file)), { recursive: true });
    writeFileSync(join(source.proc, file), `${text}\n`);
  }

  function allocate(pid: number, count = 1): void {
    forks += count;
    write("loadavg", `0.20 0.18 0.12 1/80 ${pid}`);
    write("stat", `ctxt 9\nprocesses ${forks}`);
  }

  function show(pid: number, { parent = 1, session = pid, exitSignal = 17 } = {}): void {
    write(`${pid}/stat`, `${pid} (a) b) S ${parent} ${pid} ${session} ${"0 ".repeat(31)}${exitSignal} 0`);
  }

  function fork(...args: Parameters<typeof show>): void {
    allocate(args[0]);
    show(...args);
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
      fork(501, { exitSignal: -1 }); // A thread.
      expect([await poll(), await poll()]).toEqual([[100, 500], [100]]);
    },
  );

  test("a process is found that appears only after its pid was probed", async () => {
    fork(100);
    const poll = await settledWatch();
    allocate(101);
    expect([await poll(), await poll(1), await poll(1)]).toEqual([[100], [100], [100]]);
    show(101);
    expect(await poll()).toEqual([100, 101]);
  });

  test.each([
    ["pids have wrapped around", () => allocate(50)],
    ["pids may have gone all the way round", () => allocate(101, 32_000)],
    ["the last pid is not reported", () => allocate(0)],
  ])("all processes are read if %s", async (_when, change) => {
    fork(100);
    const poll = await settledWatch();
    show(50);
    change();
    expect(await poll()).toEqual([50, 100]);
  });

  test("the kernel's own last pid is preferred to that of loadavg", async () => {
    fork(100);
    const poll = await settledWatch();
    show(101);
    write("sys/kernel/ns_last_pid", "101");
    expect(await poll()).toEqual([100, 101]);
  });

  test("a process that once cannot be read is not forgotten", async () => {
    fork(100);
    const poll = await settledWatch();
    rmSync(join(source.proc, "100/stat"));
    mkdirSync(join(source.proc, "100/stat"));
    await expect(poll()).rejects.toThrow("EISDIR");
    rmSync(join(source.proc, "100/stat"), { recursive: true });
    show(100);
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
    show(300);
    expect(await poll(100)).toEqual([100, 101]);
    expect(await poll(100, 200)).toEqual([100, 101, 200, 201]);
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
    let nowMs = 0;
    const trees = new ProcessTrees({ proc: "/proc", uptimeMs: () => (nowMs += 1000) });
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
