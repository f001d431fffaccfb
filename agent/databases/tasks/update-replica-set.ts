import { randomBytes } from "node:crypto";

import { Type } from "typebox";
import { Value } from "typebox/value";

import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import {
  CHANGE_TASK,
  cfgAfter,
  loginCommands,
  SetChange,
} from "#shared/databases/plans/update-replica-set.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EncryptedLogin } from "#shared/registry/records/database-node.ts";
import type { SetCommand } from "#shared/registry/reducers/replica-set-transaction.ts";
import { commitSet, type TransactionDeps } from "./replica-set-transaction.ts";

/** Generated passwords have 192 random bits. */
const PASSWORD_BYTES = 24;

const TaskParams = Type.Object({ ...SetChange.properties, engine: EngineKind });

/** Decrypts a login that a job carries. `uuid` is the id that the login was encrypted for. */
export function decryptLogin(
  logins: TransactionDeps["logins"],
  uuid: string,
  user: EncryptedLogin,
): string | undefined {
  return logins.open({ uuid, user, zoneId: 0, uri: "", cfg: {}, hostname: "", name: "" }).user;
}

export function randomPassword(): string {
  return randomBytes(PASSWORD_BYTES).toString("base64url");
}

/** Returns the task handler that updates a replica set in the registry and applies it to its databases. */
export function changeSetHandler(deps: TransactionDeps): TaskHandler {
  const { registry, logins } = deps;
  const execute = async (task: HostTask): Promise<null> => {
    const { engine, ...change } = Value.Parse(TaskParams, task.params);
    const { replicaset: uuid, name, promise, port } = change;
    const { state } = registry;
    const set = state.replicaSets.get(uuid);
    if (set === undefined) throw new AppError("replicaset_not_found", { replicaset: uuid });
    const commands: SetCommand[] = [];
    const user = change.user && decryptLogin(logins, uuid, change.user);
    const password = change.new_password === true ? randomPassword() : null;
    for (const { uuid: node } of set.nodes) {
      const known = state.nodes.get(node);
      if (known === undefined) continue;
      const cfg = cfgAfter(known.cfg, change, engine);
      if (canonicalJson(cfg) !== canonicalJson(known.cfg))
        commands.push({ type: "node.update", uuid: node, cfg });
      if (user !== undefined) commands.push({ type: "node.update", uuid: node, user });
      if (password !== null)
        commands.push(loginCommands(logins.open(known), { name: name ?? set.name ?? uuid, password }));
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
      ...(promise === undefined ? {} : { promise }),
      ...(port === undefined ? {} : { port }),
      ...(change.read_port === undefined ? {} : { read_port: change.read_port }),
    });
    await commitSet(deps, task, [...commands, { type: "config.apply_set", uuid }]);
    return null;
  };
  return { name: CHANGE_TASK, execute };
}
