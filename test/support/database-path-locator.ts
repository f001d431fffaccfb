import { locatorOf } from "#agent/databases/engines/untrusted-paths.ts";

/** Path locator for tests without an agent. It accepts the file paths of any declared database. */
export const permissiveLocator = locatorOf({ workDir: "/", managed: false, command: null }, "/dev");
