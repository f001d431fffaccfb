import { createHash } from "node:crypto";

import { CfgRefused, type DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { DEFAULT_USER, isOpen, portUser, type PortRole } from "#shared/databases/proxy-user-variants.ts";
import { isVersionAtLeast } from "./parse-info.ts";

/** The agent's user in each Redis that it creates, which leaves the default user to applications. */
export const AGENT_USER = "muster-agent";

/** Applications may not change the configuration, replication or fence, but need `ROLE` to find the primary. */
const APPLICATION_RULES = ["~*", "&*", "+@all", "-@admin", "+role"];
/** The ACL rule that denies writes. Redis enforces it inside scripts and transactions too. */
const NO_WRITES = "-@write";
const REPLICATION_COMMANDS = ["+ping", "+replconf", "+psync"];
const REPLICATION_RULES = ["resetchannels", "-@all", ...REPLICATION_COMMANDS];

export interface AclUser {
  readonly name: string;
  /** Whether the Redis ACL user may log in. */
  readonly on: boolean;
  /** ACL rules in `ACL LIST` order. The password appears only as a hash. */
  readonly rules: readonly string[];
}

/** Returns the desired ACL users; `ownUser` is the agent's. Throws `CfgRefused` for invalid logins. */
export function usersOf(
  { user, replUser, replicaSet }: Omit<DesiredEngineState, "cfg">,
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
  const replication =
    replUser === null || isShared ? [] : [aclUser(replUser.name, replUser.password, REPLICATION_RULES)];
  if (user === null) return replication;
  const { writesViaPort = false, hasReadPort = false } = replicaSet ?? {};
  const application = (...more: readonly string[]): AclUser =>
    aclUser(user.name, user.password, [...APPLICATION_RULES, ...more]);
  const variant = (role: PortRole, ...more: readonly string[]): AclUser => ({
    ...application(...more),
    name: portUser(user.name, role),
  });
  // The proxy ports' Redis users come first: a proxy that can log in as the application needs them up to date.
  return [
    ...(writesViaPort ? [variant("safe")] : []),
    ...(hasReadPort ? [variant("read", NO_WRITES)] : []),
    application(...(writesViaPort ? [NO_WRITES] : []), ...(isShared ? REPLICATION_COMMANDS : [])),
    ...replication,
  ];
}

/** Adapts ACL rules to a Redis version. Before 6.2 there are no channel rules: pub/sub may use all channels. */
export function adaptRulesToVersion(version: string, users: readonly AclUser[]): readonly AclUser[] {
  if (isVersionAtLeast(version, "7.0")) return users;
  const isLeftOut = isVersionAtLeast(version, "6.2") ? isImplied : isChannelRule;
  return users.map((user) => ({ ...user, rules: user.rules.filter((rule) => !isLeftOut(rule)) }));
}

/** In Redis 6.2 `ROLE` is not an admin command, so `ACL LIST` would omit the rule `+role`. */
function isImplied(rule: string): boolean {
  return rule === "+role";
}

function isChannelRule(rule: string): boolean {
  return rule.startsWith("&") || rule === "resetchannels";
}

function aclUser(name: string, password: string, rules: readonly string[]): AclUser {
  const credential = isOpen({ name, password }) ? "nopass" : passwordRule(password);
  return { name, on: true, rules: [credential, ...rules] };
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

/** Compares users ignoring rule order, which differs between Redis versions. */
export function isSameUser(one: AclUser, other: AclUser): boolean {
  const sorted = ({ name, on, rules }: AclUser) => [name, on, ...rules.toSorted()].join(" ");
  return sorted(one) === sorted(other);
}
