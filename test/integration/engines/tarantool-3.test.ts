import { readFile } from "node:fs/promises";

import { expect, test } from "vitest";

import { TarantoolHarness } from "./tarantool-fixture.ts";
import { STANDALONE_SPEC, formReplicaSet, memberSpec, LONG_MS } from "./tarantool-replica-set-helpers.ts";
import { engineSuite } from "#test/support/suites/database-engines.ts";

// Debian has no Tarantool 3, so these tests run Debian's version behind a shim of the 3.1 `box` API.
const AS_3 = await readFile(new URL("./as-tarantool-3.lua", import.meta.url), "utf8");
const make = () => TarantoolHarness.make(AS_3);

engineSuite("Tarantool 3", make);

test("a database can seed a new set although its replica set uuid is immutable", async () => {
  await using harness = await make();
  const [a, b] = [await harness.start(), await harness.start()];
  await a.engine.configure(STANDALONE_SPEC);
  await a.write("own", "yes");
  expect((await a.engine.report()).version).toMatch(/^3\./);
  expect(await a.engine.configure(memberSpec(a, [a, b]))).toContain("replicaset_uuid");
  expect(await a.engine.configure(memberSpec(a, [a, b]))).toEqual([]);
  await a.engine.promote({ after: null, timeoutMs: LONG_MS });
  await formReplicaSet([a, b]);
  expect(await b.read("own")).toBe("yes");
  expect((await b.engine.report()).history).toEqual((await a.engine.report()).history);
});
