import type { AclUser } from "./acl-user-definitions.ts";

/** A capability that a group of Redis commands provides. */
interface Permission {
  readonly commands: readonly string[];
  /** The Redis ACL categories that contain all of a permission's commands. */
  readonly categories: readonly string[];
  /** Other commands and categories whose ACL rules concern this permission. */
  readonly related: readonly string[];
  /** What to deny to revoke the permission. Redis may merge ACL rules, so this must be the merged form. */
  readonly revokes: readonly string[];
}

export const SYNC_PERMISSION: Permission = {
  commands: ["psync", "sync"],
  categories: ["@all", "@admin", "@dangerous", "@slow"],
  related: [],
  revokes: ["psync", "sync"],
};

export const SCRIPT_PERMISSION: Permission = {
  commands: ["eval", "evalsha"],
  categories: ["@all", "@scripting", "@slow"],
  related: ["script", "@scripting"],
  revokes: ["@scripting"],
};

export const WRITE_PERMISSION: Permission = {
  commands: ["set"],
  categories: ["@all", "@write", "@string", "@slow"],
  related: [],
  revokes: ["@write"],
};

/** A typical write command of each data type, with its ACL categories other than `@all` and `@write`. */
const TYPICAL_WRITES = [
  ["set", "@string", "@slow"],
  ["incr", "@string", "@fast"],
  ["del", "@keyspace", "@slow"],
  ["hset", "@hash", "@fast"],
  ["lpush", "@list", "@fast"],
  ["rpush", "@list", "@fast"],
  ["sadd", "@set", "@fast"],
  ["zadd", "@sortedset", "@fast"],
  ["xadd", "@stream", "@fast"],
];

/** Whether a user can write. Unlike `WRITE_PERMISSION`, this detects users limited to one data type. */
export function mayWrite({ rules }: AclUser): boolean {
  return TYPICAL_WRITES.some((subjects) => isAllowed(rules, [...subjects, "@all", "@write"]));
}

export function explicitRulesFor(permission: Permission, { rules }: AclUser): string[] {
  return rules.filter((rule) => mentions(permission, rule));
}

export function hasPermission({ commands, categories }: Permission, { rules }: AclUser): boolean {
  return commands.some((command) => isAllowed(rules, [command, ...categories]));
}

export function withoutPermission(permission: Permission, user: AclUser): AclUser {
  const rules = user.rules.filter((rule) => !mentions(permission, rule));
  const denied = permission.revokes.filter((part) => isAllowed(rules, [part, ...permission.categories]));
  return { ...user, rules: [...rules, ...denied.map((part) => `-${part}`)] };
}

/** Gives a Redis user back a revoked permission, from the ACL rules that `explicitRulesFor` returned earlier. */
export function withRestoredPermission(
  permission: Permission,
  user: AclUser,
  savedRules: readonly string[],
): AclUser {
  return { ...user, rules: [...user.rules.filter((rule) => !mentions(permission, rule)), ...savedRules] };
}

function mentions({ commands, related }: Permission, rule: string): boolean {
  return isAbout([...commands, ...related], rule);
}

function isAbout(subjects: readonly string[], rule: string): boolean {
  return /^[+-]/.test(rule) && subjects.includes(rule.slice(1));
}

/** The last ACL rule that mentions any of `subjects` wins. */
function isAllowed(rules: readonly string[], subjects: readonly string[]): boolean {
  return rules.findLast((rule) => isAbout(subjects, rule))?.startsWith("+") === true;
}
