import { createHash } from "node:crypto";

import { CfgRefused, type DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { DEFAULT_USER, isOpen, portUser } from "#shared/databases/proxy-user-variants.ts";
import { isVersionAtLeast } from "./parse-info.ts";
import type { Login, RoleLogin } from "#shared/databases/desired-state.ts";
import type { LoginRole } from "#shared/model/database-logins.ts";

/** What client libraries and job queues need of `CLIENT`, all of which Redis 6 counts as administrative. */
const CLIENT_RULES = "list id info getname setname reply tracking trackinginfo caching getredir"
  .split(" ")
  .map((name) => `+client|${name}`);
/** Applications may not change the configuration, replication or fence, but need `ROLE` to find the primary. */
const APPLICATION_RULES = ["~*", "&*", "+@all", "-@admin", "+role", ...CLIENT_RULES];
const STATISTICS_RULES = [
  "+lastsave",
  "+slowlog|get",
  "+slowlog|len",
  "+latency|latest",
  "+latency|history",
  "+latency|histogram",
];
/** The ACL rule that denies writes. Redis enforces it inside scripts and transactions too. */
const NO_WRITES = "-@write";
/** What is left of `@write` while the disk is nearly full. */
const DELETE_RULES = [
  "del unlink flushall flushdb expire expireat pexpire pexpireat hdel lpop rpop blpop brpop lrem ltrim spop srem",
  "xack xdel xtrim zpopmax zpopmin zrem zremrangebylex zremrangebyrank zremrangebyscore",
].flatMap((names) => names.split(" ").map((name) => `+${name}`));
/** No role may change options, users or replication, which the agent owns. Only `admin` reads the replication password. */
const ROLE_RULES: Readonly<Record<LoginRole, readonly string[]>> = {
  admin: [
    ...APPLICATION_RULES,
    ..."+config|get +config|resetstat +client|kill +client|unblock +acl|log +monitor +slowlog +latency +lastsave".split(
      " ",
    ),
  ],
  "read-write": APPLICATION_RULES,
  "read-only": [
    ...APPLICATION_RULES,
    NO_WRITES,
    "-publish",
    "-spublish",
    "-script|flush",
    "-script|kill",
    "-function|kill",
  ],
  monitoring: [
    ..."resetchannels -@all +@connection -@admin +info +role +time +dbsize +memory|stats".split(" "),
    ...CLIENT_RULES,
    ...STATISTICS_RULES,
  ],
};
const REPLICATION_COMMANDS = ["+ping", "+replconf", "+psync"];
const REPLICATION_RULES = ["resetchannels", "-@all", ...REPLICATION_COMMANDS];

export interface AclUser {
  readonly name: string;
  /** Whether the Redis ACL user may log in. */
  readonly on: boolean;
  /** ACL rules in `ACL LIST` order. The password appears only as a hash. */
  readonly rules: readonly string[];
}

export function refusesDirectWrites(replicaSet: DesiredEngineState["replicaSet"]): boolean {
  return replicaSet?.writesViaPort === true;
}

/** Returns the desired ACL users; `ownUser` is the agent's. Throws `CfgRefused` for invalid logins. */
export function usersOf(
  {
    user,
    replUser,
    logins = [],
    previousPasswords = [],
    replicaSet,
    diskLimit,
  }: Omit<DesiredEngineState, "cfg">,
  ownUser = DEFAULT_USER,
): readonly AclUser[] {
  for (const [option, login] of Object.entries({ user, replUser })) {
    const taken = option === "user" ? [ownUser] : [...new Set([DEFAULT_USER, ownUser])];
    if (login !== null && (taken.includes(login.name) || !/^[^\s\0]+$/.test(login.name))) {
      throw new CfgRefused(option, `the user name must not contain spaces or be "${taken.join('" or "')}"`);
    }
  }
  if (user !== null && replUser === null && (replicaSet?.peers.length ?? 0) > 0) {
    throw new CfgRefused(
      "replUser",
      "replication credentials are required when the replicas have an application user",
    );
  }
  const isShared = user !== null && user.name === replUser?.name;
  if (isShared && user.password !== replUser.password)
    throw new CfgRefused(
      "replUser",
      "has the same name as the application user but a different password; use the same password or another name",
    );
  const aclUser = (login: Login, rules: readonly string[], name = login.name): AclUser => {
    const accepted = [login, ...previousPasswords.filter((one) => one.name === login.name)];
    const credentials = accepted.some(isOpen)
      ? ["nopass"]
      : accepted.map(({ password }) => passwordRule(password));
    return { name, on: true, rules: [...credentials, ...rules] };
  };
  const replication = replUser === null || isShared ? [] : [aclUser(replUser, REPLICATION_RULES)];
  if (user === null) return replication;
  const { writesViaPort = false, hasReadPort = false } = replicaSet ?? {};
  const withVariants = ({ role, ...login }: RoleLogin, ...more: readonly string[]): AclUser[] => {
    const isLimited = diskLimit !== undefined && (role === "admin" || role === "read-write");
    const rules = [...ROLE_RULES[role], ...(isLimited ? [NO_WRITES, ...DELETE_RULES] : [])];
    // The proxy ports' Redis users come first: a proxy that can log in as the application needs them up to date.
    return [
      ...(writesViaPort ? [aclUser(login, rules, portUser(login.name, "safe"))] : []),
      ...(hasReadPort ? [aclUser(login, [...rules, NO_WRITES], portUser(login.name, "read"))] : []),
      aclUser(login, [...rules, ...(refusesDirectWrites(replicaSet) ? [NO_WRITES] : []), ...more]),
    ];
  };
  return [
    ...logins.filter(({ name }) => name !== ownUser).flatMap((login) => withVariants(login)),
    ...withVariants({ ...user, role: "read-write" }, ...(isShared ? REPLICATION_COMMANDS : [])),
    ...replication,
  ];
}

/** Redis 6 has no shard channels, and cannot deny a subcommand. */
const SINCE_REDIS_7 = /^-(?:spublish|\w+\|\w+)$/;
const CHANNEL_RULE = /^(?:&.*|resetchannels)$/;

/** Adapts ACL rules to a Redis version. Before 6.2 there are no channel rules: pub/sub may use all channels. */
export function adaptRulesToVersion(version: string, users: readonly AclUser[]): readonly AclUser[] {
  if (isVersionAtLeast(version, "7.0")) return users;
  const hasChannels = isVersionAtLeast(version, "6.2");
  const isKnown = (rule: string): boolean =>
    !SINCE_REDIS_7.test(rule) && (hasChannels || !CHANNEL_RULE.test(rule));
  return users.map((user) => ({ ...user, rules: user.rules.filter(isKnown) }));
}

export function passwordRule(password: string): string {
  return `#${createHash("sha256").update(password).digest("hex")}`;
}

export function userCommand({ name, on, rules }: AclUser): readonly string[] {
  return ["ACL", "SETUSER", name, "reset", on ? "on" : "off", ...rules];
}

/** ACL rules that every Redis user has after `reset`, and that only some Redis versions list. */
const IMPLICIT_RULES = ["sanitize-payload", "alldbs"];

/** Parses `ACL LIST` lines: `user NAME on RULE RULE …`. */
export function parseUsers(list: readonly string[]): readonly AclUser[] {
  return list.map((line) => {
    const [, name = "", state, ...rules] = line.split(" ");
    return { name, on: state === "on", rules: rules.filter((rule) => !IMPLICIT_RULES.includes(rule)) };
  });
}
