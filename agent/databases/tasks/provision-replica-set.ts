import { Value } from "typebox/value";

import type { Clock } from "#agent/ports/clock.ts";
import type { EngineOptionsValidator, EngineReports } from "#agent/ports/database-engines.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import { JOIN_TASK, JoinTaskParams } from "#shared/databases/plans/provision-replica-set.ts";
import { isJoined } from "#shared/databases/plans/task-timeouts.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { zonesById } from "#shared/registry/queries/zones.ts";
import type { SetCommand } from "#shared/registry/reducers/replica-set-transaction.ts";
import { changeSetHandler, randomPassword, decryptLogin } from "./update-replica-set.ts";
import { commitSet, type TransactionDeps } from "./replica-set-transaction.ts";
import { waitForRegistry } from "./wait-for-registry.ts";

const REPLICATION_USER = "replicator";
const DEFAULT_ZONE = "default";
const POLL_MS = 100;

interface Deps extends TransactionDeps {
  readonly engines: EngineReports & EngineOptionsValidator;
  readonly clock: Pick<Clock, "sleep">;
}

/** Creates, resizes or deletes a replica set. Logins are generated here, so that no job record holds them. */
export class ReplicaSetCreator {
  readonly #deps: Deps;

  readonly taskHandlers: readonly TaskHandler[];

  constructor(deps: Deps) {
    this.#deps = deps;
    this.taskHandlers = [{ name: JOIN_TASK, execute: (task) => this.#join(task) }, changeSetHandler(deps)];
  }

  async #join(task: HostTask): Promise<unknown> {
    const { params, signal } = task;
    const { replicaset, name, promise, port, uid, nodes, ...spec } = Value.Parse(JoinTaskParams, params);
    const { state } = this.#deps.registry;
    const before = state.replicaSets.get(replicaset);
    const fresh = nodes.filter(({ uuid }) => !state.nodes.has(uuid));
    const commands = fresh.length > 0 ? await this.#registrations({ name, ...spec, nodes }, signal) : [];
    // A set whose replicas the operator manages does not get an automatic replica count.
    const managesReplicaCount = before === undefined || before.copies !== undefined;
    const all = {
      uuid: replicaset,
      promise,
      ...(managesReplicaCount && nodes.length > 0 ? { copies: nodes.length } : {}),
      ...(before?.name === name || before === undefined ? { name } : {}),
      ...(port === null ? {} : { port }),
      ...(uid === undefined ? {} : { uid }),
    };
    // The primary recorded in the registry keeps its role if it stays in the set.
    const primary = nodes.some(({ uuid }) => uuid === before?.master) ? before?.master : nodes[0]?.uuid;
    const members = nodes.map(({ uuid }) => ({
      uuid,
      master: uuid === primary,
      off: before?.nodes.some((one) => one.uuid === uuid && one.off) ?? false,
    }));
    const isSame = before?.nodes.map(({ uuid }) => uuid).join() === nodes.map(({ uuid }) => uuid).join();
    if (nodes.length === 0) {
      if (before !== undefined) commands.push({ type: "replicaset.delete", uuid: replicaset });
    } else if (before === undefined) commands.push({ type: "replicaset.create", ...all, nodes: members });
    else if (!isSame) commands.push({ type: "replicaset.update", ...all, nodes: members });
    const applied = appliedConfiguration(this.#deps.registry.state)?.replicaSets ?? [];
    const former = applied.find(({ uuid }) => uuid === replicaset)?.nodes.map(({ uuid }) => uuid) ?? [];
    if (former.join() !== nodes.map(({ uuid }) => uuid).join())
      commands.push({ type: "config.apply_set", uuid: replicaset });
    const left = new Set([...former, ...(before?.nodes.map(({ uuid }) => uuid) ?? [])]);
    for (const { uuid } of nodes) left.delete(uuid);
    for (const uuid of left) if (state.nodes.has(uuid)) commands.push({ type: "node.unregister", uuid });
    await commitSet(this.#deps, task, commands);
    if (nodes.length === 0) return null;
    // Wait until the replica set is ready, because the caller will use it next.
    const { registry } = this.#deps;
    await waitForRegistry(registry, { topics: ["masters"], signal }, () =>
      isJoined(registry.state, { replicaset, nodes }),
    );
    return null;
  }

  /** Returns commands that register the new nodes, with the logins and options of the existing ones. */
  async #registrations(
    { name, engine, memory, nodes, ...spec }: Omit<JoinTaskParams, "replicaset" | "promise" | "port" | "uid">,
    signal: AbortSignal,
  ): Promise<SetCommand[]> {
    const { registry, logins } = this.#deps;
    const { state } = registry;
    const zone = await this.#ensureZone(signal);
    const known = nodes.flatMap(({ uuid }) => state.nodes.get(uuid) ?? []).map((node) => logins.open(node));
    const [first] = known;
    const given = spec.user && decryptLogin(logins, nodes[0]?.uuid ?? "", spec.user);
    const user = first === undefined ? (given ?? `${name}:${randomPassword()}`) : first.user;
    const repl_user = first === undefined ? `${REPLICATION_USER}:${randomPassword()}` : first.replUser;
    const memoryLimit = memory === null ? {} : { [ENGINES[engine].memory.option]: memory };
    const cfg = first?.cfg ?? {
      ...(await this.#acceptedOptions(spec.saved_cfg ?? {}, nodes, signal)),
      ...spec.cfg,
      ...memoryLimit,
    };
    return nodes
      .filter(({ uuid }) => !state.nodes.has(uuid))
      .map(({ uuid, peer, port }) => ({
        type: "node.register",
        uuid,
        zone_id: zone,
        uri: `${hostInUrl(state.members.get(peer)?.addr ?? "")}:${port}`,
        cfg,
        ...(user === undefined ? {} : { user }),
        ...(repl_user === undefined ? {} : { repl_user }),
      }));
  }

  /** Returns the backup's options that every new replica's engine version accepts. The restore reports the rest. */
  async #acceptedOptions(
    options: Readonly<Record<string, unknown>>,
    nodes: JoinTaskParams["nodes"],
    signal: AbortSignal,
  ): Promise<Record<string, unknown>> {
    const { engines, clock } = this.#deps;
    const accepted = new Map(Object.entries(options));
    for (const { uuid, peer } of accepted.size === 0 ? [] : nodes) {
      // Wait for the engine, because it cannot validate options while starting.
      while (
        !(await engines.of(peer).catch(() => [])).some((one) => one.uuid === uuid && one.report !== null)
      )
        await clock.sleep(POLL_MS, signal);
      for (const [name, value] of accepted) {
        const errors = await engines.validate(peer, [{ uuid, cfg: { [name]: value } }]).catch(() => []);
        if (errors.length > 0) accepted.delete(name);
      }
    }
    return Object.fromEntries(accepted);
  }

  async #ensureZone(signal: AbortSignal): Promise<number> {
    const { registry } = this.#deps;
    if (registry.state.zones.size === 0) {
      const { result } = await registry.submit(
        { type: "zone.create", name: DEFAULT_ZONE },
        { by: "agent", signal },
      );
      // Another database's job may have created the zone meanwhile.
      if (!result.ok && result.refusal.kind !== "zone_exists") throw AppError.of(result.refusal);
    }
    return zonesById(registry.state)[0]?.id ?? 0;
  }
}
