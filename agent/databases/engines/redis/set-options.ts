import { unlessUnreachable } from "#agent/databases/engines/engine.ts";
import type { AppendOnlyFile } from "./append-only.ts";
import { APPEND_ONLY, leftOut, planOptions, REPLICAS_NEEDED, SEALED } from "./options.ts";
import type { OptionChange, Options } from "./options.ts";
import type { Database } from "./database.ts";
import { isSealed } from "./seal.ts";

/** Applies options, and rolls them back if Redis rejects one. */
export async function setOptions(
  database: Database,
  asked: Options,
  appendOnlyFile: AppendOnlyFile,
): Promise<readonly string[]> {
  const memory = await database.memory.read();
  const paths = leftOut(asked, memory.former);
  const wanted = Object.fromEntries(Object.entries(asked).filter(([name]) => !paths.includes(name)));
  const kept = Object.fromEntries(paths.map((name) => [name, memory.former[name] ?? ""]));
  const names = Object.keys({ ...memory.former, ...wanted });
  const before = await optionsUnsealed(database, names);
  const { changes, former } = planOptions(wanted, memory.former, before);
  await database.memory.change({ former: { ...memory.former, ...former } });
  const appends = wanted[APPEND_ONLY] ?? memory.former[APPEND_ONLY];
  appendOnlyFile.want(appends === undefined ? null : appends === "yes");
  const done: OptionChange[] = [];
  // Best effort: if Redis forbids changing its file paths, the files stay where they are.
  const moves = changes.filter(({ name }) => paths.includes(name));
  for (const { name, to } of moves) await database.redis.setOption(name, to).catch(unlessUnreachable);
  if (moves.length > 0) await database.redis.dump();
  try {
    for (const change of changes.filter(({ name }) => name !== APPEND_ONLY && !paths.includes(name))) {
      await setOptionUnsealed(database, change.name, change.to);
      done.unshift(change);
    }
  } catch (error) {
    for (const { name, from } of done) await setOptionUnsealed(database, name, from);
    throw error;
  }
  await database.memory.change({ former: { ...former, ...kept } });
  // Read the values back, because Redis normalizes some: 100mb becomes 104857600.
  const after = await optionsUnsealed(database, names);
  return names.filter((name) => after[name] !== before[name]);
}

/** Throws `CfgRefused` for options that `setOptions` would fail on, without changing anything. */
export async function judgeOptions(database: Database, asked: Options): Promise<void> {
  const { former } = await database.memory.read();
  const paths = leftOut(asked, former);
  const wanted = Object.fromEntries(Object.entries(asked).filter(([name]) => !paths.includes(name)));
  const names = Object.keys({ ...former, ...wanted });
  const { changes } = planOptions(wanted, former, await optionsUnsealed(database, names));
  for (const { name, to } of changes) await database.redis.tryOption(name, to);
}

/** Returns option values as they would be without the read-only fence. */
async function optionsUnsealed({ redis, memory }: Database, names: readonly string[]): Promise<Options> {
  const options = await redis.options(names);
  if (options[REPLICAS_NEEDED] !== SEALED) return options;
  return { ...options, [REPLICAS_NEEDED]: (await memory.read()).replicasNeeded };
}

async function setOptionUnsealed({ redis, memory }: Database, name: string, value: string): Promise<void> {
  if (name === REPLICAS_NEEDED && (await isSealed(redis))) await memory.change({ replicasNeeded: value });
  else await redis.setOption(name, value);
}
