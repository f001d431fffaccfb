import { rethrowIfUnreachable } from "#agent/databases/engines/engine-interface.ts";
import type { AppendOnlyFile } from "./aof-toggle.ts";
import {
  APPEND_ONLY,
  planOptions,
  REPLICA_LAG,
  REPLICAS_NEEDED,
  FENCE_REPLICA_COUNT,
  type OptionChange,
  type Options,
} from "./options.ts";
import type { RedisContext } from "./driver-context-type.ts";
import { fenceOptions, isFenced } from "./read-only-fence.ts";

const PATH_OPTIONS: readonly string[] = ["dir", "dbfilename"];

/** Returns the file path options that a database has kept from when they could be set. They are not refused. */
function keptPathOptions(desired: Options, former: Options): readonly string[] {
  return PATH_OPTIONS.filter((name) => Object.hasOwn(desired, name) && Object.hasOwn(former, name));
}

/** Applies options, and rolls them back if Redis rejects one. */
export async function setOptions(
  database: RedisContext,
  requested: Options,
  appendOnlyFile: AppendOnlyFile,
): Promise<readonly string[]> {
  const state = await database.localState.read();
  const paths = keptPathOptions(requested, state.former);
  const desired = Object.fromEntries(Object.entries(requested).filter(([name]) => !paths.includes(name)));
  const retained = Object.fromEntries(paths.map((name) => [name, state.former[name] ?? ""]));
  const names = Object.keys({ ...state.former, ...desired });
  const before = await optionsIgnoringFence(database, names);
  const { changes, former } = planOptions(desired, state.former, before);
  await database.localState.change({ former: { ...state.former, ...former } });
  const appends = desired[APPEND_ONLY] ?? state.former[APPEND_ONLY];
  appendOnlyFile.setDesired(appends === undefined ? null : appends === "yes");
  const done: OptionChange[] = [];
  // Best effort: if Redis forbids changing its file paths, the files stay where they are.
  const moves = changes.filter(({ name }) => paths.includes(name));
  for (const { name, to } of moves) await database.redis.setOption(name, to).catch(rethrowIfUnreachable);
  if (moves.length > 0) await database.redis.dump();
  try {
    for (const change of changes.filter(({ name }) => name !== APPEND_ONLY && !paths.includes(name))) {
      await setOptionKeepingFence(database, change.name, change.to);
      done.unshift(change);
    }
  } catch (error) {
    for (const { name, from } of done) await setOptionKeepingFence(database, name, from);
    throw error;
  }
  await database.localState.change({ former: { ...former, ...retained } });
  // Read the values back, because Redis normalizes some: 100mb becomes 104857600.
  const after = await optionsIgnoringFence(database, names);
  return names.filter((name) => after[name] !== before[name]);
}

/** Throws `CfgRefused` for options that `setOptions` would fail on, without changing anything. */
export async function validateOptions(database: RedisContext, requested: Options): Promise<void> {
  const { former } = await database.localState.read();
  const paths = keptPathOptions(requested, former);
  const desired = Object.fromEntries(Object.entries(requested).filter(([name]) => !paths.includes(name)));
  const names = Object.keys({ ...former, ...desired });
  const { changes } = planOptions(desired, former, await optionsIgnoringFence(database, names));
  for (const { name, to } of changes) await database.redis.validateOption(name, to);
}

async function optionsIgnoringFence(
  { redis, localState }: RedisContext,
  names: readonly string[],
): Promise<Options> {
  const options = await redis.options(names);
  const { replicasNeeded, replicaLag } = await localState.read();
  const isHeld = options[REPLICA_LAG] === "0" && (await isFenced(redis));
  return {
    ...options,
    ...(options[REPLICAS_NEEDED] === FENCE_REPLICA_COUNT && { [REPLICAS_NEEDED]: replicasNeeded }),
    ...(isHeld && { [REPLICA_LAG]: replicaLag }),
  };
}

async function setOptionKeepingFence(
  { redis, localState }: RedisContext,
  name: string,
  value: string,
): Promise<void> {
  if (name === REPLICAS_NEEDED && (await isFenced(redis))) await localState.change({ replicasNeeded: value });
  else if (
    name === REPLICA_LAG &&
    /^[1-9]\d{0,8}$/.test(value) &&
    (await fenceOptions({ redis, localState })).isHeld
  )
    await localState.change({ replicaLag: value });
  else await redis.setOption(name, value);
}
