import { ScalingGroupController } from "#agent/controllers/scaling-groups.ts";
import { InstanceFailoverController } from "#agent/controllers/instance-failover.ts";
import { JobController } from "#agent/controllers/job-conditions-and-timeouts.ts";
import { Planner } from "#agent/controllers/job-planner.ts";
import { PlacementLock } from "#agent/controllers/placement-lock.ts";
import type { Controller } from "#agent/ports/controllers.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import { healthCheckOf } from "#shared/scaling-groups/health-check.ts";
import { jobCommand, type JobSpec } from "#shared/jobs/job-spec.ts";
import { AWAIT_BALANCERS_TASK } from "#shared/scaling-groups/balancer-wait.ts";
import { PREPARE_IMAGE_TASK } from "#shared/instances/image-preparation.ts";
import { SETTLE_TASK } from "#shared/instances/job-steps.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import { applyJobSpec, planManifest } from "#shared/manifest/manifest.ts";
import type { InstanceExit, InstanceReport } from "#shared/model/instance-reports.ts";
import type { ShutdownNotice } from "#shared/model/shutdown-notice.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { groupNodeOf, nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { needsFence } from "#shared/registry/queries/fencing.ts";
import { restartsAlways } from "#shared/registry/queries/group-behavior.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { hasEnded } from "#shared/registry/records/job.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import type { Draft } from "#shared/manifest/draft.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";

// The leader's real controllers, planner and reducers over models of hosts, in virtual time. An instance's parameter
// `release` decides how it behaves: `crash…` exits 4 s after each start, `deaf…` never passes a health check, and
// `brief…` exits cleanly after 3 s.

const STEP_MS = 250;
const DETECTION_MS = 3000;
const FALL_MS = 6000;
const LEASE_MS = 19_000;
const IMAGES = [
  { name: "web", kind: "process" as const },
  { name: "box", kind: "container" as const },
];

interface Process {
  readonly host: string;
  readonly run: number;
  readonly upMs: number;
  readonly healthyMs: number;
  exits: number;
  end?: InstanceExit;
  isHung?: true;
  /** When its checks began to fail for a reason outside it. It counts as failing after `FALL_MS`. */
  failsSinceMs?: number | undefined;
  hasFinished?: true;
  /** Whether it runs without a lease. */
  isExempt?: boolean;
  stopMs?: number;
}

interface Options {
  readonly hosts?: number;
  /** Each host's memory for instances, in MiB. */
  readonly memory?: number;
  /** The longest request. */
  readonly requestMs?: number;
}

export class GroupWorld {
  readonly prng: Prng;
  readonly log;
  nowMs = 1000;
  /** When each host that is down went down. */
  readonly down = new Map<string, number>();
  /** The hosts that are down only to the cluster. Their processes run on, unless a lease expires. */
  readonly cutOff = new Set<string>();
  /** The releases whose new processes never pass their check. */
  readonly brokenReleases = new Set<string>();
  /** The hosts that have not finished unpacking the images that they were asked to prepare. */
  readonly unpacking = new Set<string>();
  /** The hosts that start no instance yet, with the state that they report for it, if any. */
  readonly delayed = new Map<string, "starting" | null>();
  /** What hosts announced before they went down. */
  readonly notices = new Map<string, ShutdownNotice>();
  readonly processes = new Map<string, Process>();
  /** When the last request of each instance ends, once it gets no new ones. */
  readonly requestsEndMs = new Map<string, number>();
  /** Called before each command of the leader. What it returns is called afterwards. */
  watch: (command: Command) => () => void = () => () => undefined;
  readonly #options: Required<Options>;
  readonly #reports = new Map<string, ReturnType<typeof makeHostView>>();
  #controllers: readonly Controller[] = [];
  /** Commands that a deposed leader had sent, and that may still be committed. */
  #late: Command[] = [];
  #losesLeadership = false;
  #ids = 0;

  constructor(seed: number, options: Options = {}) {
    this.#options = { hosts: 4, memory: 8192, requestMs: 8000, ...options };
    this.prng = new Prng(seed);
    this.log = withHosts(this.#options.hosts);
    for (const peer of this.peers) this.#report(peer);
    this.#elect();
  }

  get state() {
    return this.log.state;
  }

  get peers(): string[] {
    return [...this.state.members.keys()];
  }

  get view() {
    const view = (peer: string) => {
      const [known, shutdown] = [this.#reports.get(peer), this.down.has(peer) && this.notices.get(peer)];
      const last = shutdown && known?.report ? { ...known.report, shutdown } : null;
      if (known === undefined || !this.#appearsAlive(peer))
        return { liveness: "dead" as const, report: last };
      return last === null ? known : { ...known, report: last };
    };
    return { registry: this.state, membership: { view } };
  }

  newId = (): string => `id-${(this.#ids += 1)}`;

  group(name = "web"): ScalingGroup {
    const found = this.state.scalingGroups.values().find((one) => one.name === name);
    if (found === undefined) throw new Error(`there is no group ${name}`);
    return found;
  }

  instances(name = "web"): Instance[] {
    return nodesOfCluster(this.state, this.group(name).id).flatMap(
      ({ instance }) => this.state.instances.get(instance) ?? [],
    );
  }

  /** Submits the job for a manifest of these groups. Returns its ID, or null if nothing changes. */
  apply(groups: Record<string, object>, { prunes = false } = {}): number | null {
    const draft = this.plan(groups, { prunes });
    return draft.changes.length === 0 ? null : this.submit(applyJobSpec(draft));
  }

  plan(
    groups: Record<string, object>,
    { prunes = false, origin }: { prunes?: boolean; origin?: Manifest["exported_from"] } = {},
  ): Draft {
    const planning = { clusterView: this.view, at: epochMs(this.nowMs), random: new Prng(0) };
    const options = { by: "a", prunes, newUuid: this.newId, cipher: NO_CIPHER } as Parameters<
      typeof planManifest
    >[2];
    const steps = planManifest(
      planning,
      { scaling_groups: groups, ...(origin && { exported_from: origin }) },
      options,
    );
    let next = steps.next();
    while (next.done !== true) next = steps.next();
    return next.value;
  }

  /** Submits the job that `specOf` builds for a new action. */
  act(
    specOf: (action: { action: string; cause: "RPC Request"; inputs: Record<string, never> }) => JobSpec,
  ): number {
    return this.submit(specOf({ action: this.newId(), cause: "RPC Request", inputs: {} }));
  }

  submit(spec: JobSpec): number {
    this.log.must(jobCommand(spec, { name: "a" }));
    return this.state.nextJobId - 1;
  }

  /** Runs until a job ends. Returns its status, or its error's text. */
  async outcomeOf(id: number | null): Promise<string> {
    await this.until(() => hasEnded(this.state.jobs.get(id ?? -1) ?? { status: "success" }));
    const { status = "unchanged", ops = [] } = this.state.jobs.get(id ?? -1) ?? {};
    const { facts } = ops.find(({ error }) => error !== null)?.error ?? {};
    return facts === undefined ? status : "reason" in facts ? facts.reason : JSON.stringify(facts);
  }

  async until(isDone: () => boolean, withinMs = 1_800_000): Promise<void> {
    for (const endMs = this.nowMs + withinMs; !isDone(); await this.tick())
      if (this.nowMs > endMs) throw new Error(`not done in time: ${this.describe()}`);
  }

  async run(ms: number): Promise<void> {
    const endMs = this.nowMs + ms;
    await this.until(() => this.nowMs >= endMs);
  }

  /** The leader loses its memory. Its last commands are committed only after its successor has begun. */
  changeLeader(): void {
    this.#losesLeadership = true;
  }

  /** Describes a group, or all, for a failed test. */
  describe(only?: string): string {
    const groups = [...this.state.scalingGroups.values()].filter(({ name }) => name === (only ?? name));
    const lines = groups.flatMap(
      ({ id, name, desired: size, desiredState: { reason, rollout, waiting } = {} }) => [
        `${name} of ${size}: ${JSON.stringify({ reason, rollout, waiting })}`,
        ...nodesOfCluster(this.state, id).map((node) => {
          const { host, params, wanted: desired } = this.state.instances.get(node.instance) ?? {};
          const { status, work, leaving, isDrained, due, move, isSpare } = node;
          const flags = Object.entries({ work, leaving, isDrained, due, move: move?.to, isSpare }).filter(
            ([, value]) => value,
          );
          return [
            node.name,
            host,
            params?.["release"],
            desired,
            status,
            ...flags.map((flag) => flag.join("=")),
          ].join(" ");
        }),
      ],
    );
    const jobs = liveJobs(this.state).map((job) => `job ${job.id}: ${JSON.stringify(awaitedStep(job))}`);
    return [`at ${this.nowMs}, down: ${[...this.down.keys()].join()}`, ...lines, ...jobs].join("\n");
  }

  async tick(): Promise<void> {
    this.nowMs += STEP_MS;
    for (const [uuid, { host, isExempt }] of this.processes) {
      const survivesMs = this.cutOff.has(host) ? (isExempt ? Infinity : LEASE_MS) : 0;
      if (this.nowMs - (this.down.get(host) ?? Infinity) >= survivesMs) this.processes.delete(uuid);
    }
    for (const peer of this.peers) if (!this.down.has(peer)) this.#runHost(peer);
    const late = this.#losesLeadership ? [] : this.#late.splice(0);
    const alive = new Set(this.peers.filter((peer) => this.#appearsAlive(peer)));
    const lastBarrierMs = (peer: string): number => this.down.get(peer) ?? this.nowMs;
    for (const controller of this.#controllers) {
      controller.run({
        state: this.state,
        alive,
        nowMs: this.nowMs,
        term: 1,
        lastBarrierMs,
        runAgain: () => undefined,
      });
      for (let turn = 0; turn < 60; turn += 1) await Promise.resolve();
    }
    for (const command of late) this.#commit(command);
    if (this.#losesLeadership) this.#elect();
  }

  #appearsAlive(peer: string): boolean {
    return this.nowMs < (this.down.get(peer) ?? Infinity) + DETECTION_MS;
  }

  #commit(command: Command) {
    const done = this.watch(command);
    const { result } = this.log.apply(command);
    for (const { instance, leavingAt } of this.state.groupNodes.values())
      if (leavingAt === this.state.index && this.processes.has(instance))
        this.requestsEndMs.set(instance, this.nowMs + this.prng.below(this.#options.requestMs + 1));
    done();
    return result;
  }

  #elect(): void {
    this.#losesLeadership = false;
    const onChange = () => ({ [Symbol.dispose]: () => undefined });
    const submit = async (command: Command) => {
      if (!this.#losesLeadership || command.type !== "scalinggroup.step")
        return { index: this.state.index + 1, result: this.#commit(command) };
      this.#late.push(command);
      throw new Error("no longer the leader");
    };
    const deps = {
      registry: {
        state: this.state,
        submit,
        onChange,
        status: () => ({ quorum: true }),
      } as unknown as Registry,
      membership: {
        view: (peer: string) => this.view.membership.view(peer),
        self: () => ({ score: 0, loopDelayMs: 0 }),
        // Reports change in every step.
        onChange: (listener: () => void) => ((this.#onReports = listener), onChange()),
      } as unknown as Membership,
      clock: { now: () => epochMs(1_800_000_000_000 + this.nowMs) },
      log: new RecordingLog(),
      placing: new PlacementLock(),
    };
    const hasRequests = (cluster: ScalingGroup, { instance }: { instance: string }): boolean =>
      cluster.policies.length > 0 && this.nowMs < (this.requestsEndMs.get(instance) ?? 0);
    this.#controllers = [
      new JobController(deps),
      new ScalingGroupController({ ...deps, hasRequests }),
      new InstanceFailoverController(deps),
      new Planner(deps),
    ];
  }

  #onReports: () => void = () => undefined;

  #runHost(peer: string): void {
    for (const instance of this.state.instances.values()) {
      const { uuid, host, former, released, term, deleting, wanted: desired } = instance;
      const isReleasing = host === null && former === peer && !released;
      if (host !== peer && !isReleasing) continue;
      const process = this.processes.get(uuid);
      if (process !== undefined && process.host !== peer)
        throw new Error(
          `${instance.name} is given to ${peer} while it runs on ${process.host}\n${this.describe()}`,
        );
      const shouldRun = host === peer && desired === "up";
      if (process !== undefined && (!shouldRun || process.run < instance.restarted)) {
        process.stopMs ??= this.nowMs + this.prng.below(1000);
        if (this.nowMs < process.stopMs) continue;
        this.processes.delete(uuid);
      }
      if (deleting) this.log.apply({ type: "instance.deleted", uuid, term });
      else if (isReleasing) this.log.apply({ type: "instance.released", uuid, term });
      else if (instance.source !== null) this.log.apply({ type: "instance.arrived", uuid, term });
      else if (shouldRun && !this.delayed.has(peer)) {
        this.#keepRunning(instance, peer);
        this.#updateFence(instance);
      }
    }
    for (const job of liveJobs(this.state)) {
      const step = awaitedStep(job);
      if (step?.do !== "hosts" || step.tasks[0]?.peer !== peer) continue;
      const uuid = String(step.tasks[0].params["uuid"]);
      const isStopping = this.state.instances.get(uuid)?.wanted !== "up" && this.processes.has(uuid);
      if (
        step.work === PREPARE_IMAGE_TASK
          ? !this.unpacking.has(peer)
          : step.work === AWAIT_BALANCERS_TASK || (step.work === SETTLE_TASK && !isStopping)
      )
        this.log.apply({
          type: "job.report",
          id: job.id,
          turn: job.turn,
          task: 0,
          outcome: { ok: true, result: null },
        });
    }
    // Gossip lags.
    if (this.prng.chance(0.7)) this.#report(peer);
  }

  /** A host takes a moment to notice that a group has changed. */
  #updateFence(instance: Instance): void {
    const { uuid, term, unfencedAt: since } = instance;
    const process = this.processes.get(uuid);
    if (process === undefined || this.prng.chance(0.5)) return;
    if (!needsFence(this.state, instance))
      process.isExempt ||= this.log.apply({ type: "instance.unfence", uuid, term }).result?.ok === true;
    else if (process.isExempt) process.isExempt = false;
    else if (since !== undefined) this.log.apply({ type: "instance.fence", uuid, since });
  }

  #keepRunning({ uuid, started, restarted, params }: Instance, host: string): void {
    const known = this.processes.get(uuid);
    const release = params["release"] ?? "";
    const lifeMs = release.startsWith("crash") ? 4000 : release.startsWith("brief") ? 3000 : Infinity;
    if (known !== undefined && this.nowMs < known.upMs + lifeMs) return;
    const isCrash = known !== undefined && release.startsWith("crash");
    if (known !== undefined && !isCrash && !restartsAlways(this.state, uuid)) {
      known.hasFinished = true;
      known.end ??= { why: "exited with code 0", code: 0, at: this.nowMs, said: "" };
      return;
    }
    const exits = isCrash ? known.exits + 1 : 0;
    const upMs =
      this.nowMs +
      (known === undefined ? this.prng.below(2000) : Math.min(60_000, 250 * 2 ** Math.max(1, exits)));
    const end = known && {
      why: `exited with code ${Number(isCrash)}`,
      code: Number(isCrash),
      at: this.nowMs,
      said: "",
    };
    const healthyMs =
      release.startsWith("deaf") || this.brokenReleases.has(release)
        ? Infinity
        : upMs + this.prng.below(3000);
    this.processes.set(uuid, {
      host,
      run: Math.max(started, restarted),
      upMs,
      healthyMs,
      exits,
      ...(end && { end }),
    });
  }

  #report(peer: string): void {
    const instances = [...this.state.instances.values()].flatMap(
      ({ uuid, host, wanted: desired }): InstanceReport[] => {
        const process = this.processes.get(uuid);
        if ((process?.host ?? host) !== peer || this.delayed.get(peer) === null) return [];
        const common = { uuid, memory: 0, vcpus: 1, why: "", ...(process?.end && { end: process.end }) };
        if (process === undefined) return [{ ...common, state: desired === "up" ? "starting" : "down" }];
        if (process.stopMs !== undefined) return [{ ...common, state: "stopping" }];
        if (process.hasFinished) return [{ ...common, state: "ended" }];
        if (this.nowMs < process.upMs)
          return [
            process.exits > 0
              ? { ...common, state: "failed", why: "exited with code 1" }
              : { ...common, state: "starting" },
          ];
        const node = groupNodeOf(this.state, uuid);
        const check = node === undefined ? null : healthCheckOf(this.state, node);
        const isFound = check?.http?.path !== "/wrong";
        const failsForMs = this.nowMs - (process.failsSinceMs ?? Infinity);
        const state =
          process.isHung || failsForMs >= FALL_MS
            ? "failing"
            : this.nowMs >= process.healthyMs && isFound
              ? "passing"
              : "starting";
        const health =
          check &&
          ({
            state,
            check: check.id,
            why: state === "passing" && failsForMs < 0 ? "" : "timed out",
          } as const);
        return [{ ...common, state: "up", port: 15_000, ...(health && { health }) }];
      },
    );
    const incomingImages = this.unpacking.has(peer) ? [] : [{ image: "box", why: "" }];
    const view = makeHostView(
      { instances, incomingImages, systems: IMAGES, balancer: "0.0.0.0", forwardsPorts: true },
      { memory: this.#options.memory },
    );
    const { facts } = view.report ?? {};
    if (facts) Object.assign(facts.static.cpu, { cores: 1024 });
    this.#reports.set(peer, view);
    this.#onReports();
  }
}
