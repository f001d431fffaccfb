import type { EngineKind } from "./engine-kinds.ts";

/** The options with which Redis has every write on disk before it acknowledges the write. */
export const DURABLE_REDIS_OPTIONS: Readonly<Record<string, string>> = {
  appendonly: "yes",
  appendfsync: "always",
  "no-appendfsync-on-rewrite": "no",
};

/** Returns whether an option, with name and value in lower case, breaks `safe` durability. */
type Rule = (name: string, value: string, majority: number) => boolean;

const VOIDS_SAFE: Readonly<Record<EngineKind, Rule>> = {
  redis: (name, value) => Object.hasOwn(DURABLE_REDIS_OPTIONS, name) && value !== DURABLE_REDIS_OPTIONS[name],
  postgres: (name, value) =>
    name === "synchronous_commit" && !["on", "yes", "true", "1", "remote_apply"].includes(value),
  tarantool: (name, value, majority) => {
    // Setting Tarantool's `wal_mode` to `write` also turns off muster's own syncing of the journal.
    if (name === "wal_mode") return value !== "fsync";
    if (name !== "replication_synchro_quorum") return false;
    return !(Number(value) >= majority || ["n", "n/2+1"].includes(value.replaceAll(" ", "")));
  },
};

/**
 * Returns the names, as written, of options that let a write be acknowledged before a quorum has it on disk. Null and
 * the empty string mean "not set".
 *
 * @param majority Quorum size, including the primary. The default suits two or three members.
 */
export function optionsThatVoidSafe(
  engine: EngineKind,
  options: Readonly<Record<string, unknown>>,
  majority = 2,
): string[] {
  return Object.entries(options)
    .filter(([, value]) => value !== null && value !== "")
    .filter(([name, value]) => VOIDS_SAFE[engine](name.toLowerCase(), textOf(value), majority))
    .map(([name]) => name);
}

function textOf(value: unknown): string {
  if (typeof value === "boolean") return value ? "yes" : "no";
  return String(value).toLowerCase();
}
