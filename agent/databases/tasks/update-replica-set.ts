import { isDeepStrictEqual } from "node:util";

import { Type } from "typebox";
import { Value } from "typebox/value";

import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import {
  CHANGE_TASK,
  cfgAfter,
  extraLoginsAfterChange,
  loginCommands,
  SetChange,
} from "#shared/databases/plans/update-replica-set.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EncryptedLogin } from "#shared/registry/records/database-node.ts";
import type { SetCommand } from "#shared/registry/reducers/replica-set-transaction.ts";
import { requireCommonHistory } from "./check-cutover.ts";
import { commitSet, type TransactionDeps } from "./replica-set-transaction.ts";
import { waitForRegistry } from "./wait-for-registry.ts";
import { randomPassword } from "#agent/lib/random-password.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { extraLoginsOf, loginOf, withLoginRoles, type ExtraLogins } from "#shared/databases/logins.ts";
import { shardingFieldsIn } from "#shared/model/sharding.ts";

const TaskParams = Type.Object({ ...SetChange.properties, engine: EngineKind });

interface Deps extends TransactionDeps {
  readonly clock: Pick<Clock, "now">;
  readonly engines: Pick<EngineReports, "of">;
}

/** Decrypts a login that a job carries. `uuid` is the id that the login was encrypted for. */
export function decryptLogin(
  logins: TransactionDeps["logins"],
  uuid: string,
  user: EncryptedLogin,
): string | undefined {
  return logins.open({ uuid, user, zoneId: 0, uri: "", cfg: {}, hostname: "", name: "" }).user;
}

/** Returns the field of a node's command that stores its extra logins. */
export async function encryptExtraLogins(
  logins: TransactionDeps["logins"],
  node: string,
  extra: ExtraLogins,
  signal: AbortSignal,
): Promise<{ readonly extra_logins: EncryptedLogin }> {
  return { extra_logins: await logins.encrypt(JSON.stringify(extra), node, signal, "extraLogins") };
}

/** Returns the task handler that updates a replica set in the registry and applies it to its databases. */
export function changeSetHandler(deps: Deps): TaskHandler {
  const { registry, logins, clock } = deps;
  const execute = async (task: HostTask): Promise<null> => {
    const { engine, ...change } = Value.Parse(TaskParams, task.params);
    const { replicaset: uuid, name, promise: durability, port } = change;
    const { state } = registry;
    const set = state.replicaSets.get(uuid);
    if (set === undefined) throw new AppError("replicaset_not_found", { replicaset: uuid });
    if (change.cutover?.force === true && set.source !== undefined)
      await requireCommonHistory(state, set, deps.engines);
    const commands: SetCommand[] = [];
    const user = change.user && decryptLogin(logins, uuid, change.user);
    const generated = change.new_password === true ? randomPassword() : null;
    const chosen = loginOf(change.login?.login && decryptLogin(logins, uuid, change.login.login));
    const newPasswords = new Map(Object.keys(change.logins ?? {}).map((login) => [login, randomPassword()]));
    const nowMs = clock.now();
    for (const { uuid: node } of set.nodes) {
      const known = state.nodes.get(node);
      if (known === undefined) continue;
      const cfg = cfgAfter(known.cfg, change, engine);
      if (canonicalJson(cfg) !== canonicalJson(known.cfg))
        commands.push({ type: "node.update", uuid: node, cfg });
      if (user !== undefined) commands.push({ type: "node.update", uuid: node, user });
      if (generated !== null)
        commands.push(
          loginCommands(logins.open(known), { name: name ?? set.name ?? uuid, password: generated }),
        );
      if ((change.login ?? change.logins ?? change.cutover ?? known.extraLogins) === undefined) continue;
      const before = logins.open(known);
      if (chosen !== null && chosen.name === loginOf(before.user)?.name)
        commands.push(loginCommands(before, chosen));
      const changed = extraLoginsAfterChange(before, change, { password: chosen?.password ?? "", nowMs });
      const extra = withLoginRoles(changed, change.logins ?? {}, newPasswords);
      if (!isDeepStrictEqual(extra, extraLoginsOf(before)))
        commands.push({
          type: "node.update",
          uuid: node,
          ...(await encryptExtraLogins(logins, node, extra, task.signal)),
        });
    }
    // The current primary keeps its role.
    const writer = state.masters.get(uuid)?.node;
    const stays = set.nodes.some((node) => node.uuid === writer && !node.off);
    const primary = stays ? writer : set.master;
    const nodes = set.nodes.map((node) => ({ ...node, master: node.uuid === primary }));
    commands.push({
      type: "replicaset.update",
      uuid,
      nodes,
      ...(name === undefined ? {} : { name }),
      ...(durability === undefined ? {} : { promise: durability }),
      ...(port === undefined ? {} : { port }),
      // Naming a port publishes it, even under the same number.
      ...(port !== undefined && set.isPortPrivate && { private_port: false }),
      ...(change.read_port === undefined ? {} : { read_port: change.read_port }),
      ...(change.tls === undefined ? {} : { tls: change.tls }),
      ...(change.direct_writes === undefined ? {} : { direct_writes: change.direct_writes }),
      ...(change.cutover === undefined ? {} : { source: null }),
      ...shardingFieldsIn(change),
      ...(change.backup_interval_h === undefined ? {} : { backup_interval_h: change.backup_interval_h }),
    });
    await commitSet(deps, task, [...commands, { type: "config.apply_set", uuid }]);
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
