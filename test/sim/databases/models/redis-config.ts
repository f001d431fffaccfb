import { ErrorReply } from "redis";

import type { Login } from "#agent/databases/engines/engine-interface.ts";
import { hasPermission, SYNC_PERMISSION } from "#agent/databases/engines/redis/acl-permissions.ts";
import { AGENT_USER } from "#shared/databases/proxy-user-variants.ts";
import { passwordRule, type AclUser } from "#agent/databases/engines/redis/acl-user-definitions.ts";
import { FENCE_REPLICA_COUNT, REPLICAS_NEEDED, REPLICA_LAG } from "#agent/databases/engines/redis/options.ts";
import type { Disk } from "./disk.ts";
import { AGENT_DIR, WORK_DIR } from "./machine.ts";
import { AOF_NAME, DUMP_NAME } from "./redis-persistence.ts";

export const CONFIG_PATH = `${AGENT_DIR}/redis.conf`;
export const AGENT_PASSWORD = "known-to-the-agent";

/** Redis's defaults, and what the agent writes before the first start. */
const INITIAL = JSON.stringify({
  options: {
    [REPLICAS_NEEDED]: FENCE_REPLICA_COUNT,
    [REPLICA_LAG]: "10",
    appendfilename: AOF_NAME,
    appendfsync: "everysec",
    appendonly: "no",
    dbfilename: DUMP_NAME,
    dir: WORK_DIR,
    hz: "10",
    masterauth: "",
    masteruser: "",
    maxmemory: "0",
    "maxmemory-samples": "5",
    "no-appendfsync-on-rewrite": "no",
    "repl-backlog-ttl": "3600",
    replicaof: "",
    "stop-writes-on-bgsave-error": "yes",
  },
  users: ["default", AGENT_USER].map((name) => ({
    name,
    on: true,
    rules: [passwordRule(AGENT_PASSWORD), "~*", "&*", "+@all", "-psync", "-sync"],
  })),
});

/** A Redis process's options and ACL users. Changes survive a restart only after `rewrite`. */
export class RedisConfig {
  readonly options: Record<string, string>;
  users: readonly AclUser[];
  readonly #disk: Disk;

  constructor(disk: Disk) {
    const stored = JSON.parse(disk.textAt(CONFIG_PATH) ?? INITIAL) as Pick<RedisConfig, "options" | "users">;
    this.options = stored.options;
    this.users = stored.users;
    this.#disk = disk;
  }

  /** `CONFIG SET`, which sets all options or none. */
  set([name = "", value = "", ...more]: readonly string[]): void {
    if (/^\d+$/.test(this.options[name] ?? "") && !/^\d+$/.test(value))
      throw new ErrorReply(
        `ERR CONFIG SET failed (possibly related to argument '${name}') - must be a number`,
      );
    if (more.length > 0) this.set(more);
    this.options[name] = value;
  }

  rewrite(): void {
    if (this.#disk.isFull) throw new ErrorReply("ERR Rewriting config file: No space left on device");
    this.#disk.create(CONFIG_PATH, JSON.stringify(this));
  }

  setUser([name = "", ...changes]: readonly string[]): void {
    let { on = false, rules = [] } = this.users.find((user) => user.name === name) ?? {};
    for (const change of changes) {
      if (change === "reset") rules = [];
      else if (change === "on" || change === "off") on = change === "on";
      else rules = [...rules, change];
    }
    this.removeUser(name);
    this.users = [...this.users, { name, on, rules }].toSorted((a, b) => (a.name < b.name ? -1 : 1));
  }

  removeUser(name: string): void {
    this.users = this.users.filter((user) => user.name !== name);
  }

  userOf({ name, password }: Login): AclUser | undefined {
    return this.users.find(
      (user) => user.name === name && user.on && user.rules.includes(passwordRule(password)),
    );
  }

  allowsSync(login: Login): boolean {
    const user = this.userOf(login);
    return user !== undefined && hasPermission(SYNC_PERMISSION, user);
  }
}
