import { Value } from "typebox/value";

import type { Clock } from "#agent/ports/clock.ts";
import type { EngineOptionsValidator, EngineReports } from "#agent/ports/database-engines.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import { JOIN_TASK, JoinTaskParams } from "#shared/databases/plans/provisioning-tasks.ts";
import { hasNodes, isApplied, isJoined } from "#shared/databases/plans/task-timeouts.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { changeSetHandler, decryptLogin } from "./update-replica-set.ts";
import { waitForRegistry } from "./wait-for-registry.ts";
import { importDriverOf } from "#agent/databases/engines/supported-engines.ts";
import { randomPassword } from "#agent/lib/random-password.ts";
import type { Source } from "#shared/databases/desired-state.ts";
import { extraLoginsOf, loginOf, NO_EXTRA_LOGINS, REPLICATION_USER } from "#shared/databases/logins.ts";
import { whyNotContinued } from "#shared/databases/source/reconnection.ts";
import { whyNotFollowable } from "#shared/databases/source/source-facts.ts";
import { carriedOptions } from "#shared/databases/source/source-settings.ts";
import { tlsProbeOptionsOf } from "#shared/databases/tls.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { cfgAfter } from "#shared/databases/plans/update-replica-set.ts";
import { shardingFieldsIn } from "#shared/model/sharding.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import { databaseOf, nodeOf, type Database } from "#shared/registry/queries/databases.ts";
import type { SetSettings } from "#shared/registry/reducers/replica-set.ts";
import { storesDatabaseChoices } from "#shared/registry/level-6/readers.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { commitChange, type ClearPatch, type CommitDeps } from "./commit-change.ts";
import { storageFieldsIn } from "#shared/model/storage-fields.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";

const POLL_MS = 100;

interface Deps extends CommitDeps {
  readonly engines: EngineReports & EngineOptionsValidator;
  readonly clock: Pick<Clock, "sleep" | "now">;
}

interface NewReplicas {
  readonly database: Database | undefined;
  readonly fresh: JoinTaskParams["nodes"];
  readonly resetsLogins: boolean;
  readonly signal: AbortSignal;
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
    const { replicaset, name, nodes } = spec;
    const { registry, logins } = this.#deps;
    const database = databaseOf(registry.state, replicaset);
    const fresh = nodes.filter(({ uuid }) => nodeOf(registry.state, uuid) === undefined);
    // Only a set that keeps none of its replicas can do without its logins.
    const isKeyLost = logins.status().lost?.nodes.includes(database?.record.master ?? "") === true;
    const resetsLogins = isKeyLost && fresh.length === nodes.length;
    const isStored =
      database !== undefined &&
      hasNodes(database.record, spec) &&
      isApplied(registry.state, spec) &&
      (spec.grows_to !== null || database.record.growsTo === undefined);
    if (!isStored)
      await commitChange(this.#deps, task, {
        uuid: replicaset,
        ...settingsOf(registry.state, spec, database),
        replicas: nodes.map((node) => ({
          uuid: node.uuid,
          ...(fresh.includes(node) && {
            uri: `${hostInUrl(registry.state.members.get(node.peer)?.addr ?? "")}:${node.port}`,
          }),
        })),
        ...(fresh.length > 0 && (await this.#newReplicas(spec, { database, fresh, resetsLogins, signal }))),
      });
    if (nodes.length === 0) return null;
    if (resetsLogins)
      task.appendLog(`No host has the key of the former logins, so ${name} gets a new password.`);
    // Wait until the replica set is ready, because the caller will use it next.
    await waitForRegistry(registry, { topics: ["masters"], signal }, () =>
      isJoined(registry.state, { replicaset, nodes }),
    );
    return null;
  }

  /** Returns the logins of new replicas, which are those of the existing ones, and a new database's options. */
  async #newReplicas(
    spec: JoinTaskParams,
    { database, fresh, resetsLogins, signal }: NewReplicas,
  ): Promise<Pick<ClearPatch, "options" | "logins">> {
    const { replicaset, name, nodes } = spec;
    const { registry, logins } = this.#deps;
    const [model = nodeOf(registry.state, database?.record.master ?? "")] = nodes.flatMap(
      ({ uuid }) => nodeOf(registry.state, uuid) ?? [],
    );
    const first = model === undefined || resetsLogins ? undefined : logins.open(model);
    const given = spec.user && decryptLogin(logins, nodes[0]?.uuid ?? "", spec.user);
    const user = first === undefined ? (given ?? `${name}:${randomPassword()}`) : first.user;
    const replUser = first === undefined ? `${REPLICATION_USER}:${randomPassword()}` : first.replUser;
    const inherited = first?.extraLogins === undefined ? null : extraLoginsOf(first);
    const address = spec.source?.address ?? database?.source ?? null;
    const login = loginOf(spec.source?.login && decryptLogin(logins, replicaset, spec.source.login));
    const source = address === null ? null : { address, login: login ?? inherited?.source ?? null };
    if (source !== null && isRehearsal(registry.state)) refuse(source, "this cluster is a rehearsal");
    const cfg = model?.cfg ?? (await this.#initialOptions(spec, source, signal));
    if (source !== null) await this.#checkSource(source, spec, cfg, { fresh, signal });
    const extra = login === null ? inherited : { ...NO_EXTRA_LOGINS, source: login };
    const shared = {
      ...(user !== undefined && { user }),
      ...(replUser !== undefined && { replUser }),
      ...(extra !== null && { extraLogins: JSON.stringify(extra) }),
    };
    return {
      ...(database === undefined && { options: cfg }),
      logins: fresh.map(({ uuid }) => ({ uuid, ...shared })),
    };
  }

  /** Returns a new set's engine options. Rejects with `cfg_error` if a replica would refuse the operator's. */
  async #initialOptions(
    spec: JoinTaskParams,
    source: Source | null,
    signal: AbortSignal,
  ): Promise<Record<string, unknown>> {
    const { replicaset, name, engine, memory, nodes, options = {}, tls } = spec;
    const { engines } = this.#deps;
    const required = { ...options, ...(tls !== undefined && tlsProbeOptionsOf(engine)) };
    const settings =
      source &&
      (await importDriverOf(engine)
        .readSourceSettings(source)
        .catch((error: unknown) => refuse(source, errorMessage(error))));
    // Of a backup's or a source's options, only those that every replica accepts are used. A later step reports the rest.
    const saved = new Map(Object.entries({ ...spec.saved_cfg, ...(settings && carriedOptions(settings)) }));
    const fields = { replicaset, ...(memory !== null && { memory }), ...storageFieldsIn(spec) };
    // Whether an option is valid may depend on the memory and the major version.
    const context = ENGINES[engine].hasStorageFields ? cfgAfter({}, fields, engine) : {};
    for (const { uuid, peer } of saved.size + Object.keys(required).length === 0 ? [] : nodes) {
      // An engine cannot validate options while it starts.
      await this.#reportOf({ uuid, peer }, signal);
      const [error] = await engines.validate(peer, [{ uuid, cfg: { ...required, ...context } }]);
      if (error !== undefined)
        throw new AppError("cfg_error", { where: `the options of ${name}`, reason: error.reason });
      for (const [option, value] of saved) {
        const errors = await engines
          .validate(peer, [{ uuid, cfg: { [option]: value, ...context } }])
          .catch(() => []);
        if (errors.length > 0) saved.delete(option);
      }
    }
    const base = { ...Object.fromEntries(saved), ...spec.cfg };
    return cfgAfter(base, { ...fields, options }, engine);
  }

  /** Rejects with `change_refused` if the new replicas could not follow the source, or would get other data than the rest. */
  async #checkSource(
    source: Source,
    { nodes, engine }: JoinTaskParams,
    cfg: Readonly<Record<string, unknown>>,
    { fresh, signal }: Pick<NewReplicas, "fresh" | "signal">,
  ): Promise<void> {
    const { registry, engines } = this.#deps;
    const { probeSource } = importDriverOf(engine);
    const facts = await probeSource(source).catch((error: unknown) => refuse(source, errorMessage(error)));
    for (const node of nodes) {
      let reason: string | null = null;
      if (!fresh.includes(node)) {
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
}

/** Returns the settings of a new database, or the replica count of one that is scaled. */
function settingsOf(
  state: Readonly<RegistryState>,
  spec: JoinTaskParams,
  database: Database | undefined,
): SetSettings {
  const { name, promise: durability, port, uid, nodes, tls, source } = spec;
  const count = nodes.length > 0 && { copies: nodes.length };
  const growth = spec.grows_to !== undefined && storesDatabaseChoices(state) && { grows_to: spec.grows_to };
  // A set whose replicas the operator manages does not get an automatic replica count.
  if (database !== undefined)
    return { ...(database.isManaged && database.replicaCount !== nodes.length && count), ...growth };
  return {
    name,
    ...((durability === "safe" || spec.fast_by_choice) && { promise: durability }),
    ...count,
    ...growth,
    ...(port === null ? {} : { port }),
    ...(spec.private_port && { private_port: true }),
    ...(uid === undefined ? {} : { uid }),
    ...(tls === undefined ? {} : { tls }),
    ...(source === undefined ? {} : { source: source.address }),
    ...shardingFieldsIn(spec),
  };
}

function refuse({ address }: Source, reason: string): never {
  throw new AppError("change_refused", { what: `follow ${address}`, reason });
}
