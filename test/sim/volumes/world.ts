import type { Log } from "#agent/ports/log.ts";
import type { HostView } from "#agent/ports/membership.ts";
import type { Submitted } from "#agent/ports/registry.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { IndexedMap } from "#shared/lib/indexed-map.ts";
import { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { cloneState } from "#shared/registry/state-transaction.ts";
import { SilentLog } from "#test/sim/cluster/silent-log.ts";
import { Schedule } from "#test/sim/cluster/virtual-time.ts";
import { makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import { createVolume, createVolumeUser } from "#test/support/instances/volume-builders.ts";
import { RegistryLog } from "#test/support/registry-log.ts";
import { Agent } from "./agent.ts";
import { CopyModel, Machine, USER } from "./machine.ts";
import { Oracle, type Copy } from "./oracle.ts";

const DEAD_AFTER_MS = 3000;
/** More entries than this mean that an agent retries without a pause. */
const ENTRIES_MAX = 300;
const IS_TRACED = process.env["SIM_TRACE"] === "1";

const { report: REPORT } = makeHostView({
  systems: [{ name: "web", kind: "container" }],
  containerVolumes: { reports: [] },
});
const CLUSTERS = new Map([3, 4].map((count) => [count, withHosts(count).state]));

/** Hosts, their links and the registry's log, with one container that mounts two volumes. */
export class World implements Disposable {
  readonly schedule = new Schedule();
  readonly prng: Prng;
  readonly oracle = new Oracle(() => this.schedule.nowMs);
  /** Without timers, no heartbeat ends a service, and a replica's host takes over at the first suspicion. */
  readonly hasTimers: boolean;
  readonly ids: readonly string[];
  readonly machines: readonly Machine[];
  readonly agents = new Map<string, Agent>();
  /** Each cut link as its two ends, and each host that is cut off from the registry's leader. */
  readonly cuts: string[] = [];
  /** The copies that a fault has erased, as `HOST ID`, until they are whole again. */
  readonly erased = new Set<string>();
  /** The types of the commands that took effect. */
  readonly applied: string[] = [];
  /** Whether messages and commands are delayed at random. */
  isRough = false;
  lateCommands = 0;
  userStarts = 0;
  /** Called before each effect of an agent. */
  beforeStep: (peer: string) => void = () => {};
  readonly #log: RegistryLog;
  /** The registry after each entry. Agents share these, and never change them. */
  readonly #states: RegistryState[] = [];
  /** Since when one host has not heard another, by `HOST OTHER`. */
  readonly #silences = new Map<string, number>();
  /** Whether a host counts as alive for as long as any other one hears it. */
  readonly #hasIndirectProbes: boolean;
  readonly #first: number;
  #keys = 0;

  constructor(seed: number) {
    const prng = (this.prng = new Prng(seed));
    [this.hasTimers, this.#hasIndirectProbes] = [prng.chance(0.6), prng.chance(0.5)];
    const log = (this.#log = new RegistryLog(cloneState(CLUSTERS.get(prng.between(3, 4)) as RegistryState)));
    this.machines = [...log.state.members.keys()].map((peer) => new Machine(this, peer));
    const volumes = prng.chance(0.5) ? { named: ["a", "b"] } : { named: ["a"], own: ["data"] };
    const made: Command = { type: "instance.made", uuid: USER };
    for (const command of [
      ...volumes.named.map((id) => createVolume(id)),
      createVolumeUser(1, volumes),
      made,
    ])
      this.#append(command);
    [this.ids, this.#first] = [[...log.state.volumes.keys()], this.#states.length - 1];
    // An instance creates the file of its own volume.
    for (const { id, of } of log.state.volumes.values())
      if (of) this.machines[0]?.files.set(id, new CopyModel());
  }

  [Symbol.dispose](): void {
    this.schedule[Symbol.dispose]();
  }

  get state(): RegistryState {
    return this.#states.at(-1) as RegistryState;
  }

  get volumes(): Volume[] {
    return [...this.state.volumes.values()];
  }

  machineOf(peer: string | undefined): Machine | undefined {
    return this.machines.find((one) => one.peer === peer);
  }

  /** A restarted agent may at first have an older registry than it had before. */
  startAgent(machine: Machine): void {
    const former = this.agents.get(machine.peer)?.process;
    if (former?.life.alive === true || !machine.life.alive) return;
    const known = this.#states.indexOf(former?.state ?? this.state);
    const state = this.#states[Math.max(this.#first, known - this.prng.below(8))] ?? this.state;
    const agent = new Agent(this, machine, former === undefined ? this.state : state);
    this.agents.set(machine.peer, agent);
    agent.start();
  }

  reaches(from: string, to: string): boolean {
    return !this.cuts.includes(`${from} ${to}`) && !this.cuts.includes(`${to} ${from}`);
  }

  hasQuorum(peer: string): boolean {
    return !this.cuts.includes(peer);
  }

  isUnlucky(chance: number): boolean {
    return this.isRough && this.prng.chance(chance);
  }

  lagMs(): number {
    return this.isUnlucky(0.03) ? this.prng.between(100, 7000) : this.prng.between(1, 8);
  }

  newKey(): string {
    return String((this.#keys += 1)).padStart(64, "0");
  }

  commit(command: Command): Submitted {
    const submitted = this.#append(command);
    this.trace(`commit ${JSON.stringify(command)}: ${submitted.result.ok ? submitted.index : "refused"}`);
    if (submitted.result.ok) this.applied.push(command.type);
    if (this.#states.length > ENTRIES_MAX) this.oracle.fail("the log grows without a pause");
    const { state } = this;
    for (const { process } of this.agents.values())
      process.life.after(this.lagMs(), () => process.follow(state));
    this.check();
    return submitted;
  }

  /** Commits a command after its sender has given up, often just when that tries again. */
  commitLate(command: Command): void {
    this.lateCommands += 1;
    const extraMs = this.prng.chance(0.5)
      ? this.prng.pick([2500, 2750, 3000, 3500]) + this.prng.below(120)
      : 0;
    this.schedule.after(extraMs || this.prng.between(1, 12_000), () => {
      this.lateCommands -= 1;
      this.commit(command);
    });
  }

  viewOf(self: string, peer: string): HostView {
    const silentMs = this.schedule.nowMs - (this.#silences.get(`${self} ${peer}`) ?? NaN);
    const liveness = Number.isNaN(silentMs) ? "alive" : silentMs < DEAD_AFTER_MS ? "suspect" : "dead";
    return { report: REPORT, liveness, lastSeenMsAgo: silentMs || 0 } as HostView;
  }

  /** Brings heartbeats up to date after a service has changed. */
  refresh(): void {
    for (const machine of this.machines) machine.refresh();
  }

  /** Brings heartbeats, membership and the registry's copies up to date after a fault or its end. */
  afterFault(): void {
    this.refresh();
    for (const [self, agent] of this.agents) {
      const { process } = agent;
      if (process.state !== this.state) process.life.after(this.lagMs(), () => process.follow());
      for (const peer of this.agents.keys()) {
        const [key, isHeard] = [`${self} ${peer}`, self === peer || this.#hears(self, peer)];
        if (isHeard !== this.#silences.has(key)) continue;
        if (isHeard) this.#silences.delete(key);
        else this.#silences.set(key, this.schedule.nowMs);
        for (const ms of isHeard ? [1] : [1, DEAD_AFTER_MS])
          process.life.after(ms, () => agent.onLiveness(peer));
      }
    }
  }

  onStep(peer: string, what: string): void {
    this.trace(`${peer}: ${what}`);
    this.beforeStep(peer);
  }

  onUserStart(peer: string): void {
    this.trace(`${peer} starts the user`);
    this.userStarts += 1;
  }

  /** Whether a volume's owner mirrors it at the record's epoch. */
  isMirroring({ id, host, replica }: Volume): boolean {
    const { setup } = this.machineOf(host)?.services.get(id)?.daemon ?? {};
    return setup?.mode === "mirrored" && setup.epoch === replica?.epoch && replica.state === "mirrored";
  }

  check(): void {
    for (const volume of this.state.volumes.values()) {
      const { id, host, replica } = volume;
      const isQuiet = this.isMirroring(volume) && this.machineOf(host)?.services.get(id)?.write === null;
      this.oracle.checkRecord(volume, this.#copyOn(host, id), this.#copyOn(replica?.host, id), isQuiet);
      const isEmpty = this.machineOf(replica?.host)?.files.get(id)?.isFormatted !== true;
      if (isEmpty && (replica?.state ?? "behind") !== "behind" && !this.erased.has(`${replica?.host} ${id}`))
        this.oracle.fail(`the ${replica?.state} replica of ${id} has no file system`);
    }
  }

  trace(line: string): void {
    if (IS_TRACED) process.stdout.write(`${String(this.schedule.nowMs).padStart(7)} ${line}\n`);
  }

  logOf(name: string): Log {
    const print = (fields: { readonly err?: unknown; readonly reason?: unknown }, text: string): void => {
      if (fields.err instanceof TypeError) this.oracle.fail(`a defect: ${fields.err.stack}`);
      this.trace(`${name} logs: ${text} ${errorMessage(fields.err ?? fields.reason ?? "")}`);
    };
    return Object.assign(new SilentLog(), { debug: print, info: print, warn: print, error: print });
  }

  #copyOn(peer: string | undefined, id: string): Copy | null {
    const file = this.machineOf(peer)?.files.get(id);
    if (file?.isFormatted === true) this.erased.delete(`${peer} ${id}`);
    return this.erased.has(`${peer} ${id}`) ? null : (file ?? { cache: [], disk: [] });
  }

  #hears(self: string, peer: string): boolean {
    const isActive = (one: string): boolean => {
      const { alive = false, frozen = false } = this.agents.get(one)?.process.life ?? {};
      return alive && !frozen;
    };
    const relays = this.#hasIndirectProbes ? [...this.agents.keys()].filter(isActive) : [peer];
    return isActive(peer) && relays.some((one) => this.reaches(self, one) && this.reaches(one, peer));
  }

  #append(command: Command): Submitted {
    const { state } = this.#log;
    const { result } = this.#log.apply(command, { origin: "simulation" });
    const [volumes, instances] = [IndexedMap.from(state.volumes), IndexedMap.from(state.instances)];
    this.#states.push({ ...state, volumes, instances });
    return { index: state.index, result } as Submitted;
  }
}
