import type { ControllerView, Controller } from "#agent/ports/controllers.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry, SubmitOptions } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { mayConfirmMore } from "#shared/databases/ha/confirmations.ts";
import { currentGenerationReport } from "#shared/databases/ha/data-position.ts";
import { reasonField } from "#shared/databases/ha/desired-replication-role.ts";
import { POLL_MS, RETRY_MS, STALL_MS } from "#shared/databases/ha/timing.ts";
import { nextStep, releaseMsOf } from "#shared/databases/ha/primary-decisions.ts";
import { supportsWriteQuorum, quorumOf } from "#shared/databases/ha/write-quorum.ts";
import { nodeLocationsOf, setReplicasOf, usedBefore } from "#shared/databases/ha/set-replicas.ts";
import type { PrimaryCommand, SetReplica } from "#shared/databases/ha/replica-set-view.ts";
import { EngineStatusPoller } from "./engine-status-poller.ts";
import { FailureDetector } from "./failure-detector.ts";
import { FailoverTracker } from "./failover-lease-tracker.ts";

/** Limit on concurrent commits of primary changes, since a whole site can go down at once. */
const CHANGES_MAX = 64;
/** How long a new leader waits before treating a host that it has never seen alive as dead. */
const UNSEEN_HOST_GRACE_MS = 10_000;
/** How long a database report stays valid while its replica set has a primary. */
const REPORT_TTL_MS = 15_000;
/** Interval between checks that each primary accepts writes: two before it counts as stalled. */
const PRIMARY_POLL_INTERVAL_MS = STALL_MS / 2;
const URGENT_POLL_MS = 10;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "status">;
  readonly membership: Pick<Membership, "self">;
  readonly reports: EngineReports;
  readonly log: Log;
}

/** Applied replica sets and their members, cached until the cluster members or configuration change. */
interface AppliedSets {
  readonly state: Readonly<RegistryState>;
  readonly members: number;
  readonly applied: ConfigVersion;
  readonly replicas: ReadonlyMap<string, readonly SetReplica[]>;
  /** Cached uuids of the replica sets and nodes in earlier configurations; null if that history is incomplete. */
  readonly used: ReadonlySet<string> | null;
}

/**
 * Assigns each applied replica set a primary: the configured one or, if that has failed, the replica with the most
 * data. The decisions are in shared/databases/ha/primary-decisions.ts. A new primary is named only after the old one confirms that
 * it accepts no writes, or its lease expires by this leader's clock.
 */
export class PrimaryController implements Controller {
  readonly #deps: Deps;
  readonly #detector: FailureDetector;
  readonly #poller: EngineStatusPoller;
  readonly #trackers = new Map<string, FailoverTracker>();
  readonly #seenAlive = new Set<MemberId>();
  #sets: AppliedSets | null = null;
  #leadsSinceMs: number | null = null;
  #changes = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#detector = new FailureDetector(deps);
    this.#poller = new EngineStatusPoller(deps.reports);
  }

  run(view: ControllerView): void {
    const { state, nowMs, alive } = view;
    this.#leadsSinceMs ??= nowMs;
    for (const peer of alive) this.#seenAlive.add(peer);
    const sets = this.#setsOf(state);
    if (sets === null) return;
    for (const replicaset of this.#trackers.keys())
      if (!sets.replicas.has(replicaset)) this.#trackers.delete(replicaset);
    this.#detector.observe(view);
    for (const set of sets.applied.replicaSets) this.#reconcileSet(set, sets, view);
  }

  reset(): void {
    this.#trackers.clear();
    this.#seenAlive.clear();
    this.#poller.reset();
    this.#detector.reset();
    this.#sets = null;
    this.#leadsSinceMs = null;
  }

  #reconcileSet(set: ReplicaSet, { applied, replicas, used }: AppliedSets, view: ControllerView): void {
    const { state, nowMs, alive } = view;
    const own = replicas.get(set.uuid) ?? [];
    const master = state.masters.get(set.uuid) ?? null;
    if ((own.length === 0 && master === null) || set.source !== undefined) return;
    const mark = master?.term ?? -applied.version;
    const tracker = this.#trackers.get(set.uuid) ?? new FailoverTracker(mark, nowMs);
    this.#trackers.set(set.uuid, tracker);
    tracker.observe(mark, nowMs);
    if (tracker.isChanging || this.#changes >= CHANGES_MAX) return;

    const peers = new Map(own.map(({ node, peer }) => [node, peer]));
    const isVacant = master === null || master.node === null;
    /** Host of the current or previous primary. */
    const host = master?.host ?? null;
    const leaseMs = releaseMsOf(master);
    const isOver = hasNoPossibleWriter(set, master, used);
    const leaseEndsMs = tracker.freeFromMs(view, { host, leaseMs });
    const freeFromMs = isOver ? Math.min(tracker.sinceMs, leaseEndsMs) : leaseEndsMs;
    const lapsesMs = isVacant || host === null ? Infinity : tracker.lapsesMs(view, { host, leaseMs });
    const isLapsed = lapsesMs <= nowMs;
    const nextMs = isVacant ? freeFromMs : lapsesMs;
    if (nextMs > nowMs && nextMs < Infinity) view.runAgain(nextMs - nowMs);

    // Database reports are stale if they precede the current primary, or the end of its lease for a restart.
    const changedMs = isLapsed && master?.isRestarting === true ? lapsesMs : tracker.sinceMs;
    const reportsValidFromMs = isVacant ? freeFromMs : Math.max(changedMs, nowMs - REPORT_TTL_MS);
    const polled = (node: string) => this.#poller.reportOf(peers.get(node) ?? "", node, reportsValidFromMs);
    const reportOf = (node: string): EngineReport | null => currentGenerationReport(master, polled(node));
    const pollNodes = (nodes: Iterable<string>, everyMs = RETRY_MS): void => {
      for (const node of nodes) {
        const peer = peers.get(node) ?? null;
        if (peer === null || !alive.has(peer)) continue;
        if (isVacant || isLapsed) this.#poller.poll(peer, nowMs, everyMs, () => view.runAgain(0));
        else this.#poller.poll(peer, nowMs);
      }
    };
    if (!isVacant) {
      const takesWrites = reportOf(master.node)?.takesWrites === true;
      if (takesWrites) tracker.provenMs = nowMs;
      // An agent that has just returned reports no writes yet, and must be asked again before it counts as stalled.
      const everyMs = takesWrites || master.leaseMs === undefined ? PRIMARY_POLL_INTERVAL_MS : POLL_MS;
      if (host !== null && alive.has(host)) this.#poller.poll(host, nowMs, everyMs);
    }

    const step = nextStep({
      replicaset: set.uuid,
      version: applied.version,
      configuredPrimary: set.master,
      replicas: own,
      master,
      vacantMs: nowMs - freeFromMs,
      idleMs: Math.max(0, nowMs - tracker.provenMs - this.#detector.waitMs),
      recordAgeMs: nowMs - tracker.sinceMs,
      isLeaseExpired: isLapsed && this.#deps.registry.status().quorum,
      isUp: (peer) => alive.has(peer),
      isDown: (peer) => this.#detector.isDown(peer) && this.#isLivenessKnown(peer, nowMs),
      quorum: supportsWriteQuorum(own[0]?.engine, set) ? quorumOf(applied, set, master) : null,
      failover: state.cluster?.settings.automaticFailover ?? true,
      reportOf,
      predatesRestore: (node) => polled(node) !== reportOf(node) && !mayConfirmMore(master, polled(node)),
      isPending: (node) => this.#poller.isPending(peers.get(node) ?? "", reportsValidFromMs),
    });
    if (step === null) return;
    if (step.type === "ask" && step.isUrgent === true && nowMs - tracker.sinceMs < RETRY_MS) {
      pollNodes(step.nodes, URGENT_POLL_MS);
      return view.runAgain(URGENT_POLL_MS);
    }
    if (step.type === "ask") return pollNodes(step.nodes);
    if (step.type === "rivals") return pollNodes(peers.keys());
    if (step.type === "master.grant" && nowMs < tracker.nextElectionAtMs)
      return view.runAgain(tracker.nextElectionAtMs - nowMs);
    // Poll the databases early: their reports are needed as soon as the primary change commits.
    if (isLapsed) pollNodes(peers.keys());
    // A replica set without a primary is known to have no writer only up to this configuration version.
    const version = state.topicVersions.configVersions;
    const options = master === null ? { expect: { topic: "configVersions", id: "", version } as const } : {};
    this.#change(step, options, tracker, view);
  }

  #change(
    command: PrimaryCommand,
    options: Pick<SubmitOptions, "expect">,
    tracker: FailoverTracker,
    { nowMs, term, runAgain }: ControllerView,
  ): void {
    if (nowMs < tracker.retryAtMs) return;
    tracker.retryAtMs = nowMs + POLL_MS;
    tracker.isChanging = true;
    this.#changes += 1;
    void this.#commit(command, options, (index) => {
      tracker.retryAtMs = 0;
      if (command.type === "master.grant") tracker.recordElection(nowMs);
      else tracker.recordRelease({ mark: index, term, submittedMs: nowMs });
    }).finally(() => {
      tracker.isChanging = false;
      this.#changes -= 1;
      runAgain(0);
    });
  }

  /** Commits a change of a replica set's primary. Never rejects. */
  async #commit(
    { reason, ...command }: PrimaryCommand,
    options: Pick<SubmitOptions, "expect">,
    done: (index: number) => void,
  ): Promise<void> {
    const { log, registry } = this.#deps;
    const { type, replicaset } = command;
    try {
      const { index, result } = await registry.submit(
        { ...command, ...reasonField(reason) },
        { ...options, by: "agent" },
      );
      // The primary's record changed; the next run sees the new state.
      if (!result.ok) return;
      const text =
        type === "master.grant"
          ? "assigned a primary to a replica set"
          : "requested that a primary stop accepting writes";
      log.info({ ...command, reason }, text);
      done(index);
    } catch (error) {
      log.warn({ replicaset, err: error }, "failed to change the primary of a replica set");
    }
  }

  #setsOf(state: Readonly<RegistryState>): AppliedSets | null {
    const applied = appliedConfiguration(state);
    if (applied === null) return null;
    const members = state.topicVersions.members;
    const known = this.#sets;
    if (known?.state === state && known.members === members && known.applied === applied) return known;
    const replicas = setReplicasOf(applied, nodeLocationsOf(state));
    this.#sets = { state, members, applied, replicas, used: usedBefore(state, applied) };
    return this.#sets;
  }

  #isLivenessKnown(peer: MemberId, nowMs: number): boolean {
    return this.#seenAlive.has(peer) || nowMs - (this.#leadsSinceMs ?? nowMs) >= UNSEEN_HOST_GRACE_MS;
  }
}

/** Returns whether a set without a primary is certain to have no writer: it is new or was released. */
function hasNoPossibleWriter(
  { uuid, nodes }: ReplicaSet,
  primary: Primary | null,
  used: ReadonlySet<string> | null,
): boolean {
  const isNew = used !== null && !used.has(uuid) && !nodes.some((node) => used.has(node.uuid));
  return primary === null ? isNew : primary.released;
}
