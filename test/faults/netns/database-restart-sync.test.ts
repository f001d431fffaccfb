import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { tmpdir } from "node:os";

import { expect, test } from "vitest";

import { permissiveLocator } from "#test/support/database-path-locator.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { DRIVERS } from "#agent/databases/engines/supported-engines.ts";
import type { Command } from "#agent/host/supervision/start-or-adopt-process.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";

import { Disk } from "./databases/power-loss-disk.ts";
import { PREFIX } from "./cleanup.ts";
import { netnsSkipReason } from "./requirements.ts";

const JOURNAL_END = Buffer.from("d510aded", "hex");
const WRITTEN = {
  redis: ["appendonlydir/appendonly.aof.1.incr.aof", Buffer.from("*1\r\n$4\r\nPING\r\n")],
  tarantool: ["00000000000000000000.xlog", Buffer.concat([Buffer.from("XLOG\n0.13\n\n"), JOURNAL_END])],
} as const;

test.skipIf(netnsSkipReason() !== null).each(["redis", "tarantool"] as const)(
  "syncs the journal of a killed %s to disk before restarting it",
  async (engine) => {
    await using stack = new AsyncDisposableStack();
    const root = await mkdtemp(join(tmpdir(), `${PREFIX}${process.pid}-`));
    stack.defer(() => rm(root, { recursive: true }));
    const workDir = join(root, "work");
    const disk = stack.use(await Disk.create(workDir, 16));
    const commands: Command[] = [];
    const supervisor = { run: (command: Command) => void commands.push(command) } as unknown as Supervisor;
    const listen = { address: "127.0.0.1", port: 1 };
    const setting = { engine, name: "a", uuid: null, workDir, listen, command: null, managed: true };
    const options = { uuid: "a", directory: root, locate: permissiveLocator, watcher: {} };
    const hosted = await DRIVERS[engine].host({ clock: new SystemClock(), supervisor }, setting, options);
    stack.use(hosted.engine);
    hosted.run?.();

    const [name, content] = WRITTEN[engine];
    await mkdir(dirname(join(workDir, name)), { recursive: true });
    await writeFile(join(workDir, name), content);
    await writeFile(join(workDir, "other"), content);
    await commands[0]?.prepare?.();
    await disk.losePower();
    await disk.restorePower();
    expect(await readFile(join(workDir, name))).toEqual(content);
    // Control: a file that was never synced is lost.
    expect(await readFile(join(workDir, "other"), "latin1").catch(() => "")).toBe("");
  },
);
