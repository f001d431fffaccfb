import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { isolationOf } from "#agent/databases/engines/process-isolation.ts";
import { removePidFile, writePidFile } from "#agent/host/supervision/pid-file.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const UNISOLATED = { pid: 2, startTicks: "", bootId: "" };
const temporary = () => mkdtempDisposable(join(tmpdir(), "muster-isolation-"));

function obstacleOf(workDir: string, directory: string, more: Pick<EngineSetting, "isolated"> = {}) {
  const listen = { address: "127.0.0.1", port: 3301 };
  const setting: EngineSetting = {
    engine: "tarantool",
    name: "app",
    uuid: null,
    managed: true,
    command: ["app"],
    listen,
    workDir,
    ...more,
  };
  return isolationOf({ clock: new FakeClock() }, setting, { directory, endpoint: listen }).trial?.obstacle();
}

test("a command that ran as the agent's user is isolated only on request, even after a restore", async () => {
  await using work = await temporary();
  await using own = await temporary();
  writePidFile(work.path, UNISOLATED);
  expect(await obstacleOf(work.path, own.path)).toContain("set `isolated` to true");
  await removePidFile(work.path);
  expect(await obstacleOf(work.path, own.path)).toContain("set `isolated` to true");
  expect(await obstacleOf(work.path, own.path, { isolated: true })).toBeNull();
});

test("a new command is isolated, and tried again after it fell back", async () => {
  await using work = await temporary();
  await using own = await temporary();
  expect(await obstacleOf(work.path, own.path)).toBeNull();
  writePidFile(work.path, UNISOLATED);
  expect(await obstacleOf(work.path, own.path)).toBeNull();
});
