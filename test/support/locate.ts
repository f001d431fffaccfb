import { locatorOf } from "#agent/databases/engines/locate.ts";

/** Accepts the paths of a declared database on a host without an agent. */
export const anywhere = locatorOf({ workDir: "/", managed: false, command: null }, "/dev");
