import { DEFAULT_USER } from "#shared/databases/port-users.ts";
import { asIfWithout } from "./append-only.ts";
import { admitted, barred, COPYING, has, rulesAbout, SCRIPTS, WRITING } from "./barred.ts";
import type { RedisCommands, Temporary } from "./commands.ts";
import type { Database } from "./database.ts";
import type { RedisMemory } from "./memory.ts";
import { isSince, masterOf, positionOf, type Info } from "./info.ts";
import { REPLICA_LAG, REPLICAS_NEEDED, SEALED } from "./options.ts";
import { AGENT_USER, userCommand, type AclUser } from "./users.ts";

export async function isSealed(redis: RedisCommands): Promise<boolean> {
  return (await redis.options([REPLICAS_NEEDED]))[REPLICAS_NEEDED] === SEALED;
}

/**
 * Blocks writes from all clients, including administrators. Works on a full disk too: state that cannot be saved stays
 * in memory.
 */
export async function seal({ redis, memory }: Database): Promise<void> {
  await memory.change({ promotion: null }).catch(ignore);
  const options = await redis.options([REPLICAS_NEEDED, REPLICA_LAG]);
  if (options[REPLICA_LAG] === "0") await redis.setOption(REPLICA_LAG, "10");
  const needed = options[REPLICAS_NEEDED] ?? "0";
  if (needed !== SEALED) {
    await memory.change({ replicasNeeded: needed }).catch(ignore);
    await redis.setOption(REPLICAS_NEEDED, SEALED);
  }
  await endScripts(redis, memory);
  if (needed === SEALED) return;
  const info = await redis.info();
  const sealedAt = { position: positionOf(info), runId: info.get("run_id") ?? "" };
  // Not awaited, because clients are waiting for the next primary. If this update is lost, the only cost is an
  // unnecessary retained copy of the data.
  void memory.change({ sealedAt }).catch(ignore);
}

async function endScripts(redis: RedisCommands, memory: RedisMemory): Promise<void> {
  if (!scriptsWrite(await redis.info())) return;
  const users = (await redis.users()).filter((user) => user.on && has(SCRIPTS, user));
  await memory.change({ silenced: await silencedBy(memory, users) }).catch(ignore);
  for (const user of users) await redis.setUser(barred(SCRIPTS, user));
}

/**
 * Returns the commands that the watchdog must send when fencing, so that scripts cannot write. Empty if the fence
 * already stops scripts.
 */
export async function silencing(redis: RedisCommands): Promise<readonly (readonly string[])[]> {
  if (!scriptsWrite(await redis.info())) return [];
  const users = (await redis.users()).filter((user) => user.on && has(SCRIPTS, user));
  return users.map(({ name }) => ["ACL", "SETUSER", name, ...SCRIPTS.whole.map((part) => `-${part}`)]);
}

/** Restores the scripting permissions that the read-only fence revoked. */
export async function allowScripts({ redis, memory }: Database): Promise<void> {
  const { silenced } = await memory.read();
  if (Object.keys(silenced).length === 0) return;
  for (const user of await redis.users()) {
    const rules = silenced[user.name];
    if (rules !== undefined && !has(SCRIPTS, user)) await redis.setUser(admitted(SCRIPTS, user, rules));
  }
}

/** Before Redis 7, scripts on a primary ignore `min-replicas-to-write`. */
function scriptsWrite(info: Info): boolean {
  return masterOf(info) === null && !isSince(info.get("redis_version") ?? "", "7.0");
}

async function silencedBy(memory: RedisMemory, users: readonly AclUser[]): Promise<Record<string, string[]>> {
  const { silenced } = await memory.read();
  return { ...silenced, ...Object.fromEntries(users.map((user) => [user.name, rulesAbout(SCRIPTS, user)])) };
}

function ignore(): void {}

/** State to persist before a database accepts writes. */
export const OPENED = { hasWriters: true, hasWritten: true, sealedAt: null } as const;

/** Lifts the read-only fence. Returns the names of the changed options. */
export async function unseal({ redis, memory }: Database): Promise<readonly string[]> {
  if (!(await isSealed(redis))) return [];
  await memory.change(OPENED);
  await redis.setOption(REPLICAS_NEEDED, (await memory.read()).replicasNeeded);
  await allowScripts({ redis, memory });
  return [REPLICAS_NEEDED];
}

/**
 * Disconnects a demoted primary's clients. Many look up the primary only when connecting, and would otherwise stay and
 * have every write rejected. Not meant for a brief fence.
 */
export async function sendWritersAway({ redis, memory }: Database): Promise<void> {
  if (!(await memory.read()).hasWriters) return;
  await redis.endClients();
  await memory.change({ hasWriters: false }).catch(ignore);
}

/** Lets replicas sync again after a restart. They are blocked by `saveConfig`, and initially by start.ts. */
export async function admitReplicas({ redis, memory }: Database): Promise<readonly string[]> {
  const { replicationUser, barred: known } = await memory.read();
  const own: typeof known = { [DEFAULT_USER]: [], [AGENT_USER]: [], ...known };
  const shut = (await redis.users()).flatMap((user) => {
    if (user.name === replicationUser && !user.on) return [{ ...user, on: true }];
    const rules = own[user.name];
    if (rules === undefined || has(COPYING, user)) return [];
    const open = admitted(COPYING, user, rules);
    return has(COPYING, open) ? [open] : [];
  });
  for (const user of shut) await redis.setUser(user);
  return shut.length === 0 ? [] : ["users"];
}

/**
 * Rewrites Redis's config so that a set member always restarts fenced and rejecting replicas. Another node may be
 * primary by then, and after a crash a sync could erase writes that only the replicas still have.
 */
export async function save(database: Database): Promise<void> {
  const { redis, memory } = database;
  const asIf = [...(await asIfWithout(database))];
  if (!(await memory.read()).alone)
    asIf.push(...(await asIfSealed(redis, memory)), ...(await asIfShut(redis, memory)));
  await redis.save([...asIf, ...(await asIfDefaultMayWrite(database))]);
}

/**
 * Redis 7.0 and Valkey replay the transactions in the append-only file with the default user's permissions, and silently drop those it may not
 * run. So a default user that may not write starts with that permission, but disabled until the agent has configured it.
 */
async function asIfDefaultMayWrite({ redis, memory }: Database): Promise<readonly Temporary[]> {
  if ((await memory.read()).ownUser === null) return [];
  const user = (await redis.users()).find(({ name }) => name === DEFAULT_USER);
  if (user === undefined || has(WRITING, user)) return [];
  const set = ["ACL", "SETUSER", DEFAULT_USER, "off", "allkeys", "+@write", "+select"];
  return [{ set, putBack: userCommand(user) }];
}

async function asIfSealed(redis: RedisCommands, memory: RedisMemory): Promise<readonly Temporary[]> {
  const { [REPLICAS_NEEDED]: needed = "0" } = await redis.options([REPLICAS_NEEDED]);
  if (needed === SEALED) return [];
  await memory.change({ replicasNeeded: needed });
  const set = (value: string) => ["CONFIG", "SET", REPLICAS_NEEDED, value];
  return [{ set: set(SEALED), putBack: set(needed) }];
}

/**
 * Returns overrides that block replicas after a restart, since they reconnect before the agent does. A dedicated
 * replication user is disabled; other users, which the application or agent may need, only lose the permission to sync.
 */
async function asIfShut(redis: RedisCommands, memory: RedisMemory): Promise<readonly Temporary[]> {
  const { replicationUser, barred: before } = await memory.read();
  const users = (await redis.users()).filter(({ on }) => on);
  const copying = users.filter((user) => has(COPYING, user));
  const scripting = scriptsWrite(await redis.info()) ? users.filter((user) => has(SCRIPTS, user)) : [];
  const own = [
    ...users.flatMap(({ name }) => (before[name] === undefined ? [] : [[name, before[name]] as const])),
    ...copying.map((user) => [user.name, rulesAbout(COPYING, user)] as const),
  ];
  await memory.change({ barred: Object.fromEntries(own), silenced: await silencedBy(memory, scripting) });
  return users
    .filter((user) => copying.includes(user) || scripting.includes(user))
    .map((user) => {
      const quiet = scripting.includes(user) ? barred(SCRIPTS, user) : user;
      const shut = user.name === replicationUser ? { ...user, on: false } : barred(COPYING, quiet);
      return { set: userCommand(shut), putBack: userCommand(user) };
    });
}
