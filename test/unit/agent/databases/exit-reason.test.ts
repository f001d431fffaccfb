import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { ExitReason, extractLogErrors } from "#agent/databases/exit-reason.ts";
import { outputLogPath } from "#agent/host/supervision/output-log.ts";
import type { ProcessExit } from "#agent/host/supervision/process-exit.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { exitCausesIn } from "#shared/databases/engines/postgres/server-log.ts";

test.each([
  [
    "a broken append-only file",
    `21300:M 21 Dec 2026 05:03:13.992 * Done loading RDB, keys loaded: 0, keys expired: 0.
21300:M 21 Dec 2026 05:03:13.993 * DB loaded from base file appendonly.aof.1.base.rdb: 0.007 seconds
21300:M 21 Dec 2026 05:03:13.993 # Bad file format reading the append only file appendonly.aof.1.incr.aof: make a backup of your AOF file
`,
    "Bad file format reading the append only file appendonly.aof.1.incr.aof: make a backup of your AOF file",
  ],
  [
    "a broken dump",
    `[offset 0] Checking RDB file dump.rdb
--- RDB ERROR DETECTED ---
[offset 0] Unexpected EOF reading RDB file
[info] 0 keys read
`,
    "[offset 0] Checking RDB file dump.rdb; [offset 0] Unexpected EOF reading RDB file",
  ],
  [
    "a broken snapshot",
    `2026-12-21 05:03:12.027 [21261] main/103/init I> recovering from \`./00000000000000000000.snap'
2026-12-21 05:03:12.027 [21261] main/103/init xlog.c:1747 E> XlogError: tx checksum mismatch
2026-12-21 05:03:12.027 [21261] main/103/init F> can't initialize storage: tx checksum mismatch
`,
    "XlogError: tx checksum mismatch; can't initialize storage: tx checksum mismatch",
  ],
  [
    "a configuration with a secret in it",
    `*** FATAL CONFIG FILE ERROR (Redis 7.0.15) ***
Reading the configuration file, at line 1
>>> 'masterauth a b c'
wrong number of arguments
`,
    "*** FATAL CONFIG FILE ERROR (Redis 7.0.15) ***; Reading the configuration file, at line 1; wrong number of arguments",
  ],
  ["a clean log", "21300:M 21 Dec 2026 05:03:13.992 * Ready to accept connections\n", ""],
])("extracts the engine's error lines for %s", (_, output, expected) => {
  expect(extractLogErrors(output)).toBe(expected);
});

const KILLED: ProcessExit = { type: "signal", signal: "SIGKILL" };
const FAILED: ProcessExit = { type: "code", code: 1 };
const UNKNOWN: ProcessExit = { type: "unknown" };

test.each<[ProcessExit[], string, string]>([
  [[KILLED], "Diskless rdb transfer, done reading from pipe", "killed by SIGKILL"],
  [[KILLED], "No space left on device", "killed by SIGKILL"],
  [[FAILED], "an error that muster does not know", "exited with code 1"],
  [[FAILED], "bind: Address already in use", "exited with code 1 (the port is in use)"],
  [[FAILED], "XlogError: tx checksum mismatch", "exited with code 1 (a data file is corrupt)"],
  [[UNKNOWN, UNKNOWN, { type: "signal", signal: "SIGSEGV" }], "", "crash-looping, killed by SIGSEGV"],
])("the exits %j after the output %j are described as %j", async (exits, output, expected) => {
  await using dir = await mkdtempDisposable(join(tmpdir(), "muster-exit-"));
  await writeFile(outputLogPath(dir.path), `${output}\n`);
  const reason = new ExitReason(dir.path, new RecordingLog());
  for (const exit of exits) reason.record(exit);
  expect(await reason.describe()).toBe(expected);
  reason.clear();
  expect(await reason.describe()).toBeNull();
});

test.each([
  ['PANIC:  could not write to file "pg_wal/xlogtemp.7": No space left on device', " (the disk is full)"],
  ['LOG:  could not bind IPv4 address "10.0.0.1": Address already in use', " (the port is in use)"],
  ["PANIC:  could not locate a valid checkpoint record", " (a data file is corrupt)"],
  [
    "LOG:  client backend (PID 9) was terminated by signal 11: Segmentation fault",
    " (one of its processes crashed)",
  ],
  ['LOG:  invalid value for parameter "a.key": "hidden"', ""],
  ['FATAL:  invalid input syntax for type integer: "hidden"', ""],
  ["ERROR:  could not extend file hidden: No space left on device", ""],
  ["DETAIL:  Failed process was running: SELECT 'hidden LOG:  could not open hidden'", ""],
  ["STATEMENT:  SELECT '\n\tPANIC:  could not write hidden'", ""],
])(
  "PostgreSQL's message %j is described as %j, and nothing that it quotes is logged",
  async (message, expected) => {
    await using dir = await mkdtempDisposable(join(tmpdir(), "muster-exit-"));
    const lines = ["FATAL:  out of memory", "LOG:  starting PostgreSQL 15.8", message];
    const log = lines.map((line) => `2027-01-04 23:00:00.000 UTC [7] ${line}\n`).join("");
    await writeFile(outputLogPath(dir.path), log);
    const reason = new ExitReason(dir.path, new RecordingLog(), exitCausesIn);
    reason.record(FAILED);
    expect(await reason.describe()).toBe(`exited with code 1${expected}`);
    expect(exitCausesIn(log).join()).not.toContain("hidden");
  },
);
