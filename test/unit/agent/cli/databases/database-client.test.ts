import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { isDumpFile } from "#agent/cli/databases/database-client.ts";

test("a bare name is an RDB file only if it exists and is named like one", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-dumps-"));
  using stack = new DisposableStack();
  stack.adopt(process.cwd(), (former) => process.chdir(former));
  process.chdir(directory.path);
  const dumps = ["dump.rdb", "DUMP.RDB", "dump.gz", "dump.rdb.bak", "dump.rdb-monday"];
  for (const name of [...dumps, "shop"]) await writeFile(name, "");
  expect([...dumps, "shop", "absent.rdb"].filter(isDumpFile)).toEqual(dumps);
});
