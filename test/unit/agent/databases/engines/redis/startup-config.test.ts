import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { redisStateFile } from "#agent/databases/engines/redis/local-state.ts";
import { prepareStart } from "#agent/databases/engines/redis/startup-config.ts";

describe("Redis startup arguments", () => {
  let directory: string;

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), "muster-start-"));
  });

  afterEach(() => rm(directory, { recursive: true }));

  const put = async (name: string, text: string): Promise<void> => {
    await mkdir(dirname(join(directory, name)), { recursive: true });
    await writeFile(join(directory, name), text);
  };

  test.each<[string, string, readonly (readonly [string, string])[], readonly string[]]>([
    ["disabled", "appendonly no\n", [], []],
    ["present", "appendonly yes\n", [["appendonlydir/appendonly.aof.manifest", "file …"]], []],
    ["written by an older version", "appendonly yes\n", [["appendonly.aof", "*1"]], []],
    [
      "custom name",
      'appendonly yes\nappendfilename "my log"\n',
      [["appendonlydir/my log.manifest", "…"]],
      [],
    ],
    ["missing", "hz 10\r\nappendonly yes\r\n", [["dump.rdb", "REDIS"]], ["--appendonly", "no"]],
    ["empty", "appendonly YES\n", [["appendonly.aof", ""]], ["--appendonly", "no"]],
    ["disabled by the last line", "appendonly yes\nappendonly no\n", [["dump.rdb", "REDIS"]], []],
  ])("the append-only file: %s", async (_, text, files, args) => {
    await put("redis.conf", text);
    for (const [name, content] of files) await put(name, content);
    expect(
      await prepareStart(
        join(directory, "redis.conf"),
        directory,
        redisStateFile(join(directory, "redis.json")),
      ),
    ).toEqual(args);
    expect(await readFile(join(directory, "redis.conf"), "utf8")).toBe(text);
  });

  test("leaves a passwordless default user unchanged", async () => {
    const text = "user default on nopass ~* &* +@all\n";
    await put("redis.conf", text);
    await prepareStart(
      join(directory, "redis.conf"),
      directory,
      redisStateFile(join(directory, "redis.json")),
    );
    expect(await readFile(join(directory, "redis.conf"), "utf8")).toBe(text);
  });
});
