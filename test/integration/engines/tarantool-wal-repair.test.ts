import { appendFile, open, readdir, readFile, stat, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { beforeEach, afterEach, expect, test } from "vitest";

import { repairWal } from "#agent/databases/engines/tarantool/wal-repair.ts";

import { TarantoolProcess } from "./tarantool-fixture.ts";

// Tests the repair of Tarantool's last WAL file after a power cut.

const POPULATE = `
  box.cfg({})
  local space = box.schema.space.create('kept')
  space:create_index('primary')
  for n = 1, 50 do space:insert({n, string.rep('x', n * 100)}) end
  return true`;
/** Lua that starts the database and returns the number of recovered rows. */
const COUNT = "box.cfg({}) return box.space.kept:count()";

let tarantool: TarantoolProcess;
let journal: string;

beforeEach(async () => {
  tarantool = await TarantoolProcess.start();
  await tarantool.evalAsAdmin(POPULATE);
  await tarantool.kill();
  const { directory } = tarantool;
  journal = join(directory, (await readdir(directory)).filter((name) => name.endsWith(".xlog")).at(-1) ?? "");
});
afterEach(() => tarantool[Symbol.asyncDispose]());

async function repairAndCount(): Promise<unknown> {
  await repairWal(tarantool.directory);
  await tarantool.run();
  return tarantool.evalAsAdmin(COUNT);
}

test("an intact WAL is not modified", async () => {
  const before = await stat(journal);
  await repairWal(tarantool.directory);
  expect((await stat(journal)).size).toBe(before.size);
  expect(await repairAndCount()).toBe(50);
});

test("trailing zeros are truncated without losing complete writes", async () => {
  await appendFile(journal, Buffer.alloc(9000));
  expect(await repairAndCount()).toBe(50);
});

test("a torn final write and trailing zeros are truncated", async () => {
  await truncate(journal, (await stat(journal)).size - 10);
  await appendFile(journal, Buffer.alloc(5000));
  expect(await repairAndCount()).toBe(49);
});

/** Creates later WAL files without records, as if they were opened just as the power failed. */
async function createLaterWalFiles(content: Buffer): Promise<void> {
  const later = (by: number) =>
    journal.replace(/\d+(?=\.xlog$)/, (name) => String(Number(name) + by).padStart(20, "0"));
  const whole = await readFile(journal);
  const header = whole.toString("latin1", 0, whole.indexOf("\n\n") + 2);
  await writeFile(later(60), header.replace(/VClock: .*/, "VClock: {1: 60}"));
  await writeFile(later(70), content);
}

test.each([0, 4096])(
  "empty later WAL files are dropped along with a torn write before them (%i zeros)",
  async (zeros) => {
    await truncate(journal, (await stat(journal)).size - 10);
    await createLaterWalFiles(Buffer.alloc(zeros));
    expect(await repairAndCount()).toBe(49);
  },
);

test.each([0, 4096])(
  "a WAL file without a header is dropped without losing writes (%i zeros)",
  async (zeros) => {
    await writeFile(journal.replace(/\d+(?=\.xlog$)/, "9".padStart(20, "0")), Buffer.alloc(zeros));
    expect(await repairAndCount()).toBe(50);
  },
);

test("an empty snapshot is discarded in favour of the previous one", async () => {
  await tarantool.run();
  await tarantool.evalAsAdmin("box.cfg({}) box.snapshot() return true");
  await tarantool.kill();
  const { directory } = tarantool;
  const newest =
    (await readdir(directory))
      .filter((name) => name.endsWith(".snap"))
      .toSorted()
      .at(-1) ?? "";
  await truncate(join(directory, newest), 0);
  expect(await repairAndCount()).toBe(50);
});

test("a WAL corrupted in the middle is left for manual repair", async () => {
  const { size } = await stat(journal);
  await using file = await open(journal, "r+");
  await file.write(Buffer.alloc(100), 0, 100, Math.floor(size / 2));
  await repairWal(tarantool.directory);
  expect((await stat(journal)).size).toBe(size);
});

test("an empty or missing directory needs no repair", async () => {
  await using other = await TarantoolProcess.start();
  await repairWal(other.directory);
  await repairWal(join(other.directory, "missing"));
});
