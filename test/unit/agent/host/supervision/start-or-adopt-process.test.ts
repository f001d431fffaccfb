import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { isolationOf } from "#agent/databases/engines/process-isolation.ts";
import { start } from "#agent/host/supervision/start-or-adopt-process.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

test.each([
  ["a:b", null, "unsupported character"],
  ["data", "it uses other files", "it uses other files"],
  ["", null, "contains the agent's files"],
])(
  "a database in %j that cannot be isolated starts only if its settings allow that",
  async (name, obstacle, reason) => {
    await using root = await mkdtempDisposable(join(tmpdir(), "muster-isolation-"));
    const [workDir, command] = [join(root.path, name), ["sleep", "0.2"] as const];
    const listen = { address: "127.0.0.1", port: 3301 };
    const startWith = (more: Pick<EngineSetting, "isolated">) => {
      const isolation = isolationOf(
        { engine: "tarantool", name: "app", uuid: null, managed: true, command, listen, workDir, ...more },
        { directory: join(root.path, "agent"), obstacle: async () => obstacle },
      );
      const deps = { clock: new FakeClock(), privileged: async () => ({}) };
      return start({ command, workDir, ...isolation }, deps, { signal: new AbortController().signal });
    };
    await expect(startWith({})).rejects.toThrow(reason);
    const { unit, ended } = await startWith({ isolated: false });
    expect([unit, await ended]).toEqual([null, { type: "code", code: 0 }]);
  },
);
