import type { EngineKind } from "./engine-kinds.ts";

/** The options with which Redis has every write on disk before it acknowledges the write. */
export const DURABLE_REDIS_OPTIONS: Readonly<Record<string, string>> = {
  appendonly: "yes",
  appendfsync: "always",
  "no-appendfsync-on-rewrite": "no",
};

/** Why a Redis with the operator's TLS files cannot be `safe`. */
export const NOT_SAFE_WITH_OWN_TLS =
  "muster cannot confirm that writes are replicated when Redis uses your own TLS files; send WAIT from the application instead";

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

/** Whether options make a database a cache that may evict any key. Only Redis has that option. */
export function evictsAnyKey(options: Readonly<Record<string, unknown>>): boolean {
  return Object.entries(options).some(
    ([name, value]) => name.toLowerCase() === "maxmemory-policy" && textOf(value).startsWith("allkeys-"),
  );
}

/** Returns the durability of a database for which none is named. A cache keeps no write for certain anyway. */
export function defaultDurabilityOf(options: Readonly<Record<string, unknown>>): "fast" | "safe" {
  return evictsAnyKey(options) ? "fast" : "safe";
}

function textOf(value: unknown): string {
  if (typeof value === "boolean") return value ? "yes" : "no";
  return String(value).toLowerCase();
}
