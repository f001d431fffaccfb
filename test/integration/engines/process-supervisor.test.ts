import { spawn } from "node:child_process";
import { once } from "node:events";
import { appendFile, mkdir, mkdtemp, readFile, rm, stat, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { identify } from "#agent/host/supervision/process-identity.ts";
import { OUTPUT_BYTES_MAX } from "#agent/lib/child-environment.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

// Supervises real processes with a fake clock, so that restarts happen only when a test advances time.

const LONG = { timeout: 30_000 };
const FOREVER = ["sleep", "1000"] as const;

let clock: FakeClock;
let log: RecordingLog;
let workDir: string;
let supervisor: Supervisor;

beforeEach(async () => {
  clock = new FakeClock();
  log = new RecordingLog();
  workDir = join(await mkdtemp(join(tmpdir(), "muster-instance-")), "one");
  supervisor = new Supervisor({ clock, log });
});

afterEach(async () => {
  await supervisor[Symbol.asyncDispose]();
  await new Supervisor({ clock: new SystemClock(), log }).end(workDir, { timeoutMs: 10_000 });
  await rm(join(workDir, ".."), { recursive: true });
});

const isRunning = (pid: number | null): boolean => pid !== null && identify(pid) !== null;

/** Advances the clock until a process with a pid different from `other` runs, and returns its pid. */
async function untilStarted(other: number | null = null): Promise<number> {
  return vi.waitFor(async () => {
    await clock.advance(100);
    const pid = supervisor.pidOf(workDir);
    if (pid === null || pid === other) throw new Error("nothing was started");
    return pid;
  }, LONG);
}

function untilOutput(text: string): Promise<void> {
  return vi.waitFor(async () => {
    expect(await readFile(join(workDir, "output.log"), "utf8")).toBe(text);
  }, LONG);
}

/** Replaces the supervisor, simulating an agent restart. */
async function restartSupervisor(): Promise<void> {
  await supervisor[Symbol.asyncDispose]();
  supervisor = new Supervisor({ clock, log });
}

test("a process that hangs is killed, and started again", async () => {
  const starts: (number | null)[] = [];
  const onStart = () => void starts.push(supervisor.pidOf(workDir));
  supervisor.run({ command: FOREVER, workDir }, { started: onStart });
  const pid = await untilStarted();
  process.kill(pid, "SIGSTOP");
  const killed = supervisor.kill(workDir, { timeoutMs: 10_000 });
  await vi.waitFor(async () => {
    await clock.advance(20);
    expect(isRunning(pid)).toBe(false);
  }, LONG);
  await killed;
  expect(starts).toEqual([pid, await untilStarted(pid)]);
});

test("SIGTERM is repeated until the process exits", async () => {
  const program =
    'asked=0; trap "asked=\\$((asked + 1)); echo \\$asked; [ \\$asked -lt 3 ] || exit 0" TERM; echo up; while :; do sleep 0.02; done';
  supervisor.run({ command: ["bash", "-c", program], workDir });
  const pid = await untilStarted();
  await untilOutput("up\n");
  await restartSupervisor();
  const patient = new Supervisor({ clock: new SystemClock(), log });
  await patient.end(workDir, { timeoutMs: 60_000, sigtermIntervalMs: 200 });
  expect(isRunning(pid)).toBe(false);
  expect((await readFile(join(workDir, "output.log"), "utf8")).match(/\d/g)).toEqual(["1", "2", "3"]);
});

test("arguments are passed verbatim, and output goes to a file in the working directory", async () => {
  supervisor.run({ command: ["printf", "%s|", "$HOME; echo", "a  b", "*"], workDir });
  await untilOutput("$HOME; echo|a  b|*|");
  expect((await stat(workDir)).mode & 0o777).toBe(0o700);
});

test("a process leads a group of its own, and does not get the agent's variables", async () => {
  vi.stubEnv("MUSTER_SECRET", "hidden");
  supervisor.run({
    command: ["sh", "-c", "ps -o pgid= -p $$; echo $PWD $MUSTER_SECRET; exec sleep 1000"],
    workDir,
  });
  const pid = await untilStarted();
  vi.unstubAllEnvs();
  await vi.waitFor(async () => {
    const lines = (await readFile(join(workDir, "output.log"), "utf8")).split("\n");
    expect(lines.map((line) => line.trim())).toEqual([String(pid), workDir, ""]);
  }, LONG);
});

test("a process that exits is restarted with exponential backoff", async () => {
  supervisor.run({ command: ["false"], workDir });
  const ends = () => log.matching("process exited").map(({ fields }) => fields);
  await vi.waitFor(async () => {
    await clock.advance(100);
    expect(ends().length).toBeGreaterThanOrEqual(3);
  }, LONG);
  expect(ends().slice(0, 3)).toMatchObject([
    { reason: "exited with code 1", delayMs: 500 },
    { reason: "exited with code 1", delayMs: 1000 },
    { reason: "exited with code 1", delayMs: 2000 },
  ]);
});

test("a missing program is retried", async () => {
  supervisor.run({ command: ["no-such-program"], workDir });
  await vi.waitFor(() => expect(log.matching("process exited")).toHaveLength(1), LONG);
  expect(log.lines[0]?.fields).toMatchObject({ reason: expect.stringContaining("ENOENT") });
  supervisor.run({ command: FOREVER, workDir });
  expect(isRunning(await untilStarted())).toBe(true);
});

test("a restarted agent adopts the running process and restarts it when it exits", async () => {
  supervisor.run({ command: FOREVER, workDir });
  const pid = await untilStarted();
  await restartSupervisor();
  expect(isRunning(pid)).toBe(true);
  supervisor.run({ command: FOREVER, workDir });
  expect(await untilStarted()).toBe(pid);
  process.kill(pid, "SIGKILL");
  expect(isRunning(await untilStarted(pid))).toBe(true);
});

/** Script for a fake agent that supervises a process in the given directory and prints its pid. */
const AGENT = `
  import { SystemClock } from "#agent/lib/clock/system-clock.ts";
  import { Supervisor } from "#agent/host/supervision/supervisor.ts";
  import { RecordingLog } from "#test/support/fakes/recording-log.ts";
  const supervisor = new Supervisor({ clock: new SystemClock(), log: new RecordingLog() });
  supervisor.run({ command: ["sleep", "1000"], workDir: process.argv[1] });
  setInterval(() => {
    const pid = supervisor.pidOf(process.argv[1]);
    if (pid !== null) console.log(pid);
  }, 10);`;

/** Spawns the fake agent and returns it with the pid of its supervised process. */
async function startAgent() {
  const child = spawn(process.execPath, ["--input-type=module-typescript", "-e", AGENT, workDir], {
    detached: true,
    stdio: ["ignore", "pipe", "inherit"],
  });
  const [line] = (await once(child.stdout, "data")) as [Buffer];
  return { child, pid: Number.parseInt(line.toString(), 10) };
}

test("a process outlives an agent that is interrupted or killed", async () => {
  const pids: number[] = [];
  for (const signal of ["SIGINT", "SIGKILL"] as const) {
    const { child, pid } = await startAgent();
    pids.push(pid);
    process.kill(-(child.pid ?? 0), signal);
    await once(child, "exit");
  }
  expect(pids[0]).toBe(pids[1]);
  expect(isRunning(pids[0] ?? null)).toBe(true);
});

test("a process supervised by another live agent is not touched", async () => {
  const { child, pid } = await startAgent();
  const exit = new Promise((ended) => supervisor.run({ command: FOREVER, workDir }, { ended }));
  const error = expect.stringContaining(`another agent (process ${child.pid}) runs a process in ${workDir}`);
  expect(await exit).toEqual({ type: "not_started", error });
  await expect(supervisor.kill(workDir, { timeoutMs: 0 })).rejects.toThrow("another agent");
  expect(isRunning(pid)).toBe(true);
  child.kill("SIGKILL");
  expect(await untilStarted()).toBe(pid);
});

test("an unrelated process that reuses a recorded pid is not touched", async () => {
  const unrelated = spawn("sleep", ["1000"]);
  await mkdir(workDir);
  const identity = { ...identify(unrelated.pid ?? 0), inode: (await stat(workDir)).ino };
  const writePid = (wrong: object) =>
    writeFile(join(workDir, "muster.pid"), JSON.stringify({ ...identity, ...wrong }));
  // The inode mismatch simulates a pid file in a copied directory.
  for (const wrong of [{ startTicks: "1" }, { bootId: "former" }, { inode: identity.inode + 1 }]) {
    await writePid(wrong);
    await supervisor.end(workDir, { timeoutMs: 0 });
    expect(isRunning(unrelated.pid ?? null)).toBe(true);
  }
  await writePid({ bootId: "former" });
  supervisor.run({ command: FOREVER, workDir });
  expect(await untilStarted()).not.toBe(unrelated.pid);
  expect(isRunning(unrelated.pid ?? null)).toBe(true);
  unrelated.kill();
  await once(unrelated, "exit");
});

test("a process is killed if its pid file cannot be written", async () => {
  await mkdir(join(workDir, "muster.pid.new"), { recursive: true });
  supervisor.run({ command: ["sh", "-c", "echo $$; exec sleep 1000"], workDir });
  await vi.waitFor(() => expect(log.matching("process exited")).toHaveLength(1), LONG);
  const output = await readFile(join(workDir, "output.log"), "utf8");
  await vi.waitFor(() => expect(output === "" || !isRunning(Number(output))).toBe(true), LONG);
  await rm(join(workDir, "muster.pid.new"), { recursive: true });
});

test.each([
  ["with SIGTERM", "exit 0"],
  ["by force if it ignores SIGTERM", ""],
])("stops a previous agent's process %s, along with its children", async (_, onTerm) => {
  const ending = new Supervisor({ clock: new SystemClock(), log });
  const script = `trap '${onTerm}' TERM; sleep 1000 & echo $!; while :; do wait; done`;
  supervisor.run({ command: ["sh", "-c", script], workDir });
  const pid = await untilStarted();
  const child = await vi.waitFor(async () => {
    const output = await readFile(join(workDir, "output.log"), "utf8");
    expect(output).not.toBe("");
    return Number(output);
  }, LONG);
  await restartSupervisor();
  await ending.end(workDir, { timeoutMs: 300 });
  expect(isRunning(pid)).toBe(false);
  await vi.waitFor(() => expect(isRunning(child)).toBe(false), LONG);
  await expect(stat(join(workDir, "muster.pid"))).rejects.toThrow("ENOENT");
});

test("a large output file is rotated while the process keeps writing", async () => {
  await mkdir(workDir);
  await writeFile(join(workDir, "words"), "first\n");
  supervisor.run({ command: ["tail", "-n", "+1", "-f", "words"], workDir });
  await untilStarted();
  await untilOutput("first\n");
  const output = join(workDir, "output.log");
  await truncate(output, OUTPUT_BYTES_MAX.hosted + 1);
  await vi.waitFor(async () => {
    await clock.advance(1000);
    expect((await stat(output)).size).toBe(0);
  }, LONG);
  expect((await stat(`${output}.1`)).size).toBe(OUTPUT_BYTES_MAX.hosted);
  await appendFile(join(workDir, "words"), "second\n");
  await untilOutput("second\n");
});
