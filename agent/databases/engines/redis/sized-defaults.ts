import { evictsAnyKey } from "#shared/model/durability-options.ts";
import { parseMemorySize } from "#shared/model/memory-size.ts";
import { backlogBytesFor, replicaBufferBytesFor } from "#shared/databases/engines/redis/buffers.ts";
import { APPEND_ONLY, type Options } from "./options.ts";
import { isLoading, numberOf, type Info } from "./parse-info.ts";

export const BUFFER_LIMIT = "client-output-buffer-limit";

/** Redis's default for `save`. */
const SNAPSHOTS = "3600 1 300 100 60 10000";

/**
 * Adds the defaults of a Redis that muster starts with its own command. Values are spelled as `CONFIG GET` returns
 * them, so that an unchanged one is not set again.
 *
 * @param aofProblem Why the append-only file does not work, in which case snapshots are all the persistence there is.
 */
export function withSizedDefaults(options: Options, info: Info, aofProblem: string | null): Options {
  const limitBytes = parseMemorySize(options["maxmemory"]) || null;
  const backlog = backlogBytesFor({
    limitBytes,
    usedBytes: isLoading(info) ? null : memoryWithoutBuffers(info),
    backlogBytes: numberOf(info, "repl_backlog_size"),
    isCache: evictsAnyKey(options),
  });
  const buffer = replicaBufferBytesFor(limitBytes, numberOf(info, "total_system_memory"));
  // A lower soft limit would end any sync that takes over a minute. The other classes have Redis's defaults.
  const limits = `normal 0 0 0 slave ${buffer} ${buffer} 60 pubsub 33554432 8388608 60`;
  return {
    // The backlog comes first, so that it has shrunk before a lower `maxmemory` applies.
    "repl-backlog-size": String(backlog),
    save: options[APPEND_ONLY] === "yes" && aofProblem === null ? "" : SNAPSHOTS,
    ...options,
    // The last entry for a class applies, so the operator's value overrides only the classes that it names.
    [BUFFER_LIMIT]: `${limits} ${options[BUFFER_LIMIT] ?? ""}`.trim(),
  };
}

/** Returns the memory that Redis uses, without the buffers for replication and the append-only file. */
export function memoryWithoutBuffers(info: Info): number {
  const backlog = Math.min(numberOf(info, "mem_replication_backlog"), numberOf(info, "repl_backlog_size"));
  return numberOf(info, "used_memory") - numberOf(info, "mem_not_counted_for_evict") - backlog;
}
