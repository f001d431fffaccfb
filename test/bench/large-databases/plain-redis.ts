import { isAofComplete } from "#agent/databases/engines/redis/save-to-disk.ts";
import { parseInfo } from "#agent/databases/engines/redis/parse-info.ts";
import { replicaBufferBytesFor } from "#shared/databases/engines/redis/buffers.ts";
import { DURABLE_REDIS_OPTIONS } from "#shared/model/durability-options.ts";
import { UnmanagedRedis } from "#test/integration/engines/unmanaged-redis-fixture.ts";
import { askRedis, type Endpoint } from "./datasets.ts";
import { until } from "./wait.ts";

export const PLAIN_PASSWORD = "of-the-plain-redis";

/** Starts a Redis outside muster, with the persistence and the replica buffer of a `safe` database. */
export function startPlainRedis(limitMb: number, ...lines: readonly string[]): Promise<UnmanagedRedis> {
  return UnmanagedRedis.start([
    ...Object.entries(DURABLE_REDIS_OPTIONS).map((option) => option.join(" ")),
    'save ""',
    "repl-diskless-sync-delay 0",
    `client-output-buffer-limit replica ${replicaBufferBytesFor(limitMb * 2 ** 20)} 0 0`,
    `requirepass ${PLAIN_PASSWORD}`,
    `masterauth ${PLAIN_PASSWORD}`,
    ...lines,
  ]);
}

export function endpointOf({ port }: UnmanagedRedis): Endpoint {
  return { address: `127.0.0.1:${port}`, login: { name: "default", password: PLAIN_PASSWORD } };
}

/** Waits until a Redis has written its append-only file and, if it is a replica, its link is up. */
export function untilDurable(redis: UnmanagedRedis): Promise<void> {
  return until("the plain Redis is ready", async () => {
    const info = parseInfo(await askRedis(endpointOf(redis), "INFO"));
    return info.get("master_link_status") !== "down" && isAofComplete(info);
  });
}
