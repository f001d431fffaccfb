import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { redisMemory } from "#agent/databases/engines/redis/memory.ts";
import { prepareStart } from "#agent/databases/engines/redis/start.ts";
import { passwordRule } from "#agent/databases/engines/redis/users.ts";

let folder: string;
beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "muster-start-"));
});
afterEach(() => rm(folder, { recursive: true }));

test("a new Redis requires the agent's password from its first start", async () => {
  const path = join(folder, "redis.json");
  const prepare = () => prepareStart(join(folder, "redis.conf"), folder, redisMemory(path));
  const asked = async () =>
    /^user default on (#\w+)/m.exec(await readFile(join(folder, "redis.conf"), "utf8"))?.[1];
  await prepare();
  const { password } = await redisMemory(path).read();
  expect(await asked()).toBe(passwordRule(password ?? ""));
  // If the agent's local state is lost, a new password is generated.
  await rm(path);
  await prepare();
  const { password: next } = await redisMemory(path).read();
  expect(next).not.toBe(password);
  expect(await asked()).toBe(passwordRule(next ?? ""));
});
