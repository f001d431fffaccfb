import { PlacementLock } from "#agent/controllers/placement-lock.ts";
import { TaskController } from "#agent/controllers/tasks.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Run, Task } from "#shared/registry/records/task.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";

// The leader's real task controller and reducers over models of three hosts and their clocks, in virtual time.

const DETECTION_MS = 3000;
const LEASE_MS = 19_000;

/** One start of a task's process. `atMs` is real time, which no host's clock needs to show. */
export interface Start {
  readonly task: string;
  readonly run: number;
  /** Null for a run on request. */
  readonly dueAt: number | null;
  readonly atMs: number;
}

interface Process {
  readonly task: string;
  readonly host: string;
  endsMs: number;
  readonly code: number;
}

export class TaskWorld {
  readonly prng: Prng;
  readonly log = withHosts(3);
  readonly starts: Start[] = [];
  /** The latest record of every run, also of those that the registry has evicted. */
  readonly runs = new Map<number, Run>();
  /** How far each host's clock is ahead of real time. */
  readonly skews = new Map<string, number>();
  /** When each host was cut off. Its processes run on until their lease expires. */
  readonly down = new Map<string, number>();
  nowMs: number;
  leader = "peer-1";
  /** Until then, the cluster has no leader. */
  leaderlessUntilMs = 0;
  /** Decides how long the next process runs, and how it ends. */
  nextProcess = (): { ms: number; code: number } => ({ ms: 5000, code: 0 });
  readonly #processes = new Map<string, Process>();
  readonly #reports = new Map<string, ReturnType<typeof makeHostView>>();
  #controller: TaskController;
  #isDeposed = false;
  /** Commands that a deposed leader had sent, and that may still be committed. */
  #late: Command[] = [];

  constructor(seed: number, start: string) {
    this.prng = new Prng(seed);
    this.nowMs = Date.parse(start);
    this.#controller = this.#elect();
  }

  get state() {
    return this.log.state;
  }

  get peers(): string[] {
    return [...this.state.members.keys()];
  }

  define(name: string, more: Partial<Pick<Task, "schedule" | "timeZone" | "timeoutS">> = {}): void {
    const definition = { schedule: "* * * * *", timeZone: "UTC", timeoutS: 3600, ...more };
    const template = { image: "web", memory: 64, vcpus: 0 };
    this.commit({ type: "task.define", id: name, name, template, ...definition });
  }

  commit(command: Command, by = "agent") {
    const { result } = this.log.apply(command, { by, at: Math.round(this.#clockOf(this.leader)) });
    for (const run of this.state.runs.values()) this.runs.set(run.id, run);
    return result;
  }

  /** Sets all clocks to this far ahead of real time. */
  stepClocks(skewMs: number): void {
    for (const peer of this.peers) this.skews.set(peer, skewMs);
  }

  /** The leader's next commands get no response, and are committed after its successor's first ones. */
  deposeLeader(): void {
    this.#isDeposed = true;
  }

  async run(ms: number, stepMs = 1000): Promise<void> {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      const isBusy =
        this.state.instances.size > 0 || this.state.runs.values().some(({ endedAt }) => endedAt === null);
      await this.#tick(isBusy ? 1000 : stepMs);
    }
  }

  async #tick(stepMs: number): Promise<void> {
    this.nowMs += stepMs;
    for (const [uuid, { host }] of this.#processes)
      if (this.nowMs - (this.down.get(host) ?? Infinity) >= LEASE_MS) this.#processes.delete(uuid);
    if (this.nowMs < this.leaderlessUntilMs) return;
    if (this.down.has(this.leader)) this.#controller = this.#elect();
    for (const peer of this.peers) if (!this.down.has(peer)) this.#runHost(peer);
    const late = this.#isDeposed ? [] : this.#late.splice(0);
    const alive = new Set(this.peers.filter((peer) => this.#appearsAlive(peer)));
    const lastBarrierMs = (peer: string): number => this.down.get(peer) ?? this.nowMs;
    const { state, nowMs } = this;
    this.#controller.run({ state, alive, nowMs, term: 1, lastBarrierMs, runAgain: () => undefined });
    for (let turn = 0; turn < 10; turn += 1) await Promise.resolve();
    for (const command of late) this.commit(command);
    if (this.#isDeposed && this.#late.length > 0) this.#controller = this.#elect();
  }

  #clockOf(peer: string): number {
    return this.nowMs + (this.skews.get(peer) ?? 0);
  }

  #appearsAlive(peer: string): boolean {
    return this.nowMs < (this.down.get(peer) ?? Infinity) + DETECTION_MS;
  }

  #elect(): TaskController {
    const self = this.prng.pick(this.peers.filter((peer) => !this.down.has(peer)));
    [this.leader, this.#isDeposed] = [self, false];
    const submit = async (command: Command) => {
      if (!this.#isDeposed) return { result: this.commit(command) };
      this.#late.push(command);
      throw new Error("no longer the leader");
    };
    const view = (peer: string) => ({
      ...(this.#appearsAlive(peer)
        ? (this.#reports.get(peer) ?? makeHostView())
        : { liveness: "dead", report: null }),
      clockOffsetMs: this.#clockOf(peer) - this.#clockOf(self),
    });
    return new TaskController({
      registry: {
        submit,
        status: () => ({ quorum: true, config: { voters: this.peers } }),
      } as unknown as Registry,
      membership: { view, self: () => ({ score: 0, loopDelayMs: 0 }) } as unknown as Membership,
      clock: { now: () => epochMs(this.#clockOf(self)) },
      log: new RecordingLog(),
      placing: new PlacementLock(),
      self,
    });
  }

  #runHost(peer: string): void {
    const own = [...this.state.instances.values()].filter(({ host }) => host === peer);
    const instances = own.flatMap((instance) => this.#reconcile(instance, peer) ?? []);
    // Gossip lags.
    if (this.prng.chance(0.7)) this.#reports.set(peer, makeHostView({ instances }));
  }

  #reconcile(instance: Instance, host: string): InstanceReport | null {
    const { uuid, term, deleting, oneOffStarted } = instance;
    const process = this.#processes.get(uuid);
    const common = { uuid, memory: 64, vcpus: 0, why: "" };
    if (deleting) {
      // A process takes a while to react to SIGTERM.
      if (process !== undefined && this.nowMs < process.endsMs && this.prng.chance(0.9))
        return { ...common, state: "stopping" };
      this.#processes.delete(uuid);
      this.commit({ type: "instance.deleted", uuid, term });
      return null;
    }
    if (!oneOffStarted) {
      if (this.prng.chance(0.5)) this.#start(instance, host);
      return { ...common, state: "starting" };
    }
    if (process !== undefined && this.nowMs < process.endsMs) return { ...common, state: "up" };
    const exit = process
      ? { why: `exited with code ${process.code}`, code: process.code }
      : { why: "unknown" };
    return { ...common, state: "ended", end: { ...exit, at: this.nowMs, said: "a secret" } };
  }

  #start({ uuid }: Instance, host: string): void {
    const run = this.state.runs.values().find(({ instance }) => instance?.uuid === uuid);
    if (run === undefined) throw new Error(`the instance ${uuid} starts without a run`);
    const task = run.owner.name;
    if (this.#processes.values().some((one) => one.task === task && this.nowMs < one.endsMs))
      throw new Error(
        `run ${run.number} of ${task} overlaps another at ${new Date(this.nowMs).toISOString()}`,
      );
    this.commit({ type: "instance.change", uuid, one_off_started: true });
    const { ms, code } = this.nextProcess();
    this.#processes.set(uuid, { task, host, endsMs: this.nowMs + ms, code });
    this.starts.push({ task, run: run.id, dueAt: run.by === null ? run.dueAt : null, atMs: this.nowMs });
  }
}
