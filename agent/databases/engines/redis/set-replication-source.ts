import { CfgRefused, type DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import type { RedisCommands } from "./typed-command-wrappers.ts";
import { historiesOf, primaryOf } from "./parse-info.ts";
import type { RedisContext } from "./driver-context-type.ts";

/** Sets the replication source if it differs. Null stops replication. */
export async function replicateFrom(
  redis: RedisCommands,
  address: string | null,
): Promise<readonly string[]> {
  if (primaryOf(await redis.info()) === address) return [];
  await redis.replicateFrom(address);
  return ["replicaof"];
}

/** Throws `CfgRefused` if the database has data from outside this replica set, which a sync would erase. */
export async function requireNoForeignData(
  { redis, localState }: RedisContext,
  { uuid, master, peers }: NonNullable<DesiredEngineState["replicaSet"]>,
): Promise<void> {
  const info = await redis.info();
  const upstream = primaryOf(info);
  const isOfSet = [master, ...peers].some(({ address }) => address === upstream);
  if (isOfSet || (await localState.read()).set === uuid || historiesOf(info).length === 0) return;
  const advice =
    "if this replica has the newest data, make it the primary; otherwise empty its data directory and stop Redis without saving, and it joins the replica set at its next start";
  throw new CfgRefused("replicaof", `this replica has data that ${master.address} lacks; ${advice}`);
}
