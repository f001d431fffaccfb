import { isDeepStrictEqual } from "node:util";

import { Type } from "typebox";
import { Value } from "typebox/value";

import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import {
  CHANGE_TASK,
  extraLoginsAfterChange,
  loginsWithPassword,
  optionsIn,
  SetChange,
} from "#shared/databases/plans/update-replica-set.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { EngineKind } from "#shared/model/engine-kinds.ts";
import type { Database } from "#shared/registry/queries/databases.ts";
import type { EncryptedLogin, ReplicaLogins } from "#shared/registry/records/database-node.ts";
import { requireCommonHistory } from "./check-cutover.ts";
import { commitChange, type CommitDeps } from "./commit-change.ts";
import { waitForRegistry } from "./wait-for-registry.ts";
import { randomPassword } from "#agent/lib/random-password.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { extraLoginsOf, loginOf, withLoginRoles } from "#shared/databases/logins.ts";
import { shardingFieldsIn } from "#shared/model/sharding.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { endingDirectWrites } from "#shared/registry/level-6/readers.ts";

const TaskParams = Type.Object({ ...SetChange.properties, engine: EngineKind });

interface Deps extends CommitDeps {
  readonly clock: Pick<Clock, "now">;
  readonly engines: Pick<EngineReports, "of">;
}

/** Decrypts a login that a job carries. `uuid` is the id that the login was encrypted for. */
export function decryptLogin(
  logins: CommitDeps["logins"],
  uuid: string,
  user: EncryptedLogin,
): string | undefined {
  return logins.open({ uuid, user, zoneId: 0, uri: "", cfg: {}, hostname: "", name: "" }).user;
}

/** Returns the task handler that commits a change of a database, which its replicas then apply. */
export function changeSetHandler(deps: Deps): TaskHandler {
  const { registry } = deps;
  const execute = async (task: HostTask): Promise<null> => {
    const { engine, ...change } = Value.Parse(TaskParams, task.params);
    const { replicaset: uuid, name, promise: durability, port } = change;
    const database = databaseOf(registry.state, uuid);
    if (database === undefined) throw new AppError("replicaset_not_found", { replicaset: uuid });
    if (change.cutover?.force === true && database.source !== null)
      await requireCommonHistory(registry.state, database, deps.engines);
    const options = optionsIn(change, engine);
    await commitChange(deps, task, {
      uuid,
      ...(name === undefined ? {} : { name }),
      ...(durability === undefined ? {} : { promise: durability }),
      // Naming a port publishes it, even under the same number.
      ...(port === undefined ? {} : { port, ...(database.isPortPrivate && { private_port: false }) }),
      ...(change.read_port === undefined ? {} : { read_port: change.read_port }),
      ...(change.tls === undefined ? {} : { tls: change.tls }),
      ...endingDirectWrites(registry.state, change),
      ...(change.cutover === undefined ? {} : { source: null }),
      ...shardingFieldsIn(change),
      ...(change.backup_interval_h === undefined ? {} : { backup_interval_h: change.backup_interval_h }),
      ...(Object.keys(options).length > 0 && { options }),
      logins: changedLogins(deps, database, change),
    });
    if (change.cutover !== undefined)
      await waitForRegistry(
        registry,
        { topics: ["masters"], signal: task.signal },
        () => registry.state.masters.get(uuid)?.writer !== undefined,
      );
    return null;
  };
  return { name: CHANGE_TASK, execute };
}

/** Returns those logins of each replica that a change replaces. */
function changedLogins(
  { logins, clock }: Deps,
  { id, name, replicas }: Database,
  change: SetChange,
): ReplicaLogins[] {
  const user = change.user && decryptLogin(logins, id, change.user);
  const generated = change.new_password && { name: change.name ?? name, password: randomPassword() };
  const chosen = loginOf(change.login?.login && decryptLogin(logins, id, change.login.login));
  const newPasswords = new Map(Object.keys(change.logins ?? {}).map((login) => [login, randomPassword()]));
  const nowMs = clock.now();
  return replicas.flatMap((replica) => {
    const changed = {
      ...(user !== undefined && { user }),
      ...(generated && loginsWithPassword(logins.open(replica), generated)),
    };
    if ((change.login ?? change.logins ?? change.cutover ?? replica.extraLogins) !== undefined) {
      const before = logins.open(replica);
      if (chosen !== null && chosen.name === loginOf(before.user)?.name)
        Object.assign(changed, loginsWithPassword(before, chosen));
      const after = extraLoginsAfterChange(before, change, { password: chosen?.password ?? "", nowMs });
      const extra = withLoginRoles(after, change.logins ?? {}, newPasswords);
      if (!isDeepStrictEqual(extra, extraLoginsOf(before)))
        Object.assign(changed, { extraLogins: JSON.stringify(extra) });
    }
    return Object.keys(changed).length === 0 ? [] : { uuid: replica.uuid, ...changed };
  });
}
