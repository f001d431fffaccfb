import { isDeepStrictEqual } from "node:util";

import {
  CfgRefused,
  type Login,
  type DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import { DEFAULT_USER, isOpen } from "#shared/databases/proxy-user-variants.ts";
import { isLoopback, splitAddress } from "#agent/databases/engines/address.ts";
import {
  withoutPermission,
  SYNC_PERMISSION,
  hasPermission,
  mayWrite,
  SCRIPT_PERMISSION,
  WRITE_PERMISSION,
} from "./acl-permissions.ts";
import type { Options } from "./options.ts";
import type { RedisStateFile } from "./local-state.ts";
import type { RedisContext } from "./driver-context-type.ts";
import { passwordRule, refusesDirectWrites, type AclUser } from "./acl-user-definitions.ts";
import { randomPassword } from "#agent/lib/random-password.ts";

const PROTECTED = "protected-mode";

/** Whether the operator has chosen to serve clients without any login. */
function isUnprotected(user: Login | null, options: Options): boolean {
  return user === null && options[PROTECTED]?.toLowerCase() === "no";
}

/** Throws `CfgRefused` if protected mode or a missing replication login would lock out the set's other nodes. */
export async function requirePeerAccess(
  { redis, localState }: RedisContext,
  { user, replUser, replicaSet }: DesiredEngineState,
  options: Options,
): Promise<void> {
  if (isUnprotected(user, options)) return;
  if ((await localState.read()).isClosed) {
    if (replUser === null && (replicaSet?.peers.length ?? 0) > 0)
      throw new CfgRefused("replUser", "is required so that the other replicas can log in and replicate");
    return;
  }
  const hasRemotePeers = replicaSet?.peers.some(({ address }) => !isLoopback(splitAddress(address).host));
  if (user !== null || hasRemotePeers !== true) return;
  const mode = options[PROTECTED] ?? (await redis.options([PROTECTED]))[PROTECTED];
  if (mode === "yes")
    throw new CfgRefused(
      "user",
      `is required, because without a user Redis accepts only local connections (${PROTECTED})`,
    );
}

/** By name, each user as it was last set and as Redis then listed it: every version has a form of its own. */
export type ListedUsers = Map<string, readonly [set: AclUser, listed: AclUser | undefined]>;

/** Creates or updates the given ACL users, and removes other users that the agent created. */
export async function setUsers(
  { redis, localState }: RedisContext,
  desired: readonly AclUser[],
  listed: ListedUsers,
): Promise<readonly string[]> {
  const { users, replicationUser, barred: syncBlocked, silenced } = await localState.read();
  const names = desired.map(({ name }) => name);
  await localState.change({ users: [...new Set([...users, ...names])] });
  const before = await redis.users();
  const targets: AclUser[] = [];
  for (const user of desired) {
    const present = before.find(({ name }) => name === user.name);
    // Redis users blocked from replicating since a restart stay blocked until `admitReplicas` runs.
    const lacking = [
      { right: SYNC_PERMISSION, known: syncBlocked },
      { right: SCRIPT_PERMISSION, known: silenced },
    ].filter(
      ({ right, known }) => present !== undefined && user.name in known && !hasPermission(right, present),
    );
    const on = user.name !== replicationUser || present?.on !== false;
    const target = { ...lacking.reduce((one, { right }) => withoutPermission(right, one), user), on };
    const couldWrite = present !== undefined && hasPermission(WRITE_PERMISSION, present);
    targets.push(target);
    if (couldWrite && !hasPermission(WRITE_PERMISSION, target)) await redis.setUserAndDisconnect(target);
    else if (!isDeepStrictEqual(listed.get(user.name), [target, present])) await redis.setUser(target);
  }
  for (const name of users.filter((each) => !names.includes(each))) {
    // Redis's default user cannot be deleted.
    if (name === DEFAULT_USER) await disableDefaultUser(redis, before);
    else await redis.removeUser(name);
  }
  await localState.change({ users: names });
  const after = await redis.users();
  listed.clear();
  for (const target of targets)
    listed.set(target.name, [target, after.find(({ name }) => name === target.name)]);
  return isDeepStrictEqual(after, before) ? [] : ["users"];
}

/** Disables Redis's default user. It keeps its key and channel rules, in case the operator opens Redis later. */
async function disableDefaultUser(redis: RedisContext["redis"], users: readonly AclUser[]): Promise<void> {
  const rules =
    users.find(({ name }) => name === DEFAULT_USER)?.rules.filter((rule) => /^[~&]/.test(rule)) ?? [];
  await redis.setUserAndDisconnect({ name: DEFAULT_USER, on: false, rules: [...rules, "+@all"] });
}

/**
 * Returns the initial password of the default user for a Redis that the agent creates. Only the agent has it.
 *
 * @param ownUser The agent's own user, which gets the same password; null if there is none.
 */
export async function ensureAgentPassword(
  localState: RedisStateFile,
  ownUser: string | null,
): Promise<string> {
  const known = (await localState.read()).password;
  const password = known ?? randomPassword();
  await localState.change({ password, ownUser, isClosed: true });
  return password;
}

export async function missingLoginWarning(
  { redis, localState }: RedisContext,
  { user }: DesiredEngineState,
  options: Options,
): Promise<string | null> {
  if (isOpen(user))
    return "the database requires no password, so any client that can connect can change all its data; run `muster databases change NAME --new-password`";
  if (user !== null) return null;
  const advice = "run `muster nodes change NODE --login-file FILE`, then `muster topology apply`";
  const own = (await redis.users()).find(({ name }) => name === DEFAULT_USER);
  if (own?.on === true && own.rules.includes("nopass")) {
    const who = isUnprotected(user, options) ? "that can connect" : "on its host";
    return `the database requires no password, so any client ${who} can change all its data; ${advice}`;
  }
  return (await localState.read()).isClosed
    ? `no application can log in because the database has no application credentials; ${advice}`
    : null;
}

/** Returns the unmanaged users with write permission, which can bypass the proxy of a `safe` database. */
export async function otherWriters(
  { redis, localState }: RedisContext,
  agent: Login | null,
): Promise<string[]> {
  const { users, password } = await localState.read();
  // With the operator's `requirepass`, applications share the default user with the agent.
  const isAgentUser = ({ name, rules }: AclUser): boolean =>
    (name === agent?.name && name !== DEFAULT_USER) ||
    (password !== null && rules.includes(passwordRule(password)));
  return (await redis.users())
    .filter((user) => user.on && mayWrite(user) && !users.includes(user.name) && !isAgentUser(user))
    .map(({ name }) => name);
}

/**
 * Disconnects unmanaged writers once when a database becomes `safe`, so that Sentinel directs them to the proxy port.
 * Returns a warning about them.
 */
export async function redirectOtherWriters(
  { redis, localState }: RedisContext,
  { replicaSet }: DesiredEngineState,
  { names, agent }: { readonly names: readonly string[]; readonly agent: Login | null },
): Promise<string | null> {
  const isSafe = refusesDirectWrites(replicaSet);
  if (isSafe && !(await localState.read()).sentToPort)
    for (const name of names) if (name !== agent?.name) await redis.disconnect(name);
  await localState.change({ sentToPort: isSafe });
  if (!isSafe || names.length === 0) return null;
  return `a failover can lose writes sent directly to this replica as ${names.join(", ")}; use the database's credentials in applications`;
}

/**
 * Restricts Redis's passwordless default user to the agent while the application has a login. If that login is removed,
 * a Redis that was open before reopens, since unknown applications may use it. A Redis created with a password is open
 * only while the operator disables protected mode.
 */
export async function setDefaultUser(
  { redis, localState }: RedisContext,
  application: Login | null,
  options: Options,
): Promise<readonly string[]> {
  if (application?.name === DEFAULT_USER) return [];
  const { password, isClosed } = await localState.read();
  const closed = application !== null || (isClosed && !isUnprotected(application, options));
  const user = (await redis.users()).find(({ name }) => name === DEFAULT_USER);
  if (closed && user?.rules.includes("nopass") === true) {
    const own = password ?? randomPassword();
    await localState.change({ password: own });
    await redis.changeUser(DEFAULT_USER, passwordRule(own));
    return ["users"];
  }
  if (closed || password === null || (isClosed && user?.rules.includes("nopass") === true)) return [];
  await redis.changeUser(DEFAULT_USER, "on", "nopass");
  // The agent's own Redis user still needs the generated password.
  if (!isClosed) await localState.change({ password: null });
  return ["users"];
}
