import type { AclUser } from "./users.ts";

/** A capability that a group of Redis commands provides. */
interface Right {
  readonly commands: readonly string[];
  /** The ACL categories that contain all of the commands. */
  readonly categories: readonly string[];
  /** Other commands and categories whose ACL rules concern this permission. */
  readonly also: readonly string[];
  /** What to deny to revoke the permission. Redis may merge ACL rules, so this must be the merged form. */
  readonly whole: readonly string[];
}

/** Permission to replicate the data. */
export const COPYING: Right = {
  commands: ["psync", "sync"],
  categories: ["@all", "@admin", "@dangerous", "@slow"],
  also: [],
  whole: ["psync", "sync"],
};

export const SCRIPTS: Right = {
  commands: ["eval", "evalsha"],
  categories: ["@all", "@scripting", "@slow"],
  also: ["script", "@scripting"],
  whole: ["@scripting"],
};

export const WRITING: Right = {
  commands: ["set"],
  categories: ["@all", "@write", "@string", "@slow"],
  also: [],
  whole: ["@write"],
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

/** Returns the user's ACL rules that mention the permission explicitly. */
export function rulesAbout(right: Right, { rules }: AclUser): string[] {
  return rules.filter((rule) => names(right, rule));
}

export function has({ commands, categories }: Right, { rules }: AclUser): boolean {
  return commands.some((command) => isAllowed(rules, [command, ...categories]));
}

export function barred(right: Right, user: AclUser): AclUser {
  const rules = user.rules.filter((rule) => !names(right, rule));
  const denied = right.whole.filter((part) => isAllowed(rules, [part, ...right.categories]));
  return { ...user, rules: [...rules, ...denied.map((part) => `-${part}`)] };
}

/** Reverses `withoutPermission`, given the earlier result of `explicitRulesFor`. */
export function admitted(right: Right, user: AclUser, own: readonly string[]): AclUser {
  return { ...user, rules: [...user.rules.filter((rule) => !names(right, rule)), ...own] };
}

function names({ commands, also }: Right, rule: string): boolean {
  return isAbout([...commands, ...also], rule);
}

function isAbout(subjects: readonly string[], rule: string): boolean {
  return /^[+-]/.test(rule) && subjects.includes(rule.slice(1));
}

/** The last ACL rule that mentions any of `subjects` wins. */
function isAllowed(rules: readonly string[], subjects: readonly string[]): boolean {
  return rules.findLast((rule) => isAbout(subjects, rule))?.startsWith("+") === true;
}
