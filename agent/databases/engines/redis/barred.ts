import type { AclUser } from "./users.ts";

/** Something that several commands do. */
interface Right {
  readonly commands: readonly string[];
  /** All that each of them belongs to. */
  readonly categories: readonly string[];
  /** What rules about this right may name beside those commands. */
  readonly also: readonly string[];
  /** What is taken away with it. Redis may sum up rules of its own accord, so it has to be what it would make of them. */
  readonly whole: readonly string[];
}

/** To get a copy of the data. */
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

/** To change data. */
export const WRITING: Right = {
  commands: ["set"],
  categories: ["@all", "@write", "@string", "@slow"],
  also: [],
  whole: ["@write"],
};

/** A typical write of each data type, with the categories that it has beside `@all` and `@write`. */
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

/** Unlike WRITING, this also finds an operator's user that is limited to one data type. */
export function mayWrite({ rules }: AclUser): boolean {
  return TYPICAL_WRITES.some((subjects) => isAllowed(rules, [...subjects, "@all", "@write"]));
}

/** What a user's rules say of it by name. */
export function rulesAbout(right: Right, { rules }: AclUser): string[] {
  return rules.filter((rule) => names(right, rule));
}

export function has({ commands, categories }: Right, { rules }: AclUser): boolean {
  return commands.some((command) => isAllowed(rules, [command, ...categories]));
}

/** The same user without that right. */
export function barred(right: Right, user: AclUser): AclUser {
  const rules = user.rules.filter((rule) => !names(right, rule));
  const denied = right.whole.filter((part) => isAllowed(rules, [part, ...right.categories]));
  return { ...user, rules: [...rules, ...denied.map((part) => `-${part}`)] };
}

/** Undoes `barred`, given what rulesAbout said before. */
export function admitted(right: Right, user: AclUser, own: readonly string[]): AclUser {
  return { ...user, rules: [...user.rules.filter((rule) => !names(right, rule)), ...own] };
}

function names({ commands, also }: Right, rule: string): boolean {
  return isAbout([...commands, ...also], rule);
}

function isAbout(subjects: readonly string[], rule: string): boolean {
  return /^[+-]/.test(rule) && subjects.includes(rule.slice(1));
}

/** The last rule about any of these counts. */
function isAllowed(rules: readonly string[], subjects: readonly string[]): boolean {
  return rules.findLast((rule) => isAbout(subjects, rule))?.startsWith("+") === true;
}
