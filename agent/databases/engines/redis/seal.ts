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

/** From now on no client can write, administrators included. A full disk does not keep it from that: the agent goes on knowing what it cannot note. */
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
  // Clients wait for the next master meanwhile. Where it is lost, a copy of the data is kept that nobody needs.
  void memory.change({ sealedAt }).catch(ignore);
}

async function endScripts(redis: RedisCommands, memory: RedisMemory): Promise<void> {
  if (!scriptsWrite(await redis.info())) return;
  const users = (await redis.users()).filter((user) => user.on && has(SCRIPTS, user));
  await memory.change({ silenced: await silencedBy(memory, users) }).catch(ignore);
  for (const user of users) await redis.setUser(barred(SCRIPTS, user));
}

/** What the guard has to say when it seals this master by itself, so that scripts write there no more. None where they do not anyway. */
export async function silencing(redis: RedisCommands): Promise<readonly (readonly string[])[]> {
  if (!scriptsWrite(await redis.info())) return [];
  const users = (await redis.users()).filter((user) => user.on && has(SCRIPTS, user));
  return users.map(({ name }) => ["ACL", "SETUSER", name, ...SCRIPTS.whole.map((part) => `-${part}`)]);
}

/** Undoes what a seal did to them. */
export async function allowScripts({ redis, memory }: Database): Promise<void> {
  const { silenced } = await memory.read();
  if (Object.keys(silenced).length === 0) return;
  for (const user of await redis.users()) {
    const rules = silenced[user.name];
    if (rules !== undefined && !has(SCRIPTS, user)) await redis.setUser(admitted(SCRIPTS, user, rules));
  }
}

/** Before version 7, scripts write on a master however many replicas a write needs. */
function scriptsWrite(info: Info): boolean {
  return masterOf(info) === null && !isSince(info.get("redis_version") ?? "", "7.0");
}

async function silencedBy(memory: RedisMemory, users: readonly AclUser[]): Promise<Record<string, string[]>> {
  const { silenced } = await memory.read();
  return { ...silenced, ...Object.fromEntries(users.map((user) => [user.name, rulesAbout(SCRIPTS, user)])) };
}

function ignore(): void {}

/** What is noted before a database takes writes. */
export const OPENED = { hasWriters: true, hasWritten: true, sealedAt: null } as const;

/** Answers with the names of what has changed, as all of these do. */
export async function unseal({ redis, memory }: Database): Promise<readonly string[]> {
  if (!(await isSealed(redis))) return [];
  await memory.change(OPENED);
  await redis.setOption(REPLICAS_NEEDED, (await memory.read()).replicasNeeded);
  await allowScripts({ redis, memory });
  return [REPLICAS_NEEDED];
}

/**
 * Ends the connections of clients that may have written here: they would stay, and have each write refused. Many ask who the master is only
 * when they connect. For a database that will take none for longer than a seal lasts.
 */
export async function sendWritersAway({ redis, memory }: Database): Promise<void> {
  if (!(await memory.read()).hasWriters) return;
  await redis.endClients();
  await memory.change({ hasWriters: false }).catch(ignore);
}

/** Lets replicas have the data again after a restart: see `save`, and for the first start start.ts. */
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
 * Writes Redis's files. A database of a replica set restarts sealed and turns replicas away, whatever it was before: another one may take
 * the writes by then, and after a crash the replicas may have writes that it has lost, which they would give up for its data.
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
 * Replicas come back before the agent does, as whoever they are. Those who have a login of their own cannot use it; anybody else, who may be
 * the application or the agent itself, gets no copy of the data.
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
