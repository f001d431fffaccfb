import { expect, test } from "vitest";

import { whyNotIsolable } from "#agent/databases/engines/redis/isolation-check.ts";
import { permissiveLocator as locate } from "#test/support/database-path-locator.ts";

const workDir = "/no/such/cache";

test("a Redis with all its files in work_dir can be isolated", async () => {
  const command = ["/opt/bin/valkey-server", "--dir", workDir, "--aclfile", "users.acl"] as const;
  expect(await whyNotIsolable({ workDir, locate }, command)).toBeNull();
  expect(
    await whyNotIsolable({ workDir, locate, files: { login_file: `${workDir}/login` } }, command),
  ).toContain("the agent's file");
});

test.each([
  [["docker", "run", "redis"], "does not start Redis directly"],
  [["redis-server", "absent.conf"], "cannot be read"],
  [["redis-server", import.meta.filename], "outside its `work_dir`"],
  [["redis-server", "--aclfile", "../users.acl"], "outside its `work_dir`"],
  [["redis-server", "--dir", "/srv"], "`dir` differs from"],
  [["redis-server", "--unixsocket", "/tmp/redis.sock"], "`unixsocket`"],
] as const)("%j is not isolated: %s", async (command, reason) => {
  expect(await whyNotIsolable({ workDir, locate }, command)).toContain(reason);
});
