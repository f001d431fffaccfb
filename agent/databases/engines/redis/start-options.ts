import { CfgRefused } from "#agent/databases/engines/engine-interface.ts";
import {
  DATABASES_OPTION,
  START_OPTIONS,
  whyInvalidStartOption,
} from "#shared/databases/engines/redis/start-options.ts";
import type { RedisContext } from "./driver-context-type.ts";
import type { Options } from "./options.ts";

export interface StartOptionPlan {
  /** The requested options, with each start option at the value that Redis runs with. */
  readonly running: Options;
  /** The options for Redis's command line. One that was removed stays, with its initial value. */
  readonly next: Options;
  /** The names of the options that differ between the two. */
  readonly pending: readonly string[];
}

/** Separates the options that need a restart. Throws `CfgRefused` for one with which Redis would not start. */
export async function planStartOptions(
  { redis, localState }: RedisContext,
  requested: Options,
): Promise<StartOptionPlan> {
  const { startOptions: before } = await localState.read();
  const names = [...START_OPTIONS.keys()].filter((name) => name in requested || name in before);
  const current = await redis.options(names);
  const next: Record<string, string> = {};
  for (const name of names) {
    const value = (requested[name] ?? START_OPTIONS.get(name)?.initial ?? "").toLowerCase();
    if (!(name in current) && name in requested) throw new CfgRefused(name, "Redis has no such option");
    const fault = whyInvalidStartOption(name, value);
    if (fault !== null) throw new CfgRefused(name, fault);
    if (name === DATABASES_OPTION && Number(value) < Number(current[name]))
      throw new CfgRefused(
        name,
        `cannot be lowered from ${current[name]}: Redis's files may refer to all of them`,
      );
    if (name in current) next[name] = value;
  }
  const pending = Object.keys(next).filter((name) => next[name] !== current[name]);
  return { running: { ...requested, ...current }, next, pending };
}
