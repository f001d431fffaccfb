import type { DutyView, Duty } from "#agent/ports/duties.ts";
import type { EngineReports } from "#agent/ports/engines.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry, SubmitOptions } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport } from "#shared/model/engines.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import type { ConfigVersion } from "#shared/registry/records/config-version.ts";
import type { Master } from "#shared/registry/records/master.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { countingReport } from "#shared/databases/generations.ts";
import { nextStep, releaseMsOf } from "#shared/databases/masters.ts";
import { keepsQuorum, quorumOf } from "#shared/databases/quorum.ts";
import { placesOf, seatsOf, usedBefore } from "#shared/databases/seats.ts";
import type { MasterCommand, Seat } from "#shared/databases/set-view.ts";
import { EngineSurvey } from "./engine-survey.ts";
import { mayJudge } from "./may-judge.ts";
import { WatchedSet } from "./watched-set.ts";

/** Limit on concurrent commits of primary changes, since a whole site can go down at once. */
const CHANGES_MAX = 64;
/** How long a new leader waits before treating a host that it has never seen alive as dead. */
const UNHEARD_MS = 10_000;
/** How long a database report stays valid while its replica set has a primary. */
const FRESH_MS = 15_000;
/** Minimum interval between queries to a host while a replica set has no primary. */
const FREE_EVERY_MS = 250;
/** Interval between checks that each primary accepts writes. */
const PROOF_EVERY_MS = 10_000;
/** Retry delay after a failed commit. */
const RETRY_MS = 1000;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "status">;
  readonly membership: Pick<Membership, "self">;
  readonly reports: EngineReports;
  readonly log: Log;
}

/** Applied replica sets and their members, cached until the cluster members or configuration change. */
interface Sets {
  readonly state: Readonly<RegistryState>;
  readonly members: number;
  readonly applied: ConfigVersion;
  readonly seats: ReadonlyMap<string, readonly Seat[]>;
  /** Cached result of `usedBefore`. */
  readonly used: ReadonlySet<string> | null;
}

/**
 * Assigns each applied replica set a primary: the configured one or, if that has failed, the replica with the most
 * data. The decisions are in shared/databases/masters.ts. A new primary is named only after the old one confirms that
 * it accepts no writes, or its lease expires by this leader's clock.
 */
export class Masters implements Duty {
  readonly #deps: Deps;
  readonly #survey: EngineSurvey;
  readonly #watched = new Map<string, WatchedSet>();
  readonly #heard = new Set<MemberId>();
  #sets: Sets | null = null;
  #leadsSinceMs: number | null = null;
  #changes = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#survey = new EngineSurvey(deps.reports);
  }

  run(view: DutyView): void {
    const { state, nowMs, alive } = view;
    this.#leadsSinceMs ??= nowMs;
    for (const peer of alive) this.#heard.add(peer);
    const sets = this.#setsOf(state);
    if (sets === null) return;
    for (const replicaset of this.#watched.keys())
      if (!sets.seats.has(replicaset)) this.#watched.delete(replicaset);
    const judges = mayJudge(this.#deps);
    for (const set of sets.applied.replicaSets) this.#look(set, sets, view, judges);
  }

  reset(): void {
    this.#watched.clear();
    this.#heard.clear();
    this.#survey.reset();
    this.#sets = null;
    this.#leadsSinceMs = null;
  }

  #look(set: ReplicaSet, { applied, seats, used }: Sets, view: DutyView, judges: boolean): void {
    const { state, nowMs, alive } = view;
    const own = seats.get(set.uuid) ?? [];
    const master = state.masters.get(set.uuid) ?? null;
    if (own.length === 0 && master === null) return;
    const mark = master?.term ?? -applied.version;
    const watched = this.#watched.get(set.uuid) ?? new WatchedSet(mark, nowMs);
    this.#watched.set(set.uuid, watched);
    watched.see(mark, nowMs);
    if (watched.isChanging || this.#changes >= CHANGES_MAX) return;

    const peers = new Map(own.map(({ node, peer }) => [node, peer]));
    const isFree = master === null || master.node === null;
    /** Host of the current or previous primary. */
    const host = master?.host ?? null;
    const leaseMs = releaseMsOf(master);
    const isOver = mayBeFree(set, master, used);
    const leaseEndsMs = watched.freeFromMs(view, { host, leaseMs });
    const freeFromMs = isOver ? Math.min(watched.sinceMs, leaseEndsMs) : leaseEndsMs;
    const lapsesMs =
      isFree || host === null ? Infinity : Math.max(view.askedMs(host), watched.sinceMs) + leaseMs;
    const isLapsed = lapsesMs <= nowMs;
    const nextMs = isFree ? freeFromMs : lapsesMs;
    if (nextMs > nowMs && nextMs < Infinity) view.runAgain(nextMs - nowMs);

    // Reports from before the current primary was named are stale.
    const askedFromMs = isFree ? freeFromMs : Math.max(watched.sinceMs, nowMs - FRESH_MS);
    const reportOf = (node: string): EngineReport | null => {
      const peer = peers.get(node) ?? null;
      return peer === null ? null : countingReport(master, this.#survey.reportOf(peer, node, askedFromMs));
    };
    const ask = (nodes: Iterable<string>): void => {
      for (const node of nodes) {
        const peer = peers.get(node) ?? null;
        if (peer === null || !alive.has(peer)) continue;
        if (isFree || isLapsed) this.#survey.ask(peer, nowMs, FREE_EVERY_MS, () => view.runAgain(0));
        else this.#survey.ask(peer, nowMs);
      }
    };
    if (!isFree) {
      if (reportOf(master.node)?.takesWrites === true) watched.provenMs = nowMs;
      if (host !== null && alive.has(host)) this.#survey.ask(host, nowMs, PROOF_EVERY_MS);
    }

    const step = nextStep({
      replicaset: set.uuid,
      version: applied.version,
      wish: set.master,
      seats: own,
      master,
      freeMs: nowMs - freeFromMs,
      idleMs: judges ? nowMs - watched.provenMs : 0,
      lastsMs: nowMs - watched.sinceMs,
      isLapsed: judges && isLapsed,
      isUp: (peer) => alive.has(peer),
      isDown: (peer) => judges && !alive.has(peer) && this.#wasHeard(peer, nowMs),
      quorum: keepsQuorum(own[0]?.engine, set) ? quorumOf(applied, set) : null,
      failover: state.cluster?.settings.automaticFailover ?? true,
      reportOf,
      isPending: (node) => this.#survey.isPending(peers.get(node) ?? "", askedFromMs),
    });
    if (step === null) return;
    if (step.type === "ask") return ask(step.nodes);
    if (step.type === "rivals") return ask(peers.keys());
    if (step.type === "master.grant" && nowMs < watched.choosesFromMs)
      return view.runAgain(watched.choosesFromMs - nowMs);
    // Poll the nodes early: their reports are needed as soon as the change commits.
    if (isLapsed) ask(peers.keys());
    // The absence of a writer is established only up to the current configuration version.
    const version = state.topicVersions.configVersions;
    const options = master === null ? { expect: { topic: "configVersions", id: "", version } as const } : {};
    this.#change(step, options, watched, view);
  }

  #change(
    command: MasterCommand,
    options: Pick<SubmitOptions, "expect">,
    watched: WatchedSet,
    { nowMs, term, runAgain }: DutyView,
  ): void {
    if (nowMs < watched.waitsUntilMs) return;
    watched.waitsUntilMs = nowMs + RETRY_MS;
    watched.isChanging = true;
    this.#changes += 1;
    void this.#commit(command, options, (index) => {
      watched.waitsUntilMs = 0;
      if (command.type === "master.grant") watched.chose(nowMs);
      else watched.released(index, term);
    }).finally(() => {
      watched.isChanging = false;
      this.#changes -= 1;
      runAgain(0);
    });
  }

  /** Never rejects. */
  async #commit(
    command: MasterCommand,
    options: Pick<SubmitOptions, "expect">,
    done: (index: number) => void,
  ): Promise<void> {
    const { log, registry } = this.#deps;
    const { type, replicaset } = command;
    try {
      const { index, result } = await registry.submit(command, { ...options, by: "agent" });
      // Rejected because the record changed. The next run sees the new state.
      if (!result.ok) return;
      const text = type === "master.grant" ? "a replica set gets a master" : "a master is to end its writes";
      log.info({ ...command }, text);
      done(index);
    } catch (error) {
      log.warn({ replicaset, err: error }, "failed to change the primary of a replica set");
    }
  }

  #setsOf(state: Readonly<RegistryState>): Sets | null {
    const applied = appliedConfiguration(state);
    if (applied === null) return null;
    const members = state.topicVersions.members;
    const known = this.#sets;
    if (known?.state === state && known.members === members && known.applied === applied) return known;
    const seats = seatsOf(applied, placesOf(state));
    this.#sets = { state, members, applied, seats, used: usedBefore(state, applied) };
    return this.#sets;
  }

  #wasHeard(peer: MemberId, nowMs: number): boolean {
    return this.#heard.has(peer) || nowMs - (this.#leadsSinceMs ?? nowMs) >= UNHEARD_MS;
  }
}

/** Returns whether a set without a primary is certain to have no writer: it is new or was released. */
function mayBeFree(
  { uuid, nodes }: ReplicaSet,
  master: Master | null,
  used: ReadonlySet<string> | null,
): boolean {
  const isNew = used !== null && !used.has(uuid) && !nodes.some((node) => used.has(node.uuid));
  return master === null ? isNew : master.released;
}
