import type { DesiredEngineState, Login } from "#agent/databases/engines/engine-interface.ts";
import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";
import type { Options } from "./options.ts";
import type { RedisCommands, TemporaryOverride } from "./typed-command-wrappers.ts";
import { primaryOf } from "./parse-info.ts";

// A replica reconnects by itself, and accepts any full sync: it discards its data, even for none or for data that it
// cannot read. While the gate is closed, its replication login is invalid. An established link stays, but no new one
// gets as far as a sync, even if the agent is down.

const CLOSED: Options = { masteruser: "muster-sync-paused", masterauth: "none" };

/** Lets a replica connect with this login. Returns the names of the changed options. */
export function openSyncGate(redis: RedisCommands, login: Login | null): Promise<readonly string[]> {
  return setLogin(redis, {
    // A source before Redis 6 knows no user names.
    masteruser: login === null || login.name === DEFAULT_USER ? "" : login.name,
    masterauth: login?.password ?? "",
  });
}

/**
 * Lets a replica connect to a Redis 6 or later that has no password, and so accepts any. If the replica sent none,
 * closing the gate during its handshake would leave it waiting a minute for a reply to `AUTH`.
 */
export function openSyncGateWithoutLogin(redis: RedisCommands): Promise<readonly string[]> {
  return setLogin(redis, { ...CLOSED, masteruser: DEFAULT_USER });
}

export function closeSyncGate(redis: RedisCommands): Promise<readonly string[]> {
  return setLogin(redis, CLOSED);
}

export async function isSyncGateClosed(redis: RedisCommands): Promise<boolean> {
  return (await redis.options(["masteruser"]))["masteruser"] === CLOSED["masteruser"];
}

/** Sets the gate around `setPrimary`, so that it never opens towards the previous primary. A source has its own rules. */
export async function withSyncPermission(
  redis: RedisCommands,
  { replUser, replicaSet }: DesiredEngineState,
  setPrimary: () => Promise<readonly string[]>,
): Promise<readonly string[]> {
  if (replicaSet?.source !== undefined) return setPrimary();
  const wasClosed = await isSyncGateClosed(redis);
  const closes = replicaSet?.sync === "denied" || (replicaSet?.sync === "unchanged" && wasClosed);
  const setGate = () => (closes ? closeSyncGate(redis) : openSyncGate(redis, replUser));
  const [first, second] = wasClosed ? [setPrimary, setGate] : [setGate, setPrimary];
  const changed = [...(await first()), ...(await second())];
  if (closes === wasClosed) return changed;
  // Reconnecting saves the wait for Redis's next attempt, or cancels a transfer.
  const info = await redis.info();
  const primary = primaryOf(info);
  if (primary !== null && info.get("master_link_status") !== "up") await redis.reconnectTo(primary);
  return changed;
}

/** Returns config file overrides with which a restarted replica waits for its agent. */
export async function closedGateOverrides(redis: RedisCommands): Promise<TemporaryOverride[]> {
  const current = await redis.options(Object.keys(CLOSED));
  return Object.entries(CLOSED).map(([name, value]) => ({
    set: ["CONFIG", "SET", name, value],
    undo: ["CONFIG", "SET", name, current[name] ?? ""],
  }));
}

async function setLogin(redis: RedisCommands, desired: Options): Promise<readonly string[]> {
  const current = await redis.options(Object.keys(desired));
  const differing = Object.entries(desired).filter(([name, value]) => current[name] !== value);
  await Promise.all(differing.map(([name, value]) => redis.setOption(name, value)));
  return differing.map(([name]) => name);
}
