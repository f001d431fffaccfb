import { ScalingGroupController } from "#agent/controllers/scaling-groups.ts";
import { InstanceFailoverController } from "#agent/controllers/instance-failover.ts";
import { JobController } from "#agent/controllers/job-conditions-and-timeouts.ts";
import { Planner } from "#agent/controllers/job-planner.ts";
import { PlacementLock } from "#agent/controllers/placement-lock.ts";
import type { Controller } from "#agent/ports/controllers.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { jobCommand, type JobSpec } from "#shared/jobs/job-spec.ts";
import { COMMAND_BYTES_MAX } from "#shared/lib/limits.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { ApplyOptions, Draft } from "#shared/manifest/draft.ts";
import { applyJobSpec, planManifest } from "#shared/manifest/manifest.ts";
import { INSTANCES_PER_HOST_MAX } from "#shared/model/instance-reports.ts";
import { drainJob } from "#shared/planner/drain-host.ts";
import type { PlanningContext } from "#shared/planner/job-planner.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { deterministicId } from "#shared/registry/queries/scaling-groups.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import { SUPPORTED_LEVEL, versionOfLevel } from "#shared/registry/rules-level.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";

// The leader's real controllers, planner and reducers over hundreds of hosts that obey at once. IDs have their real
// lengths, and log entries and reports their real limits.

const STEP_MS = 2000;
const ROUNDS_MAX = 5000;
const HOSTS_PER_RACK = 10;

export const peerOf = (n: number): string => `12D3KooW${String(n).padStart(44, "x")}`;

export function memberOf(n: number) {
  const addr = `10.0.${n >> 8}.${n & 255}`;
  return makeMember(n, {
    peer: peerOf(n),
    name: `h${n}`,
    addr,
    mesh_addrs: [`${addr}:9444`],
    api_urls: [`https://${addr}:9443`],
    rack_id: `rack${Math.ceil(n / HOSTS_PER_RACK)}`,
    software_version: versionOfLevel(SUPPORTED_LEVEL),
  });
}

/** Returns a manifest's section with `count` equal entries. */
export function many<T>(count: number, prefix: string, spec: T): Record<string, T> {
  return Object.fromEntries(Array.from({ length: count }, (_, i) => [`${prefix}${i}`, spec]));
}

export class LargeWorld {
  readonly log: RegistryLog;
  readonly state: RegistryState;
  readonly membership: FakeMembership;
  readonly view: ClusterView;
  /** Wraps each piece of work that an agent does without yielding. */
  block: <T>(name: string, work: () => T) => T = (_name, work) => work();
  readonly #controllers: readonly Controller[];
  readonly #proposals: (() => void)[] = [];
  #nowMs = 0;
  #ids = 0;

  constructor(hosts: number, { state = emptyState(), membership = new FakeMembership(peerOf(1)) } = {}) {
    this.log = new RegistryLog(state);
    this.state = state;
    this.membership = membership;
    this.view = { registry: state, membership };
    this.must(makeCluster(memberOf(1)));
    this.#report(peerOf(1), []);
    for (let n = 2; n <= hosts; n += 1) this.addHost(n);
    const submit = async (command: Command) => {
      await new Promise<void>((resolve) => this.#proposals.push(resolve));
      return { result: this.#commit(command), index: this.state.index };
    };
    const registry = {
      state: this.state,
      submit,
      onChange: () => undefined,
      status: () => ({ quorum: true }),
    };
    const deps = {
      registry: registry as unknown as Registry,
      membership: this.membership,
      clock: { now: () => this.planning.at },
      log: new RecordingLog(),
      placing: new PlacementLock(),
    };
    this.#controllers = [JobController, Planner, ScalingGroupController, InstanceFailoverController].map(
      (Kind) => new Kind(deps),
    );
  }

  get planning(): PlanningContext {
    return { clusterView: this.view, at: epochMs(this.#nowMs), random: new Prng(0) };
  }

  readonly newUuid = (): string => deterministicId("test", "", (this.#ids += 1));

  addHost(n: number): void {
    this.must({ type: "member.add", member: memberOf(n) });
    this.must({ type: "member.activate", peer: peerOf(n) });
    this.#report(peerOf(n), []);
  }

  /** Commits a command, or throws its refusal. */
  must(command: Command): void {
    const result = this.#commit(command);
    if (result?.ok === false) throw AppError.of(result.refusal);
  }

  inSlices<T>(steps: Steps<T>): T {
    for (;;) {
      const { done, value } = this.block("dry run", () => steps.next());
      if (done === true) return value;
    }
  }

  plan(manifest: Manifest, { prunes = false } = {}): Draft {
    const options = { by: "admin", prunes, newUuid: this.newUuid, cipher: TEST_CIPHER } as ApplyOptions;
    return this.inSlices(planManifest(this.planning, manifest, options));
  }

  async apply(manifest: Manifest, options: { prunes?: boolean } = {}): Promise<void> {
    const draft = this.plan(manifest, options);
    if (draft.changes.length > 0) await this.run(applyJobSpec(draft));
  }

  /** Drains a host, and puts it back into service. */
  async drain(n: number): Promise<void> {
    const [host, flags] = [memberOf(n), { promote: true, leads: false, candidate: true, answers: true }];
    const assign = (role: "drained" | "regular") =>
      ({ type: "member.assign_role", peer: host.peer, role, ...flags }) as const;
    await this.run(drainJob(host, [assign("drained")], false));
    this.must(assign("regular"));
  }

  /** Runs a job to its end, and throws its error. */
  async run(spec: JobSpec): Promise<void> {
    const id = this.state.nextJobId;
    this.must(jobCommand(spec, { name: "admin" }));
    await this.until(() => !liveJobs(this.state).some((job) => job.id === id));
    const error = this.state.jobs.get(id)?.ops.find((op) => op.error !== null)?.error;
    if (error) throw AppError.of(error);
  }

  async until(isDone: () => boolean): Promise<void> {
    for (let round = 0; !isDone(); round += 1) {
      if (round === ROUNDS_MAX)
        throw new Error(`not done: ${JSON.stringify(liveJobs(this.state).map(awaitedStep)).slice(0, 500)}`);
      this.#nowMs += STEP_MS;
      const alive = new Set(this.state.members.keys().filter((peer) => this.membership.isAlive(peer)));
      for (const controller of this.#controllers) await this.#runController(controller, alive);
      this.#obey(alive);
    }
  }

  /** Runs a controller for as long as it commits something. */
  async #runController(controller: Controller, alive: ReadonlySet<string>): Promise<void> {
    const [state, nowMs] = [this.state, this.#nowMs];
    const view = {
      state,
      alive,
      nowMs,
      term: 1,
      lastBarrierMs: (peer: string) => (alive.has(peer) ? nowMs : 0),
      runAgain: () => undefined,
    };
    for (let index = -1; index < state.index;) {
      index = state.index;
      this.block(controller.constructor.name, () => controller.run(view));
      while (this.#proposals.length > 0) {
        this.#proposals.shift()?.();
        await new Promise(setImmediate);
      }
    }
  }

  #commit(command: Command) {
    if (JSON.stringify(command).length > COMMAND_BYTES_MAX)
      throw new AppError("too_large", { what: command.type, limit_bytes: COMMAND_BYTES_MAX });
    this.log.entries.length = 0;
    return this.block(command.type, () => this.log.apply(command, { origin: peerOf(1) })).result;
  }

  #obey(alive: ReadonlySet<string>): void {
    for (const { uuid, host, former, released, term, deleting, source } of this.state.instances.values()) {
      if (!alive.has(host ?? former ?? "")) continue;
      if (deleting) this.must({ type: "instance.deleted", uuid, term });
      else if (host === null && !released) this.must({ type: "instance.released", uuid, term });
      else if (source !== null) this.must({ type: "instance.arrived", uuid, term });
    }
    for (const job of liveJobs(this.state)) {
      const step = awaitedStep(job);
      for (const task of step?.do === "hosts" ? step.tasks.keys() : [])
        this.must({
          type: "job.report",
          id: job.id,
          turn: job.turn,
          task,
          outcome: { ok: true, result: null },
        });
    }
    const byHost = Map.groupBy(this.state.instances.values(), ({ host }) => host);
    for (const peer of alive) this.#report(peer, byHost.get(peer) ?? []);
    // Notifies the controllers that reports have changed.
    this.membership.setLiveness(peerOf(1), "alive");
  }

  #report(peer: string, own: readonly { readonly uuid: string; readonly wanted: string }[]): void {
    const instances = own.slice(0, INSTANCES_PER_HOST_MAX).map(
      (one) =>
        ({
          uuid: one.uuid,
          state: one.wanted === "up" ? "up" : "down",
          memory: 0,
          vcpus: 1,
          why: "",
        }) as const,
    );
    const { report } = makeHostView({ instances, balancer: "0.0.0.0" }, { memory: 262_144 });
    this.membership.views.set(peer, {
      ...this.membership.view(peer),
      liveness: "alive",
      report: { ...report, peer, name: peer, apiUrls: [], meshAddrs: [] } as HostReport,
    });
  }
}
