import { Value } from "typebox/value";

import type { Clock } from "#agent/ports/clock.ts";
import type { EngineJudges, EngineReports } from "#agent/ports/engines.ts";
import type { HostTask, HostWork } from "#agent/ports/jobs.ts";
import type { Logins } from "#agent/ports/logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { JOIN, WholeSet } from "#shared/databases/founding.ts";
import { isJoined } from "#shared/databases/overdue.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { Command } from "#shared/registry/commands.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { zonesById } from "#shared/registry/queries/zones.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { versionOf } from "#shared/registry/versions.ts";
import { changing, drawnPassword } from "./changer.ts";
import { untilSo } from "./until-so.ts";

/** Who replicates. */
const REPLICATOR = "replicator";
/** Where hosts are that nobody has put anywhere. */
const ZONE = "default";
/** How often a starting engine is polled. Milliseconds. */
const POLL_MS = 100;

/** A login that is on its way has no registered node yet. */
const NOBODY = { zoneId: 0, uri: "", cfg: {}, hostname: "", name: "" };

interface Deps {
  readonly registry: Registry;
  readonly logins: Pick<Logins, "open" | "submit">;
  readonly engines: EngineReports & EngineJudges;
  readonly clock: Pick<Clock, "sleep">;
}

/** Makes a replica set have just the databases that it is to have. Their logins are drawn here: no job ever holds them. */
export class Founder {
  readonly #deps: Deps;

  /** What jobs can ask for. */
  readonly works: readonly HostWork[];

  constructor(deps: Deps) {
    this.#deps = deps;
    this.works = [{ name: JOIN, carryOut: (task) => this.#join(task) }, changing(deps)];
  }

  async #join({ job, params, signal }: HostTask): Promise<unknown> {
    const { replicaset, name, promise, port, uid, nodes, ...wish } = Value.Parse(WholeSet, params);
    const { state } = this.#deps.registry;
    const before = state.replicaSets.get(replicaset);
    const fresh = nodes.filter(({ uuid }) => !state.nodes.has(uuid));
    if (fresh.length > 0) await this.#register({ name, ...wish, nodes }, { job, signal });
    // Where an operator looks after the copies, that stays so.
    const isKept = before === undefined || before.copies !== undefined;
    const all = {
      uuid: replicaset,
      promise,
      ...(isKept && nodes.length > 0 ? { copies: nodes.length } : {}),
      ...(before?.name === name || before === undefined ? { name } : {}),
      ...(port === null ? {} : { port }),
      ...(uid === undefined ? {} : { uid }),
    };
    // The registry says who it is; a node that stays keeps its role.
    const master = nodes.some(({ uuid }) => uuid === before?.master) ? before?.master : nodes[0]?.uuid;
    const members = nodes.map(({ uuid }) => ({
      uuid,
      master: uuid === master,
      off: before?.nodes.some((one) => one.uuid === uuid && one.off) ?? false,
    }));
    const isSame = before?.nodes.map(({ uuid }) => uuid).join() === nodes.map(({ uuid }) => uuid).join();
    if (nodes.length === 0) {
      if (before !== undefined) await this.#submit({ type: "replicaset.delete", uuid: replicaset }, signal);
    } else if (before === undefined)
      await this.#submit({ type: "replicaset.create", ...all, nodes: members }, signal);
    else if (!isSame) await this.#submit({ type: "replicaset.update", ...all, nodes: members }, signal);
    const former = this.#applied(replicaset)?.nodes.map(({ uuid }) => uuid) ?? [];
    if (former.join() !== nodes.map(({ uuid }) => uuid).join())
      await this.#submit({ type: "config.apply_set", uuid: replicaset }, signal);
    const left = new Set([...former, ...(before?.nodes.map(({ uuid }) => uuid) ?? [])]);
    for (const { uuid } of nodes) left.delete(uuid);
    for (const uuid of left)
      if (state.nodes.has(uuid)) await this.#submit({ type: "node.unregister", uuid }, signal);
    if (nodes.length === 0) return null;
    // Whoever asked for the set uses it next.
    const { registry } = this.#deps;
    await untilSo(registry, { topics: ["masters"], signal }, () =>
      isJoined(registry.state, { replicaset, nodes }),
    );
    return null;
  }

  /** With the logins and options of those that are there already. */
  async #register(
    { name, engine, memory, nodes, ...asked }: Omit<WholeSet, "replicaset" | "promise" | "port" | "uid">,
    { job, signal }: Pick<HostTask, "job" | "signal">,
  ): Promise<void> {
    const { registry, logins } = this.#deps;
    const { state } = registry;
    const zone = await this.#zone(signal);
    const known = nodes.flatMap(({ uuid }) => state.nodes.get(uuid) ?? []).map((node) => logins.open(node));
    const [first] = known;
    const of = { ...NOBODY, uuid: nodes[0]?.uuid ?? "" };
    const given = asked.user && logins.open({ ...of, user: asked.user }).user;
    const user = first === undefined ? (given ?? `${name}:${drawnPassword()}`) : first.user;
    const repl_user = first === undefined ? `${REPLICATOR}:${drawnPassword()}` : first.replUser;
    const room = memory === null ? {} : { [ENGINES[engine].memory.option]: memory };
    const cfg = first?.cfg ?? {
      ...(await this.#accepted(asked.saved_cfg ?? {}, nodes, signal)),
      ...asked.cfg,
      ...room,
    };
    for (const { uuid, peer, port } of nodes) {
      if (state.nodes.has(uuid)) continue;
      const uri = `${hostInUrl(state.members.get(peer)?.addr ?? "")}:${port}`;
      await this.#submit(
        {
          type: "node.register",
          uuid,
          zone_id: zone,
          uri,
          cfg,
          ...(user === undefined ? {} : { user }),
          ...(repl_user === undefined ? {} : { repl_user }),
        },
        signal,
        job,
      );
    }
  }

  /** The options that all new replicas accept: their engine may be another version than the one that was backed up. The restore reports the rest. */
  async #accepted(
    options: Readonly<Record<string, unknown>>,
    nodes: WholeSet["nodes"],
    signal: AbortSignal,
  ): Promise<Record<string, unknown>> {
    const { engines, clock } = this.#deps;
    const accepted = new Map(Object.entries(options));
    for (const { uuid, peer } of accepted.size === 0 ? [] : nodes) {
      // An engine that is still starting refuses nothing.
      while (
        !(await engines.of(peer).catch(() => [])).some((one) => one.uuid === uuid && one.report !== null)
      )
        await clock.sleep(POLL_MS, signal);
      for (const [name, value] of accepted) {
        const faults = await engines.judge(peer, [{ uuid, cfg: { [name]: value } }]).catch(() => []);
        if (faults.length > 0) accepted.delete(name);
      }
    }
    return Object.fromEntries(accepted);
  }

  #applied(replicaset: string): ReplicaSet | undefined {
    const sets = appliedConfiguration(this.#deps.registry.state)?.replicaSets ?? [];
    return sets.find(({ uuid }) => uuid === replicaset);
  }

  /** Id of the first one; there is one afterwards. */
  async #zone(signal: AbortSignal): Promise<number> {
    const { state } = this.#deps.registry;
    if (state.zones.size === 0) await this.#submit({ type: "zone.create", name: ZONE }, signal);
    return zonesById(state)[0]?.id ?? 0;
  }

  /** @param job the command is refused if this job changes first, so that it cannot take effect after the job's rollback */
  async #submit(command: Command, signal: AbortSignal, job?: number): Promise<void> {
    const { registry, logins } = this.#deps;
    signal.throwIfAborted();
    const id = String(job);
    const guard = job !== undefined && {
      expect: { topic: "jobs", id, version: versionOf(registry.state, "jobs", id) } as const,
    };
    const { result } = await logins.submit(command, { by: "agent", signal, ...guard });
    if (!result.ok) throw AppError.of(result.refusal);
  }
}
