import type { Source } from "#shared/databases/desired-state.ts";
import type { SourceFacts } from "#shared/databases/source/source-facts.ts";
import { SOURCE_OPTIONS, type SourceSettings } from "#shared/databases/source/source-settings.ts";
import {
  highestDatabaseOf,
  isLoading,
  isVersionAtLeast,
  numberOf,
  parseInfo,
  positionOf,
  primaryOf,
  releaseOf,
  versionOf,
  type Info,
} from "./parse-info.ts";
import { forkPointOf } from "./replication-epochs.ts";
import { connectToSource, printable } from "./source-connection.ts";

const OPTION_VALUE = /^[\w$-]{0,32}$/;
/** Parts of the server that it lists as modules. */
const BUILT_IN_MODULES = new Set(["lua", "vectorset"]);

/** Checks that an external Redis can be followed, without changing it. Rejects with the reason for the operator. */
export async function probeSource(source: Source): Promise<SourceFacts> {
  const { address } = source;
  using connection = await connectToSource(source);
  const [text, replicates] = await connection.send([["INFO"], ["REPLCONF", "capa", "eof"]]);
  if (typeof text !== "string") throw new Error(`${address} does not permit INFO`);
  const info = parseInfo(text);
  const mode = info.get("redis_mode") ?? info.get("server_mode") ?? "standalone";
  if (mode !== "standalone")
    throw new Error(`${address} is in ${printable(mode)} mode; only a standalone Redis can be followed`);
  if (replicates instanceof Error)
    throw new Error(
      `${address} does not accept replicas with this login, as with most hosted services; import an RDB file instead`,
    );
  return factsOf(info);
}

function factsOf(info: Info): SourceFacts {
  const primary = primaryOf(info);
  return {
    release: { ...releaseOf(info), version: printable(versionOf(info)) },
    position: positionOf(info),
    forkedAt: forkPointOf(info),
    backlogFrom:
      info.get("repl_backlog_active") === "1" ? numberOf(info, "repl_backlog_first_byte_offset") - 1 : null,
    upstream:
      primary === null
        ? null
        : { address: printable(primary), isLinked: info.get("master_link_status") === "up" },
    isLoading: isLoading(info),
    // NaN differs from itself, so a server without this counter never passes for unchanged.
    changes: Number(info.get("rdb_changes_since_last_save")),
    savedAtS: numberOf(info, "rdb_last_save_time"),
    memoryBytes: numberOf(info, "used_memory") - numberOf(info, "mem_not_counted_for_evict"),
    databases: highestDatabaseOf(info) + 1,
  };
}

/** Reads as much of a source's settings as the login may. */
export async function readSourceSettings(source: Source): Promise<SourceSettings> {
  using connection = await connectToSource(source);
  const [reply, users, ...pairs] = await connection.send([
    ["INFO"],
    ["ACL", "USERS"],
    ...SOURCE_OPTIONS.map((name) => ["CONFIG", "GET", name]),
  ]);
  const text = typeof reply === "string" ? reply : "";
  const info = parseInfo(text);
  const options = SOURCE_OPTIONS.flatMap((name, i) => {
    const pair = pairs[i];
    // `CONFIG` is often disabled, but `INFO` has some options too.
    const value: unknown = Array.isArray(pair) ? pair[1] : info.get(name.replaceAll("-", "_"));
    return typeof value === "string" && OPTION_VALUE.test(value) ? [[name, value] as const] : [];
  });
  const unlisted = isVersionAtLeast(versionOf(info), "6.0") ? null : [];
  return {
    options: Object.fromEntries(options),
    memoryLimitBytes: Number(info.get("maxmemory")) || 0,
    users: Array.isArray(users) ? users.map(String).map(printable) : unlisted,
    modules: [...text.matchAll(/^module:name=([^,\r]+)/gm)]
      .map(([, name = ""]) => printable(name))
      .filter((name) => !BUILT_IN_MODULES.has(name)),
  };
}
