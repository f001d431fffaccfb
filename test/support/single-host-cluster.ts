import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { JobController } from "#agent/controllers/job-conditions-and-timeouts.ts";
import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { InstanceManager } from "#agent/instances/instance-manager.ts";
import { HostTasks } from "#agent/jobs/host-task-dispatcher.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ImageSetting } from "#agent/ports/instances.ts";
import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { InstancePlan } from "#shared/instances/job-steps.ts";
import { deleteInstance } from "#shared/instances/operation-plans.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";

export const SELF = "12D3KooWLocal";
export const LONG = { timeout: 30_000, interval: 20 };

interface Options {
  readonly imageSettings: readonly ImageSetting[];
  readonly secretPath?: string;
  readonly clock?: Clock;
  /** Directory for instance disks. Defaults to a temporary one. */
  readonly directory?: string;
  readonly jobTimeoutMs?: number;
}

/** A single-host cluster that runs real instances through the same jobs that the APIs submit. */
export class SingleHostCluster implements AsyncDisposable {
  readonly root: string;
  readonly registry = new LocalRegistry();
  instances!: InstanceManager;
  readonly #options: Options;
  readonly #clock: Clock;
  readonly #log = new RecordingLog();
  #tasks!: HostTasks;

  private constructor(root: string, options: Options) {
    this.root = root;
    this.#options = options;
    this.#clock = options.clock ?? new SystemClock();
  }

  static async create(options: Options): Promise<SingleHostCluster> {
    const host = new SingleHostCluster(await mkdtemp(join(tmpdir(), "muster-host-")), options);
    const member = makeMember(1, {
      peer: SELF,
      addr: "127.0.0.1",
    });
    await host.registry.submit(makeCluster(member), { by: "agent" });
    await host.start();
    return host;
  }

  get member(): Member {
    return this.registry.state.members.get(SELF) as Member;
  }

  get clusterView(): ClusterView {
    const view = () => makeHostView(this.instances.reports());
    return { registry: this.registry.state, membership: { view } };
  }

  /** Starts instance management and the task runner, as an agent start does. */
  async start(): Promise<void> {
    const { registry, root } = this;
    const { imageSettings: images, secretPath = null } = this.#options;
    const transport = {
      self: SELF,
      request: () => Promise.reject(new Error("alone")),
      streams: new FakeStreams(),
      onRequest: () => undefined,
    };
    const leaseManager = new LeaseManager({ registry, uptimeMs });
    const deps = { registry, leaseManager, clock: this.#clock, log: this.#log, transport };
    const { directory = join(root, "disks") } = this.#options;
    const exports = join(root, "exports");
    const options = {
      dataDir: root,
      imageSettings: images,
      directory,
      exports,
      backups: { place: join(root, "backups"), keepMs: 1 },
      shared: null,
      secretPath,
    };
    this.instances = await InstanceManager.open(
      { ...deps, membership: new FakeMembership(SELF), cipher: TEST_CIPHER },
      options,
    );
    await this.instances.start();
    this.#tasks = new HostTasks(deps, { self: SELF, handlers: this.instances.taskHandlers });
    this.#tasks.start();
  }

  async stop(): Promise<void> {
    await this.#tasks[Symbol.asyncDispose]();
    await this.instances[Symbol.asyncDispose]();
  }

  /** Submits a job and returns its id. */
  async submit({ steps, locks }: InstancePlan): Promise<number> {
    const op = { name: "TEST", params: {}, steps };
    const command = jobCommand({ ops: [op], locks }, { name: "admin@example.com" });
    const { result } = await this.registry.submit(command, { by: "a" });
    if (!result.ok) throw new Error(result.refusal.kind);
    return (result.value as { id: number }).id;
  }

  async waitForJob(id: number): Promise<Job> {
    const controller = new JobController({ registry: this.registry, log: this.#log });
    const clock = new SystemClock();
    return vi.waitFor(
      () => {
        controller.run({ state: this.registry.state, alive: new Set([SELF]), nowMs: clock.monotonicMs() });
        const job = this.registry.state.jobs.get(id);
        if (job === undefined || !hasEnded(job)) throw new Error(`the job is ${job?.status}`);
        return job;
      },
      { ...LONG, timeout: this.#options.jobTimeoutMs ?? LONG.timeout },
    );
  }

  async runJob(work: InstancePlan): Promise<Job> {
    return this.waitForJob(await this.submit(work));
  }

  async pidOf(uuid: string): Promise<number> {
    return (await readPidFile(join(this.root, "instances", uuid)))?.pid ?? 0;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const instance of this.registry.state.instances.values())
      await this.runJob(deleteInstance(this.clusterView, instance, { graceS: 0 }));
    // The fencing process exits once the last instance is deleted.
    const fence = join(this.root, "instances", "fence");
    await vi.waitFor(async () => expect(await readPidFile(fence)).toBeNull(), LONG);
    await this.stop();
    await rm(this.root, { recursive: true });
  }
}
