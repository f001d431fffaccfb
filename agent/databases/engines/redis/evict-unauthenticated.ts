import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";
import { passwordRule } from "./acl-user-definitions.ts";
import type { RedisContext } from "./driver-context-type.ts";
import type { Info } from "./parse-info.ts";

/** Fraction of `maxclients` above which connections are closed. */
const EVICTION_THRESHOLD = 0.8;
/** A `CLIENT LIST` entry that may lack a login: it is of the default user, unnamed, and neither blocked nor subscribed. */
const SUSPECT = /^id=(\d+) .* name= .*\bidle=(\d+) flags=N .* user=default(?: |$)/gm;

/**
 * Keeps connections that never log in from filling `maxclients`, as Redis has no login deadline. They count as the
 * default user's. If applications use that user too, Redis does not distinguish the two, so only the excess is closed,
 * the longest idle first.
 */
export async function evictUnauthenticated({ redis, localState }: RedisContext, info: Info): Promise<void> {
  const limit = EVICTION_THRESHOLD * Number(info.get("maxclients") ?? Infinity);
  const excess = Math.ceil(Number(info.get("connected_clients")) - limit);
  if (!(excess > 0)) return;
  const { password, ownUser } = await localState.read();
  if (password === null || ownUser === null) return;
  const { rules = [] } = (await redis.users()).find(({ name }) => name === DEFAULT_USER) ?? {};
  if (rules.includes("nopass")) return;
  if (rules.every((rule) => !rule.startsWith("#") || rule === passwordRule(password)))
    return redis.disconnect(DEFAULT_USER);
  const suspects = [...(await redis.clients()).matchAll(SUSPECT)].toSorted(
    (a, b) => Number(b[2]) - Number(a[2]),
  );
  await Promise.all(suspects.slice(0, excess).map(([, id = ""]) => redis.closeClient(id)));
}
