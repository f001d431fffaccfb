import { mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { InstanceFailoverController } from "#agent/controllers/instance-failover.ts";
import { FakeDriver, type FakeRuns } from "#agent/instances/drivers/fake-driver.ts";
import { InstanceReconciler } from "#agent/instances/instance-reconciler.ts";
import { InstanceLeases } from "#agent/instances/leases.ts";
import type { RegistryStatus, Submitted } from "#agent/ports/registry.ts";
import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import type { LogEntry } from "#shared/registry/log-entry.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import {
  forAllKinds,
  makeHostView,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { DISKLESS_STUBS } from "#test/support/fakes/diskless-stubs.ts";

export const TICK_MS = 100;
const CONTROLLER_EVERY_MS = 200;
const HOSTS = 4;
const UUID = "i-1";

/** Fake driver whose instances ignore half of all graceful stop requests. */
class StubbornDriver extends FakeDriver {
  readonly #prng: Prng;

  constructor(runs: FakeRuns, prng: Prng) {
    super(runs);
    this.#prng = prng;
  }

  override async requestStop(uuid: string): Promise<void> {
    if (this.#prng.chance(0.5)) await super.requestStop(uuid);
  }

  override kill(uuid: string): Promise<void> {
    return super.requestStop(uuid);
  }
}

/**
 * A simulated host: its instances, a fencing watchdog that reads only the lease file, and an agent built from real
 * components that can freeze or crash.
 */
class Host {
  readonly peer: string;
  readonly runs: FakeRuns = new Map();
  state: RegistryState;
  isUp = true;
  frozenUntilMs = 0;
  /** Incremented when the agent exits, so that responses to an earlier process are dropped. */
  generation = 0;
  led = { term: 0, sinceMs: 0, askedMs: new Map<string, number>() };
  controller: InstanceFailoverController;
  readonly #sim: InstancesSimulation;
  readonly #directory: string;
  readonly #rate: number;
  #clock = new FakeClock();
  #clockFromMs = 0;
  #leases: InstanceLeases | null = null;
  #reconciler: InstanceReconciler | null = null;

  constructor(sim: InstancesSimulation, n: number, state: RegistryState) {
    this.#sim = sim;
    this.peer = `peer-${n}`;
    this.state = state;
    this.#rate = 1 + (sim.prng.next() - 0.5) / 100;
    this.#directory = join(sim.root, this.peer);
    mkdirSync(this.#directory);
    this.controller = this.#newController();
    this.#begin();
  }

  /** Returns the host's local time, which drifts slightly from that of other hosts. */
  nowMs(): number {
    return this.#sim.nowMs * this.#rate;
  }

  isActive(): boolean {
    return this.isUp && this.#sim.nowMs >= this.frozenUntilMs;
  }

  askedMs(peer: string): number {
    return peer === this.peer ? this.nowMs() : Math.max(this.led.sinceMs, this.led.askedMs.get(peer) ?? 0);
  }

  runsInstance(): boolean {
    return this.isUp && this.runs.get(UUID)?.state === "up";
  }

  /** Powers off the host, preserving its disk. */
  stop(): void {
    this.isUp = false;
    for (const [uuid, seen] of this.runs)
      if (seen.state === "up")
        this.runs.set(uuid, { state: "ended", run: seen.run, well: false, why: "off" });
    this.#end();
  }

  start(): void {
    if (this.isUp) return;
    this.isUp = true;
    this.#begin();
  }

  /** Kills and restarts the agent. Instances keep running. */
  restart(): void {
    if (!this.isUp) return;
    this.#end();
    this.#begin();
  }

  /** Wakes or starts the instance reconciler after a possible registry change. */
  reconcile(): void {
    if (!this.isActive()) return;
    const { host, former } = this.state.instances.get(UUID) ?? {};
    if (this.#reconciler !== null) this.#reconciler.wake();
    else if (host === this.peer || former === this.peer || this.runs.size > 0) this.#startReconciler();
  }

  async pass(): Promise<void> {
    this.#fence();
    // Occasionally step the wall clock an hour forward or back.
    if (Math.floor(this.nowMs()) % 97 === 0)
      this.#clock.jumpWall(this.nowMs() % 2 < 1 ? 3_600_000 : -3_600_000);
    if (this.isActive())
      await this.#clock.advance(this.nowMs() - this.#clockFromMs - this.#clock.monotonicMs());
  }

  /** Kills instances whose lease has expired, as fence.sh does. */
  #fence(): void {
    if (!this.isUp) return;
    let text = "";
    try {
      text = readFileSync(join(this.#directory, "leases"), "utf8");
    } catch {
      return;
    }
    for (const line of text.split("\n")) {
      const [until, uuid = ""] = line.trim().split(" ");
      const seen = this.runs.get(uuid);
      if (seen?.state !== "up" || Number(until) > this.nowMs()) continue;
      this.runs.set(uuid, { state: "ended", run: seen.run, well: false, why: "fenced" });
      this.#sim.count("fenced");
    }
  }

  #end(): void {
    this.generation += 1;
    // The killed agent's components need no disposal, because their fake clock never advances again.
    this.#reconciler = null;
    this.#leases = null;
    this.controller.reset();
    this.controller = this.#newController();
  }

  #begin(): void {
    this.#clock = new FakeClock();
    this.#clockFromMs = this.nowMs();
    const deps = { ...this.#deps(), uptimeMs: () => this.nowMs() };
    this.#leases = new InstanceLeases(
      {
        ...deps,
        leaseManager: new LeaseManager(deps),
        supervisor: { run: () => undefined, end: async () => undefined, pidOf: () => 1 },
        startUnitFence: async () => undefined,
        onExpiring: (uuid) => void this.#driver().requestStop(uuid),
      },
      { self: this.peer, directory: this.#directory },
    );
    this.#leases.start();
    this.reconcile();
  }

  #startReconciler(): void {
    const reconciler: InstanceReconciler = new InstanceReconciler(
      {
        ...this.#deps(),
        self: this.peer,
        drivers: forAllKinds(this.#driver()),
        leases: this.#leases as InstanceLeases,
        ...DISKLESS_STUBS,
        onChange: () => undefined,
        onGone: () => {
          if (this.#reconciler === reconciler) this.#reconciler = null;
          void reconciler[Symbol.asyncDispose]();
        },
      },
      UUID,
    );
    this.#reconciler = reconciler;
    reconciler.start();
  }

  #deps() {
    const { generation } = this;
    const registry = {
      state: this.state,
      status: () => ({ quorum: true, quarantined: false }) as RegistryStatus,
      submit: <C extends Command>(command: C) => this.#sim.submit(this, generation, command),
      readBarrier: () => this.#sim.barrier(this, generation),
    };
    return { registry, clock: this.#clock, log: new RecordingLog() };
  }

  #driver(): FakeDriver {
    return new StubbornDriver(this.runs, this.#sim.prng);
  }

  #newController(): InstanceFailoverController {
    const { registry, log } = this.#deps();
    const view = (peer: string) => ({
      ...makeHostView({ systems: [{ name: "none", kind: "fake" }] }),
      ...this.#sim.seen(peer),
    });
    const membership = {
      self: () => ({ score: 0, loopDelayMs: 0 }),
      view: (peer: string) => view(peer) as never,
    };
    return new InstanceFailoverController({ registry, membership, log });
  }
}

/**
 * Simulates four hosts, one instance and a replicated log on a network that sometimes partitions. Consensus is assumed
 * correct: only a leader with a quorum commits entries.
 */
export class InstancesSimulation implements Disposable {
  readonly prng: Prng;
  readonly root = mkdtempSync(join(tmpdir(), "muster-sim-"));
  readonly hosts: readonly Host[];
  readonly counts = new Map<string, number>();
  readonly violations: string[] = [];
  readonly trace: string[] = [];
  nowMs = 1000;
  leader: Host;
  readonly #committed: RegistryState;
  readonly #log: LogEntry[] = [];
  readonly #first: number;
  #term = 1;
  #events: { readonly atMs: number; readonly run: () => void }[] = [];
  readonly #deposed = new Map<Host, number>();
  readonly #side = new Map<Host, number>();
  readonly #deadFromMs = new Map<Host, number>();

  constructor(seed: number) {
    this.prng = new Prng(seed);
    const log = withHosts(HOSTS);
    const spec = makeInstanceSpec(1, { kind: "fake", system: "none" });
    log.must({ type: "instance.create", ...spec, nics: [], host: "peer-1" });
    this.#committed = log.state;
    this.#first = log.state.index + 1;
    const copy = encodeState(log.state);
    this.hosts = Array.from({ length: HOSTS }, (_, i) => new Host(this, i + 1, decodeState(copy)));
    this.leader = this.hosts[this.prng.below(HOSTS)] as Host;
    this.leader.led.term = this.#term;
  }

  get instance(): Instance {
    return this.#committed.instances.get(UUID) as Instance;
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  later(ms: number, run: () => void): void {
    this.#events.push({ atMs: this.nowMs + ms, run });
  }

  async tick(): Promise<void> {
    this.nowMs += TICK_MS;
    const due = this.#events.filter(({ atMs }) => atMs <= this.nowMs);
    this.#events = this.#events.filter(({ atMs }) => atMs > this.nowMs);
    for (const { run } of due) run();
    this.#elect();
    for (const host of this.hosts) if (this.#follows(host)) this.#catchUp(host);
    if (this.nowMs % CONTROLLER_EVERY_MS === 0) this.#lead();
    for (const host of this.hosts) await host.pass();
    const running = this.hosts.filter((host) => host.runsInstance()).map(({ peer }) => peer);
    if (running.length > 1) this.violations.push(`${this.nowMs}: it runs on ${running.join(" and ")}`);
  }

  cut(): void {
    for (const host of this.hosts) this.#side.set(host, this.prng.below(2));
  }

  heal(): void {
    this.#side.clear();
    for (const host of this.hosts) {
      host.frozenUntilMs = 0;
      host.start();
    }
  }

  /** Commits an administrator's command immediately if the leader has a quorum. */
  operate(command: Command): void {
    if (this.#hasMajority(this.leader)) this.#append(command);
  }

  /** Returns a peer's liveness as SWIM would report it, with failures detected a few seconds late. */
  seen(peer: string): { readonly liveness: "alive" | "dead" } {
    const host = this.hosts.find((one) => one.peer === peer) as Host;
    return { liveness: this.nowMs >= (this.#deadFromMs.get(host) ?? Infinity) ? "dead" : "alive" };
  }

  submit<C extends Command>(from: Host, generation: number, command: C): Promise<Submitted<C>> {
    const onWayMs = this.prng.chance(0.05) ? this.prng.below(8000) : this.prng.below(200);
    return new Promise((resolve, reject) => {
      this.later(onWayMs, () => {
        if (!this.#hasMajority(this.leader) || !this.#canReach(from, this.leader))
          return this.#deliver(from, generation, 2000, () =>
            reject(new AppError("quorum_lost", { leader: null, missing: [] })),
          );
        const { result } = this.#append(command);
        const { index } = this.#committed;
        this.#deliver(from, generation, this.prng.below(300), () => {
          this.#catchUp(from);
          resolve({ index, result } as Submitted<C>);
        });
      });
    });
  }

  barrier(from: Host, generation: number): Promise<number> {
    return new Promise((resolve, reject) => {
      this.later(this.prng.below(150), () => {
        if (!this.#hasMajority(this.leader) || !this.#canReach(from, this.leader))
          return this.#deliver(from, generation, 2500, () =>
            reject(new AppError("quorum_lost", { leader: null, missing: [] })),
          );
        this.leader.led.askedMs.set(from.peer, this.leader.nowMs());
        const { index } = this.#committed;
        const poll = (): void => {
          if (from.state.index >= index) resolve(index);
          else this.#deliver(from, generation, TICK_MS, poll);
        };
        this.#deliver(
          from,
          generation,
          this.prng.chance(0.05) ? this.prng.below(6000) : this.prng.below(150),
          poll,
        );
      });
    });
  }

  [Symbol.dispose](): void {
    rmSync(this.root, { recursive: true });
  }

  /** Runs a callback on an agent after `ms`. Defers it while the agent is frozen and drops it after a crash. */
  #deliver(host: Host, generation: number, ms: number, run: () => void): void {
    this.later(ms, () => {
      if (host.generation !== generation) return;
      if (host.isActive()) run();
      else this.#deliver(host, generation, TICK_MS, run);
    });
  }

  #append(command: Command): ReturnType<typeof applyEntry> {
    const index = this.#committed.index + 1;
    const envelope = {
      v: 1,
      origin: `command-${index}`,
      session: 1,
      seq: 1,
      ack: 1,
      by: "agent",
      at: this.nowMs,
    };
    const entry: LogEntry = {
      index,
      term: this.#term,
      kind: "command",
      data: JSON.stringify({ ...envelope, command }),
    };
    const applied = applyEntry(this.#committed, entry);
    this.#log.push(entry);
    const { result } = applied;
    this.trace.push(
      `${this.nowMs}: ${JSON.stringify(command)} ${result?.ok === true ? "done" : result?.refusal.kind}`,
    );
    if (result?.ok === true) this.count(command.type);
    return applied;
  }

  #canReach(a: Host, b: Host): boolean {
    return a.isUp && b.isUp && (this.#side.get(a) ?? 0) === (this.#side.get(b) ?? 0);
  }

  #hasMajority(host: Host): boolean {
    return (
      host.isActive() &&
      this.hosts.filter((one) => one.isActive() && this.#canReach(host, one)).length > HOSTS / 2
    );
  }

  /** Replaces a leader that has lost its quorum. The deposed leader keeps acting as leader for a while. */
  #elect(): void {
    if (this.#hasMajority(this.leader) && !this.prng.chance(0.001)) return;
    const able = this.hosts.filter((host) => host !== this.leader && this.#hasMajority(host));
    if (able.length === 0 || !this.prng.chance(0.1)) return;
    this.#deposed.set(this.leader, this.nowMs + this.prng.below(3000));
    this.leader = this.prng.pick(able);
    this.#deposed.delete(this.leader);
    this.#catchUp(this.leader);
    this.#term += 1;
    this.leader.led = { term: this.#term, sinceMs: this.leader.nowMs(), askedMs: new Map() };
    this.count("elected");
  }

  #follows(host: Host): boolean {
    if (host === this.leader) return host.isActive();
    return host.isActive() && this.#canReach(host, this.leader) && this.prng.chance(0.5);
  }

  #catchUp(host: Host): void {
    const before = host.state.index;
    while (host.state.index < this.#committed.index) {
      const entry = this.#log[host.state.index + 1 - this.#first] as LogEntry;
      if (entry.term > host.led.term && this.#deposed.delete(host)) host.controller.reset();
      applyEntry(host.state, entry);
    }
    if (host.state.index > before) host.reconcile();
  }

  #lead(): void {
    for (const host of this.hosts) {
      const isSilent = !host.isActive() || !this.#canReach(this.leader, host);
      if (!isSilent) this.#deadFromMs.delete(host);
      else if (!this.#deadFromMs.has(host))
        this.#deadFromMs.set(host, this.nowMs + 2000 + this.prng.below(3000));
    }
    for (const [host, untilMs] of this.#deposed) {
      if (host.isUp && this.nowMs < untilMs) continue;
      host.controller.reset();
      this.#deposed.delete(host);
    }
    const alive = new Set(
      this.hosts.map(({ peer }) => peer).filter((peer) => this.seen(peer).liveness === "alive"),
    );
    for (const host of [this.leader, ...this.#deposed.keys()]) {
      if (!host.isActive()) continue;
      host.controller.run({
        state: host.state,
        nowMs: host.nowMs(),
        alive,
        term: host.led.term,
        lastBarrierMs: (peer) => host.askedMs(peer),
        runAgain: () => undefined,
      });
    }
  }
}
