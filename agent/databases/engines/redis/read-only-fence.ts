import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";
import { incompleteAofOverrides } from "./aof-toggle.ts";
import {
  withRestoredPermission,
  withoutPermission,
  SYNC_PERMISSION,
  hasPermission,
  explicitRulesFor,
  SCRIPT_PERMISSION,
  WRITE_PERMISSION,
} from "./acl-permissions.ts";
import type { RedisCommands, TemporaryOverride } from "./typed-command-wrappers.ts";
import type { RedisContext } from "./driver-context-type.ts";
import type { RedisStateFile } from "./local-state.ts";
import { isVersionAtLeast, primaryOf, positionOf, type Info } from "./parse-info.ts";
import { REPLICA_LAG, REPLICAS_NEEDED, FENCE_REPLICA_COUNT } from "./options.ts";
import { AGENT_USER } from "#shared/databases/proxy-user-variants.ts";
import { userCommand, type AclUser } from "./acl-user-definitions.ts";
import { closedGateOverrides } from "./sync-gate.ts";

export async function isFenced(redis: RedisCommands): Promise<boolean> {
  return (await redis.options([REPLICAS_NEEDED]))[REPLICAS_NEEDED] === FENCE_REPLICA_COUNT;
}

/**
 * Blocks all writes, even by administrators. A primary that had a lease holds them; any other Redis rejects them. On a
 * full disk, state that cannot be saved stays in memory.
 */
export async function fenceWrites(
  { redis, localState }: RedisContext,
  { holds = false } = {},
): Promise<void> {
  const hadLease = (await localState.read()).promotion !== null;
  await localState.change({ promotion: null }).catch(ignore);
  const { needed, lag, isHeld } = await fenceOptions({ redis, localState });
  await localState
    .change({ replicaLag: lag, ...(needed !== FENCE_REPLICA_COUNT && { replicasNeeded: needed }) })
    .catch(ignore);
  const shouldHold = (holds || hadLease || isHeld) && primaryOf(await redis.identity()) === null;
  if (shouldHold && (await redis.canHoldWrites())) await redis.holdWrites();
  else if (isHeld || needed !== FENCE_REPLICA_COUNT) {
    await redis.setOption(REPLICA_LAG, lag);
    await redis.setOption(REPLICAS_NEEDED, FENCE_REPLICA_COUNT);
  }
  await blockScripts({ redis, localState });
  if (needed === FENCE_REPLICA_COUNT) return;
  const info = await redis.info();
  const fencedAt = { position: positionOf(info), runId: info.get("run_id") ?? "" };
  // Saving the fenced position is not awaited, because clients are waiting for the next primary. If it is lost, the
  // only cost is an unnecessary retained copy of the data.
  void localState.change({ sealedAt: fencedAt }).catch(ignore);
}

/** Reads the options that the fence uses. `lag` is the value that applies outside a hold. */
export async function fenceOptions({ redis, localState }: RedisContext) {
  const { [REPLICAS_NEEDED]: needed = "0", [REPLICA_LAG]: actualLag = "0" } = await redis.options([
    REPLICAS_NEEDED,
    REPLICA_LAG,
  ]);
  const lag = actualLag === "0" ? (await localState.read()).replicaLag : actualLag;
  return { needed, lag, actualLag, isHeld: needed === FENCE_REPLICA_COUNT && actualLag === "0" };
}

/** Makes a fenced replica a primary that holds writes. One pipeline leaves no moment in which to reject them. */
export async function becomeHeldPrimary(redis: RedisCommands): Promise<void> {
  if (primaryOf(await redis.identity()) === null) return;
  const canHold = await redis.canHoldWrites();
  await Promise.all([redis.replicateFrom(null), ...(canHold ? [redis.holdWrites()] : [])]);
}

/**
 * Sets a fenced Redis's replication source, and ends its hold, which would also stop replication. The same pipeline
 * first disconnects a former primary's clients, so that no waiting command gets an error. Returns the changed options.
 */
export async function demote(
  { redis, localState }: RedisContext,
  source: string | null,
): Promise<readonly string[]> {
  const { lag, isHeld } = await fenceOptions({ redis, localState });
  const { hasWriters } = await localState.read();
  const isChanged = primaryOf(await redis.identity()) !== source;
  await Promise.all([
    ...(hasWriters || isHeld ? [redis.disconnectClients()] : []),
    ...(isChanged ? [redis.replicateFrom(source)] : []),
    redis.endHold(lag),
  ]);
  await localState.change({ hasWriters: false }).catch(ignore);
  return isChanged ? ["replicaof"] : [];
}

async function blockScripts({ redis, localState }: RedisContext): Promise<void> {
  if (!scriptsBypassFence(await redis.identity())) return;
  const users = (await redis.users()).filter((user) => user.on && hasPermission(SCRIPT_PERMISSION, user));
  await localState.change({ silenced: await savedScriptRules(localState, users) }).catch(ignore);
  for (const user of users) await redis.setUser(withoutPermission(SCRIPT_PERMISSION, user));
}

/** Returns the commands with which the watchdog stops scripts from writing; none if the fence does so. */
export async function scriptBlockingCommands(redis: RedisCommands): Promise<readonly (readonly string[])[]> {
  if (!scriptsBypassFence(await redis.identity())) return [];
  const users = (await redis.users()).filter((user) => user.on && hasPermission(SCRIPT_PERMISSION, user));
  const denied = SCRIPT_PERMISSION.revokes.map((part) => `-${part}`);
  return users.map(({ name }) => ["ACL", "SETUSER", name, ...denied]);
}

export async function allowScripts({ redis, localState }: RedisContext): Promise<void> {
  const { silenced } = await localState.read();
  if (Object.keys(silenced).length === 0) return;
  for (const user of await redis.users()) {
    const rules = silenced[user.name];
    if (rules !== undefined && !hasPermission(SCRIPT_PERMISSION, user))
      await redis.setUser(withRestoredPermission(SCRIPT_PERMISSION, user, rules));
  }
}

/** Before Redis 7, scripts on a primary ignore `min-replicas-to-write`. */
function scriptsBypassFence(info: Info): boolean {
  return primaryOf(info) === null && !isVersionAtLeast(info.get("redis_version") ?? "", "7.0");
}

async function savedScriptRules(
  localState: RedisStateFile,
  users: readonly AclUser[],
): Promise<Record<string, string[]>> {
  const { silenced } = await localState.read();
  const saved = users.map((user) => [user.name, explicitRulesFor(SCRIPT_PERMISSION, user)] as const);
  return { ...silenced, ...Object.fromEntries(saved) };
}

function ignore(): void {}

/** State to persist before a database accepts writes. */
export const WRITABLE_STATE = { hasWriters: true, hasWritten: true, sealedAt: null } as const;

/** Lifts the read-only fence. Returns the names of the changed options. */
export async function liftFence({ redis, localState }: RedisContext): Promise<readonly string[]> {
  const { needed, lag } = await fenceOptions({ redis, localState });
  if (needed !== FENCE_REPLICA_COUNT) return [];
  await localState.change(WRITABLE_STATE);
  const { replicasNeeded } = await localState.read();
  await Promise.all([redis.setOption(REPLICAS_NEEDED, replicasNeeded), redis.endHold(lag)]);
  await allowScripts({ redis, localState });
  return [REPLICAS_NEEDED];
}

/**
 * Disconnects a demoted primary's clients. Many look up the primary only when connecting, and would otherwise stay and
 * have every write rejected. Not meant for a brief fence.
 */
export async function disconnectFormerWriters({ redis, localState }: RedisContext): Promise<void> {
  if (!(await localState.read()).hasWriters) return;
  await redis.disconnectClients();
  await localState.change({ hasWriters: false }).catch(ignore);
}

/** Lets replicas sync again after a restart. They are blocked by `saveConfig`, and initially by startup-config.ts. */
export async function admitReplicas({ redis, localState }: RedisContext): Promise<readonly string[]> {
  const { replicationUser, barred: known } = await localState.read();
  const own: typeof known = { [DEFAULT_USER]: [], [AGENT_USER]: [], ...known };
  const blocked = (await redis.users()).flatMap((user) => {
    if (user.name === replicationUser && !user.on) return [{ ...user, on: true }];
    const rules = own[user.name];
    if (rules === undefined || hasPermission(SYNC_PERMISSION, user)) return [];
    const open = withRestoredPermission(SYNC_PERMISSION, user, rules);
    return hasPermission(SYNC_PERMISSION, open) ? [open] : [];
  });
  for (const user of blocked) await redis.setUser(user);
  return blocked.length === 0 ? [] : ["users"];
}

/**
 * Rewrites Redis's config so that a set member always restarts fenced and rejecting replicas. Another node may be
 * primary by then, and after a crash a sync could erase writes that only the replicas still have.
 */
export async function saveConfig(database: RedisContext, isStartedByAgent = false): Promise<void> {
  const { redis, localState } = database;
  const overrides = [...(await incompleteAofOverrides(database))];
  if (!(await localState.read()).alone)
    overrides.push(...(await fenceOverrides(database)), ...(await blockReplicaOverrides(database)));
  if (isStartedByAgent) overrides.push(...(await closedGateOverrides(redis)));
  await redis.save([...overrides, ...(await aofReplayOverrides(database))]);
}

/**
 * Redis 7.0 and Valkey replay the transactions in the append-only file with the default user's permissions, and silently drop those it may not
 * run. So a default user that may not write starts with that permission, but disabled until the agent has configured it.
 */
async function aofReplayOverrides({ redis, localState }: RedisContext): Promise<TemporaryOverride[]> {
  if ((await localState.read()).ownUser === null) return [];
  const user = (await redis.users()).find(({ name }) => name === DEFAULT_USER);
  if (user === undefined || hasPermission(WRITE_PERMISSION, user)) return [];
  const set = ["ACL", "SETUSER", DEFAULT_USER, "off", "allkeys", "+@write", "+select"];
  return [{ set, undo: userCommand(user) }];
}

async function fenceOverrides({ redis, localState }: RedisContext): Promise<TemporaryOverride[]> {
  const { needed, lag, actualLag } = await fenceOptions({ redis, localState });
  const isOpen = needed !== FENCE_REPLICA_COUNT;
  await localState.change({ replicaLag: lag, ...(isOpen && { replicasNeeded: needed }) });
  const override = (name: string, saved: string, actual: string): TemporaryOverride[] =>
    saved === actual ? [] : [{ set: ["CONFIG", "SET", name, saved], undo: ["CONFIG", "SET", name, actual] }];
  // A pause does not survive a restart, so the file must reject the writes that are now held.
  return [
    ...override(REPLICAS_NEEDED, FENCE_REPLICA_COUNT, needed),
    ...override(REPLICA_LAG, lag, actualLag),
  ];
}

/**
 * Returns overrides that block replicas after a restart, since they reconnect before the agent does. A dedicated
 * replication user is disabled; other users, which the application or agent may need, only lose the permission to sync.
 */
async function blockReplicaOverrides({ redis, localState }: RedisContext): Promise<TemporaryOverride[]> {
  const { replicationUser, barred: before } = await localState.read();
  const users = (await redis.users()).filter(({ on }) => on);
  const syncUsers = users.filter((user) => hasPermission(SYNC_PERMISSION, user));
  const scriptUsers = scriptsBypassFence(await redis.identity())
    ? users.filter((user) => hasPermission(SCRIPT_PERMISSION, user))
    : [];
  const own = [
    ...users.flatMap(({ name }) => (before[name] === undefined ? [] : [[name, before[name]] as const])),
    ...syncUsers.map((user) => [user.name, explicitRulesFor(SYNC_PERMISSION, user)] as const),
  ];
  await localState.change({
    barred: Object.fromEntries(own),
    silenced: await savedScriptRules(localState, scriptUsers),
  });
  return users
    .filter((user) => syncUsers.includes(user) || scriptUsers.includes(user))
    .map((user) => {
      const withoutScripts = scriptUsers.includes(user) ? withoutPermission(SCRIPT_PERMISSION, user) : user;
      const blocked =
        user.name === replicationUser
          ? { ...user, on: false }
          : withoutPermission(SYNC_PERMISSION, withoutScripts);
      return { set: userCommand(blocked), undo: userCommand(user) };
    });
}
