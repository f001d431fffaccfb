import { spawn } from "node:child_process";
import { once } from "node:events";
import { access } from "node:fs/promises";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { AdminConsole } from "#agent/databases/engines/tarantool/admin-console.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { INIT_FILE } from "#agent/databases/engines/tarantool/driver.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { HostedInstance } from "./hosted-database-fixture.ts";

const LONG = { timeout: 30_000, interval: 100 };
const DESIRED: DesiredEngineState = { user: null, replUser: null, cfg: {}, replicaSet: null };
/** Lua that returns true if `box.cfg` has not been called yet. */
const IS_UNCONFIGURED =
  "return require('digest').base64_encode(require('json').encode(type(box.cfg) == 'function'))";

test("a foreign Tarantool in a database's directory is reported and not modified", async () => {
  await using stack = new AsyncDisposableStack();
  const port = await freePort();
  const program = "tarantool";
  let pid = 0;
  const own = stack.use(
    await HostedInstance.start(
      { engine: "tarantool", listen: { address: "127.0.0.1", port } },
      async (workDir) => {
        const foreign = spawn(program, [INIT_FILE], { cwd: workDir, stdio: "ignore" });
        await once(foreign, "spawn");
        pid = foreign.pid ?? 0;
        stack.defer(() => void foreign.kill("SIGKILL"));
        await vi.waitFor(() => access(join(workDir, "admin.sock")), LONG);
      },
    ),
  );
  for (const act of [own.engine.report(), own.engine.configure(DESIRED), own.engine.fenceWrites()])
    await expect(act).rejects.toThrow(`${own.workDir} is in use by a Tarantool (process ${pid})`);
  expect(
    await new AdminConsole(new SystemClock(), join(own.workDir, "admin.sock")).run(
      IS_UNCONFIGURED,
      ["", {}],
      5000,
    ),
  ).toBe(true);
  process.kill(pid, "SIGKILL");
  await vi.waitFor(() => own.engine.configure(DESIRED), LONG);
  expect((await own.engine.report()).configured).toBe(true);
}, 60_000);
