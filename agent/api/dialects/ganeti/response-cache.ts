import { ResponseCache } from "#agent/api/http/response-cache.ts";
import type { Queries } from "#agent/api/ports.ts";

import { toPythonJson } from "./python-json.ts";

/** Response cache size limit: enough for the few cached lists at the maximum number of instances. */
const BYTES_MAX = 128 * 1024 * 1024;

/** Creates the cache for responses derived from the whole registry and from host reports. */
export function createResponseCache(queries: Queries): ResponseCache {
  const { membership, inventory } = queries;
  /** Number of membership and inventory updates; null until the response cache is first used. */
  let updateCount: number | null = null;
  const getUpdateCount = (): number => {
    if (updateCount !== null) return updateCount;
    updateCount = 0;
    const onUpdate = (): void => void (updateCount = (updateCount ?? 0) + 1);
    // Never unsubscribed: the cache lives as long as the agent.
    membership.onChange(onUpdate);
    inventory.onChange(onUpdate);
    return updateCount;
  };
  const version = (): string => {
    const { leader, term, applied, config } = queries.status();
    return [applied, term, leader, ...config.voters].join(" ");
  };
  return new ResponseCache(
    { version, updateCount: getUpdateCount },
    { serialize: toPythonJson, bytesMax: BYTES_MAX },
  );
}
