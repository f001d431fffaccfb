import { spawn } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir, userInfo } from "node:os";
import { join } from "node:path";

import { afterAll, afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";

import { CommandRunner } from "#agent/services/commands/command-runner.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

// Verifies with real processes that check commands get only the resources they need and leave no process behind.

const dir = mkdtempSync(join(tmpdir(), "muster-commands-"));
afterAll(() => rmSync(dir, { recursive: true }));

let clock: FakeClock;
let commands: CommandRunner;
beforeEach(() => {
  clock = new FakeClock();
  commands = new CommandRunner({ clock, log: new RecordingLog() }, { owner: `test-${process.pid}` });
});
afterEach(() => commands[Symbol.dispose]());

const turn = (signal = new AbortController().signal) => ({ signal, begin: () => undefined });
const shell = (script: string) => ["/bin/sh", "-c", script] as const;

function isAlive(pid: number): boolean {
  try {
    return !/^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, "utf8"));
  } catch {
    return false;
  }
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setTimeout(resolve, 10));
}

/** Waits until a process runs `sleep`. Its environment reads as empty during `exec`, so a scan would miss it. */
async function untilSleeping(pid: number): Promise<void> {
  await until(() => readFileSync(`/proc/${pid}/stat`, "utf8").includes("(sleep) S"));
}

/** Waits for a PID to be written to the file and returns it. */
async function pidIn(path: string): Promise<number> {
  const read = (): number => {
    try {
      return Number(readFileSync(path, "utf8"));
    } catch {
      return 0;
    }
  };
  await until(() => read() > 0);
  return read();
}

test("returns the exit status and the start of the output", async () => {
  expect(await commands.run(shell("echo well; exit 1"), turn())).toEqual({
    code: 1,
    signal: null,
    output: "well\n",
  });
  const { output } = await commands.run(shell("yes | head -c 1000000"), turn());
  expect(output).toHaveLength(4096);
  await expect(commands.run(["/nowhere/check"], turn())).resolves.toMatchObject({ code: 127 });
});

test("does not leak the agent's environment", async () => {
  process.env["MUSTER_TEST_SECRET"] = "hush";
  const { output } = await commands.run(["/usr/bin/env"], turn(), { env: { MUSTER_SERVICE: "web" } });
  delete process.env["MUSTER_TEST_SECRET"];
  const names = output.split("\n").map((line) => line.split("=")[0]);
  const allowed = [
    "PATH",
    "LANG",
    "LC_ALL",
    "TZ",
    "MUSTER_SERVICE",
    "MUSTER_CHECK",
    "PWD",
    "OLDPWD",
    "SHLVL",
    "_",
    "",
  ];
  expect(names.filter((name) => !allowed.includes(name ?? ""))).toEqual([]);
  expect(output).toContain("MUSTER_SERVICE=web");
});

test("enforces the memory limit", async () => {
  const eat = ["dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1"] as const;
  expect(await commands.run(eat, turn(), { memoryBytes: 400 * 1024 * 1024 })).toMatchObject({ code: 0 });
  const refused = await commands.run(eat, turn(), { memoryBytes: 100 * 1024 * 1024 });
  expect(refused).toMatchObject({ code: 1, output: expect.stringContaining("memory exhausted") });
});

test("kills the command and its children on timeout", async () => {
  const late = new AbortController();
  const path = join(dir, "late");
  const running = commands.run(shell(`sleep 1000 & echo $! > ${path}; wait`), turn(late.signal));
  const child = await pidIn(path);
  late.abort(new Error("too late"));
  await expect(running).rejects.toThrow("too late");
  await until(() => !isAlive(child));
});

test("leaves no process behind, even one in its own session", async () => {
  const path = join(dir, "stray");
  await commands.run(shell(`sleep 1000 & echo $! > ${path}`), turn());
  const child = await pidIn(path);
  await until(() => !isAlive(child));

  const hidden = join(dir, "hidden");
  await commands.run(
    shell(
      `setsid sh -c 'echo $$ > ${hidden}; exec sleep 1000' > /dev/null 2>&1 & until [ -s ${hidden} ]; do sleep 0.01; done`,
    ),
    turn(),
  );
  const stray = await pidIn(hidden);
  await untilSleeping(stray);
  await clock.advance(20_000);
  await until(() => !isAlive(stray));
});

test("kills orphans of a previous run but not other agents' processes", async () => {
  const owner = `test-${process.pid}`;
  // Processes are scanned in start order, so the other agent's process is examined first.
  const [others, own] = [`other-${owner}/1/1`, `${owner}/1/1`].map((MUSTER_CHECK) =>
    spawn("sleep", ["1000"], { env: { PATH: process.env["PATH"], MUSTER_CHECK }, stdio: "ignore" }),
  );
  onTestFinished(() => {
    for (const child of [others, own]) child?.kill("SIGKILL");
  });
  for (const child of [others, own]) await untilSleeping(child?.pid ?? 0);
  await clock.advance(10_000);
  await until(() => !isAlive(own?.pid ?? 0));
  expect(isAlive(others?.pid ?? 0)).toBe(true);
});

test("a hook may leave a daemon", async () => {
  const path = join(dir, "daemon");
  await commands.run(shell(`sleep 1000 > /dev/null 2>&1 & echo $! > ${path}`), turn(), {
    keepsChildren: true,
  });
  const daemon = await pidIn(path);
  await clock.advance(20_000);
  expect(isAlive(daemon)).toBe(true);
  process.kill(daemon, "SIGKILL");
});

test("runs eight commands at once and starts a timeout only when its command runs", async () => {
  let started = 0;
  const all = Array.from({ length: 20 }, () => {
    const late = new AbortController();
    const begin = (): void => void (started += 1);
    return {
      late,
      end: commands.run(["sleep", "1000"], { signal: late.signal, begin }).catch(() => undefined),
    };
  });
  await until(() => started === 8);
  await clock.advance(1000);
  expect(started).toBe(8);
  for (const { late } of all) late.abort(new Error("over"));
  await Promise.all(all.map(({ end }) => end));
});

test("unkillable processes do not block other commands", async () => {
  const path = join(dir, "stuck");
  const started = (): readonly string[] => (existsSync(path) ? readFileSync(path, "utf8").split("\n") : []);
  const kill = vi.spyOn(process, "kill").mockReturnValue(true);
  const end = (): void => {
    kill.mockRestore();
    for (const pid of started()) if (pid !== "" && isAlive(Number(pid))) process.kill(Number(pid), "SIGKILL");
  };
  onTestFinished(end);
  const late = new AbortController();
  const stuck = Array.from({ length: 12 }, () =>
    commands
      .run(shell(`echo $$ >> ${path}; exec sleep 1000`), turn(late.signal))
      .catch((error: unknown) => error),
  );
  // Eight PIDs plus the empty string after the last newline.
  await until(() => started().length === 9);
  const next = commands.run(["echo", "well"], turn());
  late.abort(new Error("too late"));
  expect((await next).output).toBe("well\n");
  end();
  expect(await Promise.all(stuck)).toEqual(stuck.map(() => new Error("too late")));
});

test("runs as the configured user only if the agent is root", async () => {
  const unprivilegedRun = commands.run(["id", "-un"], turn(), { user: "nobody" });
  if (userInfo().uid !== 0) return expect(unprivilegedRun).rejects.toThrow("the agent must run as root");
  expect((await unprivilegedRun).output).toBe("nobody\n");
  await expect(commands.run(["id"], turn(), { user: "no-such-user" })).rejects.toThrow(
    "user no-such-user does not exist",
  );
});
