import { readFile } from "node:fs/promises";
import { join } from "node:path";

import { describe, expect, test, vi } from "vitest";

import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import type { TestInstance } from "#test/support/suites/database-engines.ts";
import { RedisServer } from "./redis-server-fixture.ts";
import { TarantoolHarness } from "./tarantool-fixture.ts";

const DESIRED: DesiredEngineState = {
  user: APPLICATION,
  replUser: { name: "copier", password: "kept-by-the-copier" },
  cfg: {},
  replicaSet: null,
};
const LONG = { timeout: 30_000 };

/** Starts a dump, interrupts it, writes the key `later`, and returns the next dump. */
async function dumpAfter(one: TestInstance, interrupt: () => Promise<unknown>) {
  await one.engine.configure(DESIRED);
  await one.write("earlier", "yes");
  await vi.waitUntil(() => one.engine.dump(), LONG);
  expect(await one.engine.dump()).toBeNull();
  await interrupt();
  await one.write("later", "yes");
  return vi.waitUntil(() => one.engine.dump(), LONG);
}

describe("the dump after an interrupted one has the writes since", () => {
  test.each(["release", "restart"])("on Redis, after a %s", async (interruption) => {
    await using one = await RedisServer.start();
    const { directory, files } = await dumpAfter(one, async () => {
      if (interruption === "release") return one.engine.releaseDump();
      await one.restart();
      await vi.waitFor(() => one.engine.configure(DESIRED), LONG);
    });
    expect(await readFile(join(directory, ...files), "latin1")).toContain("later");
  });

  test("on Tarantool, after a restart of the agent and a release", async () => {
    await using harness = await TarantoolHarness.make();
    const one = await harness.start();
    const dump = await dumpAfter(one, () => one.reopen().then(() => one.engine.releaseDump()));
    const { position } = await one.engine.report();
    expect(ENGINES.tarantool.comparator.reaches(dump.position, position)).toBe(true);
  });
});
