import { SimHost, type HostContext, type Process } from "./host.ts";
import { Disaster } from "./disaster-recovery.ts";
import { GOOD_DISK } from "./disk.ts";
import type { Faults } from "./faults.ts";
import type { ClusterOracle } from "./oracle.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { WriteFailed } from "#agent/ports/cluster-stores.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { request } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";

/** Interval at which the simulated operator checks the hosts. */
const POLL_INTERVAL_MS = 250;
/** How long an agent may stay halted before it is restarted. */
const HALTED_MS = 6000;
/** Probability that the operator abandons a host after a failed join. */
const ABANDON_PROBABILITY = 0.1;
/** Probability that the operator replaces a failed host that might still return. */
const EARLY_REPLACE_PROBABILITY = 0.05;
/** Probability per poll that the operator updates settings or removes a permanently lost host. */
const MAINTENANCE_PROBABILITY = 0.1;
/** Grace period before a dead member counts as failed, once all faults are healed. */
const HEALED_GRACE_MS = 2000;

interface OperatorContext extends HostContext {
  readonly faults: Faults;
  readonly hosts: SimHost[];
  readonly oracle: ClusterOracle;
  members(): readonly SimHost[];
  running(): readonly SimHost[];
}

/**
 * Simulated human operator. Creates the cluster, retries joins, restarts crashed or halted agents, and occasionally
 * replaces a host. If the cluster requires repair, new hosts take the uids of lost ones.
 */
export class Operator {
  readonly #sim: OperatorContext;
  readonly #restartAtMs = new Map<SimHost, number>();
  readonly #disaster: Disaster;
  #numbers = 0;
  #clusterCreated = false;
  #healed = false;

  constructor(sim: OperatorContext) {
    this.#sim = sim;
    this.#disaster = new Disaster(sim, {
      lose: (host) => this.#lose(host),
      sendAway: (host, untilMs) => {
        host.crash(false);
        this.#restartAtMs.set(host, untilMs);
      },
      refused: (error) => this.#refused(error),
      isRemoved: ({ peer }) => sim.oracle.rules.removed.includes(peer),
    });
  }

  start(): void {
    const { faults, prng, schedule } = this.#sim;
    for (let i = 0; i < faults.first; i += 1) this.#addHost();
    for (let i = faults.first; i < faults.hosts; i += 1) {
      schedule.after(prng.between(3000, 15_000), () => this.#addHost());
    }
    if (faults.disasterMs !== null) this.#disaster.scheduleAfter(faults.disasterMs, () => this.#healed);
    const poll = (): void => {
      for (const host of this.#sim.hosts) this.#reconcileHost(host);
      this.#runMaintenance();
      schedule.after(POLL_INTERVAL_MS, poll);
    };
    schedule.after(1, poll);
  }

  /** Repairs all disks and schedules all stopped hosts to restart soon. */
  heal(): void {
    this.#healed = true;
    this.#restartAtMs.clear();
    for (const { disk } of this.#sim.hosts) disk.conditions = GOOD_DISK;
  }

  /** Makes a random member leave or be removed by another, if enough members remain. */
  async remove(): Promise<void> {
    const { prng, oracle, count, defect } = this.#sim;
    const members = this.#sim.members();
    const known = oracle.rules.hosts.filter(({ status }) => status === "active");
    if (known.length < 4 || members.length < 4 || this.#disaster.isOngoing) return;
    const { peer } = prng.pick(known);
    const at = prng.chance(0.4) ? members.find((host) => host.peer === peer) : prng.pick(members);
    try {
      await at?.process?.departure.remove(peer, { by: "operator", force: prng.chance(0.7) });
      count("removals done");
    } catch (error) {
      if (error instanceof AppError) count(`removals: ${error.kind}`);
      else defect(error);
    }
  }

  /** Returns the first reason why the healed cluster has not converged, or null if it is healthy. */
  // oxlint-disable-next-line complexity -- one line for each thing that must hold
  findProblem(): string | null {
    const { hosts, oracle } = this.#sim;
    const expectedHosts = hosts.filter(({ retired }) => !retired);
    const names = expectedHosts.map(({ peer }) => peer).sort();
    const leader = expectedHosts.find(({ process }) => process?.replica.status().role === "leader")?.process;
    if (leader === undefined || leader === null) return "nobody leads";
    const { config, commit } = leader.replica.status();
    const { voters } = config;
    for (const { peer, process } of expectedHosts) {
      if (process === null) return `${peer} is down`;
      const { bootstrap, replica, membership } = process;
      if (bootstrap.state.name !== "completed") return `${peer}: ${JSON.stringify(bootstrap.state)}`;
      const status = replica.status();
      if (status.halted !== null) return `${peer} stands still: ${status.halted}`;
      if (status.leader === null || !status.quorum) return `${peer} knows no leader`;
      if (status.applied !== commit) return `${peer} is at ${status.applied}, its leader at ${commit}`;
      const members = [...replica.state.members.values()];
      if (members.some(({ failedAt }) => failedAt !== null)) return `${peer} counts somebody as failed`;
      const active = members.filter((one) => one.status === "active").map((one) => one.peer);
      if (members.length !== active.length) return `${peer} still knows joining members`;
      if (active.sort().join() !== names.join())
        return `${peer} counts ${active.join()}, not ${names.join()}`;
      const gone = names.filter((other) => membership.view(other).liveness !== "alive");
      if (gone.length > 0) return `${peer} believes ${gone.join()} not to be alive`;
    }
    if (config.outgoing.length > 0 || config.learners.length > 0) return "a change of voters is under way";
    if (voters.length % 2 === 0 || voters.length > 5) return `${voters.join()} vote`;
    if (voters.length < Math.min(3, names.length % 2 === 0 ? names.length - 1 : names.length))
      return `only ${voters.join()} vote`;
    const nonMembers = voters.filter((voter) => !names.includes(voter));
    if (nonMembers.length > 0) return `${nonMembers.join()} vote and are no members`;
    return oracle.lastApplied > commit ? "something is applied that its leader does not have" : null;
  }

  #addHost(): void {
    const sim = this.#sim;
    const { faults } = sim;
    this.#numbers += 1;
    const host = new SimHost(sim, this.#numbers, faults.drift);
    if (!this.#healed) {
      host.disk.conditions = { delayMsMax: faults.diskMsMax, failure: faults.diskFailure, full: false };
    }
    sim.hosts.push(host);
    host.boot();
  }

  #reconcileHost(host: SimHost): void {
    const { schedule, oracle } = this.#sim;
    if (host.retired) return;
    if (this.#clusterCreated && oracle.rules.removed.includes(host.peer)) {
      this.#replace(host);
      return;
    }
    if (host.life === null) {
      if (schedule.nowMs >= this.#restartMs(host)) {
        this.#restartAtMs.delete(host);
        host.boot();
      }
      return;
    }
    if (host.process === null) return;
    this.#reconcileAgent(host, host.process);
  }

  /** Returns the time at which a stopped host restarts. */
  #restartMs(host: SimHost): number {
    const { prng, faults, schedule } = this.#sim;
    const known = this.#restartAtMs.get(host);
    if (known !== undefined) return known;
    const atMs = schedule.nowMs + prng.between(50, this.#healed ? 300 : faults.downMsMax);
    this.#restartAtMs.set(host, atMs);
    return atMs;
  }

  #reconcileAgent(host: SimHost, process: Process): void {
    const { count, prng, oracle } = this.#sim;
    const { bootstrap } = process;
    const { name } = bootstrap.state;
    if (name === "completed") {
      if (host === this.#sim.hosts[0]) this.#clusterCreated = true;
      this.#disaster.driveRecovery(host, process);
      if (this.#healed && this.#disaster.isStranded(process)) {
        count("hosts left behind that nobody can tell");
        this.#replace(host);
        return;
      }
      this.#endSplit(process);
      this.#restartHalted(host, process);
      return;
    }
    if (name === "idle" && bootstrap.state.retired !== undefined) {
      // The host missed a recovery or was removed, so it rejoins with a new peer id.
      count("hosts left behind or removed");
      this.#replace(host);
      return;
    }
    if (name === "initiated" || name === "running") return;
    if (name === "error") count(`join or create broken off: ${bootstrap.state.failure.code}`);
    if (name === "error" && this.#clusterCreated && prng.chance(ABANDON_PROBABILITY)) {
      this.#abandon(host);
      return;
    }
    if (!this.#clusterCreated && host === this.#sim.hosts[0]) {
      const bootstrapRequest = request({ clusterName: "simulated" });
      bootstrap.start("create_cluster", bootstrapRequest).catch((error: unknown) => this.#refused(error));
      return;
    }
    if (!this.#clusterCreated || prng.chance(0.3)) return;
    const nodes = this.#sim
      .members()
      .filter(({ peer }) => peer !== host.peer && !oracle.rules.removed.includes(peer))
      .map(({ address }) => address);
    if (nodes.length === 0) return;
    count("joins begun");
    const uid = this.#uidToReplace(bootstrap.state);
    if (uid !== undefined) count("places asked for");
    const identity = { externalAddrs: [], ...(uid === undefined ? {} : { uid }) };
    const bootstrapRequest = request({ nodes: prng.shuffle(nodes).slice(0, 2), identity });
    bootstrap.start("join_cluster", bootstrapRequest).catch((error: unknown) => this.#refused(error));
  }

  /**
   * Resolves a cluster split in favor of the recovered cluster. A wrong clock can make remnants of the lost cluster
   * appear to have outlived the recovery, and they then wait for an operator.
   */
  #endSplit({ split, cluster, departure }: Process): void {
    const other = split.current?.incarnation ?? 0;
    if (split.isYielding || other <= (cluster.identity?.incarnation ?? other)) return;
    this.#sim.count("splits ended");
    departure.yieldIncarnation().catch((error: unknown) => this.#refused(error));
  }

  /**
   * Returns the uid that a joiner should take over after `repair_required`: that of a permanently lost member, or
   * occasionally of any failed one.
   */
  #uidToReplace(state: BootstrapState): number | undefined {
    if (state.name !== "error" || state.failure.code !== "repair_required") return undefined;
    const { prng } = this.#sim;
    const details = state.failure.details as { failed_nodes?: { uid: number }[]; replace_candidate?: number };
    const lost = this.#lostForGood().map(({ uid }) => uid);
    const free = (details.failed_nodes ?? []).map(({ uid }) => uid).filter((uid) => lost.includes(uid));
    if (free.length > 0) return prng.pick(free);
    return !this.#healed && prng.chance(EARLY_REPLACE_PROBABILITY) ? details.replace_candidate : undefined;
  }

  /** Returns the members that the registry marks as failed and that will never return. */
  #lostForGood(): readonly { readonly peer: string; readonly uid: number }[] {
    const { hosts, oracle } = this.#sim;
    return oracle.rules.hosts.filter(
      ({ peer, failed }) => failed && (hosts.find((host) => host.peer === peer)?.retired ?? true),
    );
  }

  /** Performs non-urgent work that needs a leader: updates settings and removes lost hosts with no replacement. */
  #runMaintenance(): void {
    const { prng, faults, count } = this.#sim;
    const leads = ({ process }: SimHost): boolean => process?.replica.status().role === "leader";
    const process = this.#sim.members().find(leads)?.process ?? null;
    if (process === null || !prng.chance(MAINTENANCE_PROBABILITY)) return;
    const settings = process.replica.state.cluster?.settings;
    const failed_after_ms = this.#healed ? HEALED_GRACE_MS : faults.failedAfterMs;
    const { repairPolicy: repair_policy } = faults;
    if (settings?.failedAfterMs !== failed_after_ms || settings.repairPolicy !== repair_policy) {
      process.replica
        .submit({ type: "cluster.configure", failed_after_ms, repair_policy }, { by: "operator" })
        .catch((error: unknown) => this.#refused(error));
      return;
    }
    const waiting = this.#sim.running().some(({ process: other }) => other?.bootstrap.state.name === "error");
    const [gone] = this.#lostForGood();
    if (gone === undefined || this.#disaster.isOngoing || (waiting && repair_policy === "replace")) return;
    count("failed hosts taken out");
    process.departure
      .remove(gone.peer, { by: "operator", force: true })
      .catch((error: unknown) => this.#refused(error));
  }

  /** Restarts an agent that stays halted for too long. Most halted agents resume on their own. */
  #restartHalted(host: SimHost, process: Process): void {
    const { schedule, count } = this.#sim;
    if (process.replica.status().halted === null) {
      process.haltedSinceMs = null;
      return;
    }
    if (process.haltedSinceMs === null) count("halted");
    process.haltedSinceMs ??= schedule.nowMs;
    if (schedule.nowMs - process.haltedSinceMs < HALTED_MS) return;
    count("restarted because they were halted");
    host.crash(false);
  }

  /** Permanently abandons a host after a failed join. The cluster must clean up its member record. */
  #abandon(host: SimHost): void {
    this.#sim.count("hosts abandoned");
    host.retired = true;
    host.crash(false);
    this.#addHost();
  }

  #refused(error: unknown): void {
    if (!(error instanceof AppError) && !(error instanceof WriteFailed)) this.#sim.defect(error);
  }

  /** Destroys the host's disk and schedules a replacement host. */
  #lose(host: SimHost): void {
    const { schedule, prng } = this.#sim;
    host.retired = true;
    host.crash(true);
    schedule.after(prng.between(500, 5000), () => this.#addHost());
  }

  /** Replaces a host with a fresh one, since a removed peer id cannot rejoin. The old agent runs for a while longer. */
  #replace(host: SimHost): void {
    const { schedule, prng, count } = this.#sim;
    count("hosts replaced");
    host.retired = true;
    schedule.after(prng.between(1000, 10_000), () => host.crash(false));
    schedule.after(prng.between(500, 3000), () => this.#addHost());
  }
}
