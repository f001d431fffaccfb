import { Value } from "typebox/value";

import type { Clock } from "#agent/ports/clock.ts";
import type { EngineOptionsValidator, EngineReports } from "#agent/ports/database-engines.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import { JOIN_TASK, JoinTaskParams } from "#shared/databases/plans/provisioning-tasks.ts";
import { isJoined } from "#shared/databases/plans/task-timeouts.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { zonesById } from "#shared/registry/queries/zones.ts";
import type { SetCommand } from "#shared/registry/reducers/replica-set-transaction.ts";
import { changeSetHandler, decryptLogin, encryptExtraLogins } from "./update-replica-set.ts";
import { commitSet, type TransactionDeps } from "./replica-set-transaction.ts";
import { waitForRegistry } from "./wait-for-registry.ts";
import { importDriverOf } from "#agent/databases/engines/supported-engines.ts";
import { randomPassword } from "#agent/lib/random-password.ts";
import type { Source } from "#shared/databases/desired-state.ts";
import { extraLoginsOf, loginOf, NO_EXTRA_LOGINS, REPLICATION_USER } from "#shared/databases/logins.ts";
import { whyNotContinued } from "#shared/databases/source/reconnection.ts";
import { whyNotFollowable } from "#shared/databases/source/source-facts.ts";
import { carriedOptions } from "#shared/databases/source/source-settings.ts";
import { TLS_PROBE_OPTION } from "#shared/databases/tls.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { cfgAfter } from "#shared/databases/plans/update-replica-set.ts";
import { shardingFieldsIn } from "#shared/model/sharding.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";

const DEFAULT_ZONE = "default";
const POLL_MS = 100;

interface Deps extends TransactionDeps {
  readonly engines: EngineReports & EngineOptionsValidator;
  readonly clock: Pick<Clock, "sleep" | "now">;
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
    const spec = Value.Parse(JoinTaskParams, params);
    const { replicaset, name, promise: durability, port, uid, nodes, tls, source } = spec;
    const { state } = this.#deps.registry;
    const before = state.replicaSets.get(replicaset);
    const fresh = nodes.filter(({ uuid }) => !state.nodes.has(uuid));
    // Only a set that keeps none of its replicas can do without its logins.
    const isKeyLost = this.#deps.logins.status().lost?.nodes.includes(before?.master ?? "") === true;
    const resetsLogins = isKeyLost && fresh.length === nodes.length;
    const commands = fresh.length > 0 ? await this.#registrations(spec, { resetsLogins, signal }) : [];
    // A set whose replicas the operator manages does not get an automatic replica count.
    const managesReplicaCount = before === undefined || before.copies !== undefined;
    const all = {
      uuid: replicaset,
      promise: durability,
      ...(managesReplicaCount && nodes.length > 0 ? { copies: nodes.length } : {}),
      ...(before?.name === name || before === undefined ? { name } : {}),
      ...(port === null ? {} : { port }),
      ...(spec.private_port && { private_port: true }),
      ...(uid === undefined ? {} : { uid }),
      ...(tls === undefined ? {} : { tls }),
      ...(source === undefined ? {} : { source: source.address }),
      ...shardingFieldsIn(spec),
    };
    // The primary recorded in the registry keeps its role if it stays in the set.
    const primary = nodes.some(({ uuid }) => uuid === before?.master) ? before?.master : nodes[0]?.uuid;
    const replicas = nodes.map(({ uuid }) => ({
      uuid,
      master: uuid === primary,
      off: before?.nodes.some((one) => one.uuid === uuid && one.off) ?? false,
    }));
    const isSame = before?.nodes.map(({ uuid }) => uuid).join() === nodes.map(({ uuid }) => uuid).join();
    if (nodes.length === 0) {
      if (before !== undefined) commands.push({ type: "replicaset.delete", uuid: replicaset });
    } else if (before === undefined) commands.push({ type: "replicaset.create", ...all, nodes: replicas });
    else if (!isSame) commands.push({ type: "replicaset.update", ...all, nodes: replicas });
    const applied = appliedConfiguration(this.#deps.registry.state)?.replicaSets ?? [];
    const former = applied.find(({ uuid }) => uuid === replicaset)?.nodes.map(({ uuid }) => uuid) ?? [];
    if (former.join() !== nodes.map(({ uuid }) => uuid).join())
      commands.push({ type: "config.apply_set", uuid: replicaset });
    const left = new Set([...former, ...(before?.nodes.map(({ uuid }) => uuid) ?? [])]);
    for (const { uuid } of nodes) left.delete(uuid);
    for (const uuid of left) if (state.nodes.has(uuid)) commands.push({ type: "node.unregister", uuid });
    await commitSet(this.#deps, task, commands);
    if (nodes.length === 0) return null;
    if (resetsLogins)
      task.appendLog(`No host has the key of the former logins, so ${name} gets a new password.`);
    // Wait until the replica set is ready, because the caller will use it next.
    const { registry } = this.#deps;
    await waitForRegistry(registry, { topics: ["masters"], signal }, () =>
      isJoined(registry.state, { replicaset, nodes }),
    );
    return null;
  }

  /** Returns commands that register the new nodes, with the logins and options of the existing ones. */
  async #registrations(
    spec: JoinTaskParams,
    { resetsLogins, signal }: { readonly resetsLogins: boolean; readonly signal: AbortSignal },
  ): Promise<SetCommand[]> {
    const { replicaset, name, nodes } = spec;
    const { registry, logins } = this.#deps;
    const { state } = registry;
    const zone = await this.#ensureZone(signal);
    const [staying] = nodes.flatMap(({ uuid }) => state.nodes.get(uuid) ?? []);
    const model = staying ?? state.nodes.get(state.replicaSets.get(replicaset)?.master ?? "");
    const first = model === undefined || resetsLogins ? undefined : logins.open(model);
    const given = spec.user && decryptLogin(logins, nodes[0]?.uuid ?? "", spec.user);
    const user = first === undefined ? (given ?? `${name}:${randomPassword()}`) : first.user;
    const repl_user = first === undefined ? `${REPLICATION_USER}:${randomPassword()}` : first.replUser;
    const inherited = first?.extraLogins === undefined ? null : extraLoginsOf(first);
    const address = spec.source?.address ?? state.replicaSets.get(replicaset)?.source;
    const login = loginOf(spec.source?.login && decryptLogin(logins, replicaset, spec.source.login));
    const source = address === undefined ? null : { address, login: login ?? inherited?.source ?? null };
    if (source !== null && isRehearsal(state)) refuse(source, "this cluster is a rehearsal");
    const cfg = model?.cfg ?? (await this.#initialOptions(spec, source, signal));
    if (source !== null) await this.#checkSource(source, spec, cfg, signal);
    const extra = login === null ? inherited : { ...NO_EXTRA_LOGINS, source: login };
    const commands = nodes
      .filter(({ uuid }) => !state.nodes.has(uuid))
      .map(async ({ uuid, peer, port }): Promise<SetCommand> => ({
        type: "node.register",
        uuid,
        zone_id: zone,
        uri: `${hostInUrl(state.members.get(peer)?.addr ?? "")}:${port}`,
        cfg,
        ...(user === undefined ? {} : { user }),
        ...(repl_user === undefined ? {} : { repl_user }),
        ...(extra !== null && (await encryptExtraLogins(logins, uuid, extra, signal))),
      }));
    return Promise.all(commands);
  }

  /** Returns a new set's engine options. Rejects with `cfg_error` if a replica would refuse the operator's. */
  async #initialOptions(
    spec: JoinTaskParams,
    source: Source | null,
    signal: AbortSignal,
  ): Promise<Record<string, unknown>> {
    const { replicaset, name, engine, memory, nodes, options = {}, tls } = spec;
    const { engines } = this.#deps;
    const required = { ...options, ...(tls !== undefined && TLS_PROBE_OPTION) };
    const settings =
      source &&
      (await importDriverOf(engine)
        .readSourceSettings(source)
        .catch((error: unknown) => refuse(source, errorMessage(error))));
    // Of a backup's or a source's options, only those that every replica accepts are used. A later step reports the rest.
    const saved = new Map(Object.entries({ ...spec.saved_cfg, ...(settings && carriedOptions(settings)) }));
    for (const { uuid, peer } of saved.size + Object.keys(required).length === 0 ? [] : nodes) {
      // An engine cannot validate options while it starts.
      await this.#reportOf({ uuid, peer }, signal);
      const [error] = await engines.validate(peer, [{ uuid, cfg: required }]);
      if (error !== undefined)
        throw new AppError("cfg_error", { where: `the options of ${name}`, reason: error.reason });
      for (const [option, value] of saved) {
        const errors = await engines.validate(peer, [{ uuid, cfg: { [option]: value } }]).catch(() => []);
        if (errors.length > 0) saved.delete(option);
      }
    }
    const base = { ...Object.fromEntries(saved), ...spec.cfg };
    return cfgAfter(base, { replicaset, options, ...(memory !== null && { memory }) }, engine);
  }

  /** Rejects with `change_refused` if the new replicas could not follow the source, or would get other data than the rest. */
  async #checkSource(
    source: Source,
    { nodes, engine }: JoinTaskParams,
    cfg: Readonly<Record<string, unknown>>,
    signal: AbortSignal,
  ): Promise<void> {
    const { registry, engines } = this.#deps;
    const { probeSource } = importDriverOf(engine);
    const facts = await probeSource(source).catch((error: unknown) => refuse(source, errorMessage(error)));
    for (const node of nodes) {
      let reason: string | null = null;
      if (registry.state.nodes.has(node.uuid)) {
        const report = (await engines.of(node.peer).catch(() => [])).find(
          ({ uuid }) => uuid === node.uuid,
        )?.report;
        if (report?.sourceObstacle !== undefined && report.history !== undefined)
          reason = whyNotContinued(facts, report.position);
      } else {
        const name = `the replica on ${registry.state.members.get(node.peer)?.name}`;
        reason = whyNotFollowable(facts, { name, release: await this.#reportOf(node, signal), cfg });
      }
      if (reason !== null) refuse(source, reason);
    }
  }

  async #reportOf(
    { uuid, peer }: Pick<JoinTaskParams["nodes"][number], "uuid" | "peer">,
    signal: AbortSignal,
  ): Promise<EngineReport> {
    const { engines, clock } = this.#deps;
    for (; ; await clock.sleep(POLL_MS, signal)) {
      const report = (await engines.of(peer).catch(() => [])).find((one) => one.uuid === uuid)?.report;
      if (report) return report;
    }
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

function refuse({ address }: Source, reason: string): never {
  throw new AppError("change_refused", { what: `follow ${address}`, reason });
}
