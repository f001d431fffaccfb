import { expect, test } from "vitest";

import type { RedisCommands } from "#agent/databases/engines/redis/typed-command-wrappers.ts";
import { parseInfo } from "#agent/databases/engines/redis/parse-info.ts";
import { scriptBlockingCommands } from "#agent/databases/engines/redis/read-only-fence.ts";
import { parseUsers } from "#agent/databases/engines/redis/acl-user-definitions.ts";

const USERS = [
  "user default on nopass ~* +@all",
  "user shop on #12 ~* +@all -@admin",
  "user copier on #34 -@all +psync",
  "user gone off #56 ~* +@all",
];

const commandsFor = (version: string, role: string) =>
  scriptBlockingCommands({
    identity: async () =>
      parseInfo(`redis_version:${version}\r\nrole:${role}\r\nmaster_host:a\r\nmaster_port:1\r\n`),
    users: async () => parseUsers(USERS),
  } as unknown as RedisCommands);

test("the lease watchdog revokes scripting only on a primary older than Redis 7", async () => {
  const revokeScripting = (name: string) => ["ACL", "SETUSER", name, "-@scripting"];
  for (const version of ["6.0.16", "6.2.14"])
    expect(await commandsFor(version, "master")).toEqual([
      revokeScripting("default"),
      revokeScripting("shop"),
    ]);
  expect(await commandsFor("7.0.15", "master")).toEqual([]);
  expect(await commandsFor("6.0.16", "slave")).toEqual([]);
});
