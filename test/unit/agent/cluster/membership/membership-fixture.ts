import { MembershipDriver } from "#agent/cluster/membership/swim-driver.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh, type FakeTransport } from "#test/support/fakes/fake-mesh.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

export interface Agent {
  readonly id: string;
  readonly transport: FakeTransport;
  readonly driver: MembershipDriver;
  readonly log: RecordingLog;
}

/** Test agents that share an in-memory mesh and a virtual clock. */
export class Agents {
  readonly clock = new FakeClock();
  readonly mesh = new FakeMesh({ clock: this.clock });
  readonly all = new Map<string, Agent>();
  readonly #prng = new Prng(1);
  /** How far each agent's wall clock is ahead. */
  readonly skewMs = new Map<string, number>();
  /** How far each agent's monotonic clock has advanced while its process was stalled. */
  readonly lateMs = new Map<string, number>();

  /** Starts the given agents as members of one cluster. */
  static of(...ids: readonly string[]): Agents {
    const agents = new Agents();
    for (const id of ids) agents.start(id);
    agents.replicas(ids);
    return agents;
  }

  start(id: string, starts = 1): Agent {
    const transport = this.mesh.join(id);
    const log = new RecordingLog();
    const deps = { transport, clock: this.#clockOf(id), log, random: () => this.#prng.next() };
    const driver = new MembershipDriver(deps, { starts });
    driver.start();
    const agent = { id, transport, driver, log };
    this.all.set(id, agent);
    return agent;
  }

  kill(id: string): void {
    this.get(id).driver.stop();
    this.mesh.leave(id);
    this.all.delete(id);
  }

  replicas(ids: readonly string[], voters: readonly string[] = []): void {
    const members = ids.map((peer) => ({ peer, name: `name of ${peer}` }));
    for (const { driver } of this.all.values()) driver.replicas(members, voters);
  }

  get(id: string): Agent {
    const agent = this.all.get(id);
    if (agent === undefined) throw new Error(`no agent ${id}`);
    return agent;
  }

  /** Returns the liveness of a member as seen by each running agent. */
  liveness(of: string): string[] {
    return [...this.all.values()].map(({ driver }) => driver.view(of).liveness);
  }

  /** Returns whether every running agent has the report of `host` with the given kernel version. */
  allHold(host: string, kernel: string): boolean {
    return [...this.all.values()].every(
      ({ driver }) => driver.view(host).report?.facts.static.os.kernel === kernel,
    );
  }

  publish(id: string, kernel: string, apiUrls: readonly string[] = []): void {
    this.get(id).driver.publish(reportOf(id, kernel, apiUrls));
  }

  #clockOf(id: string): Clock {
    const { clock } = this;
    return {
      now: () => epochMs(clock.now() + (this.skewMs.get(id) ?? 0)),
      monotonicMs: () => clock.monotonicMs() + (this.lateMs.get(id) ?? 0),
      sleep: (ms, signal) => clock.sleep(ms, signal),
      every: (ms, callback) => {
        let knownMs = 0;
        return clock.every(ms, () => {
          const stalledMs = (this.lateMs.get(id) ?? 0) - knownMs;
          knownMs += stalledMs;
          callback(stalledMs);
        });
      },
    };
  }
}

/** Builds a host report. Tests distinguish reports by their `kernel` value. */
export function reportOf(peer: string, kernel: string, apiUrls: readonly string[] = []): HostReport {
  return {
    peer,
    name: `name of ${peer}`,
    apiUrls,
    meshAddrs: ["/ip4/10.0.0.1/tcp/9444"],
    facts: makeFacts({ kernel }),
  };
}
