import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { redisStateFile } from "#agent/databases/engines/redis/local-state.ts";
import { prepareStart } from "#agent/databases/engines/redis/startup-config.ts";
import { passwordRule } from "#agent/databases/engines/redis/acl-user-definitions.ts";

let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-start-"));
});
afterEach(() => rm(directory, { recursive: true }));

test("a new Redis requires the agent's password from its first start", async () => {
  const path = join(directory, "redis.json");
  const prepare = () => prepareStart(join(directory, "redis.conf"), directory, redisStateFile(path));
  const configuredRule = async () =>
    /^user default on (#\w+)/m.exec(await readFile(join(directory, "redis.conf"), "utf8"))?.[1];
  await prepare();
  const { password } = await redisStateFile(path).read();
  expect(await configuredRule()).toBe(passwordRule(password ?? ""));
  // If the agent's local state is lost, a new password is generated.
  await rm(path);
  await prepare();
  const { password: next } = await redisStateFile(path).read();
  expect(next).not.toBe(password);
  expect(await configuredRule()).toBe(passwordRule(next ?? ""));
});
