import type { ClusterOracle } from "./oracle.ts";
import type { Process, SimHost } from "./host.ts";
import type { Schedule } from "./virtual-time.ts";
import { randomConfigCommand } from "#test/sim/registry/command-generators.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/command-catalog.ts";

const WRITE_MS = 2500;
const READ_MS = 2000;
/** Time without a response after which a client retries on another agent. */
const RETRY_AFTER_MS = 4000;

/** The parts of the simulation that clients depend on. */
interface ClientContext {
  readonly schedule: Schedule;
  readonly prng: Prng;
  /** Oracle for the cluster's newest incarnation. */
  readonly oracle: ClusterOracle;
  oracleOf(identity: ClusterIdentity | null): ClusterOracle;
  /** Marks a write's outcome as unknown in all cluster incarnations when an attempt starts. */
  begun(operation: string): void;
  /** Returns the cluster members whose agent is running. */
  members(): readonly SimHost[];
  readonly count: (what: string) => void;
  readonly note: (line: string) => void;
  readonly defect: (error: unknown) => void;
}

/** One write, retried across hosts until its outcome is known. */
interface Operation {
  readonly name: string;
  readonly command: Command;
  readonly key: string | undefined;
  tries: number;
  /** Whether some attempt of the write may have been applied. */
  mayHaveApplied: boolean;
  finished: boolean;
}

/** Simulated clients of all agents. They record responses and retry writes that get none. */
export class Clients {
  readonly #sim: ClientContext;
  #operations = 0;

  constructor(sim: ClientContext) {
    this.#sim = sim;
  }

  /** Submits a random write to a random agent. */
  write(): void {
    const host = this.#randomMember();
    if (host !== null) this.submit(host, this.#command());
  }

  /** Submits a write to the host, retrying elsewhere if it has an idempotency key. `done()` reports completion. */
  submit(host: SimHost, command: Command): { readonly done: () => boolean } {
    const { prng } = this.#sim;
    this.#operations += 1;
    const name = `op-${this.#operations}`;
    const key = prng.chance(0.4) ? `key-${this.#operations}` : undefined;
    const operation: Operation = { name, command, key, tries: 0, mayHaveApplied: false, finished: false };
    this.#sim.begun(name);
    this.#try(host, operation);
    return { done: () => operation.finished };
  }

  async read(): Promise<void> {
    const { prng, count, defect } = this.#sim;
    const host = this.#randomMember();
    const process = host?.process ?? null;
    if (host === null || process === null) return;
    const { replica } = process;
    const { identity } = process.cluster;
    const oracle = this.#sim.oracleOf(identity);
    const before = oracle.acknowledged;
    const linearizable = prng.chance(0.5);
    try {
      if (linearizable) await replica.readBarrier({ timeoutMs: READ_MS });
      else await replica.waitForIndex(before, { timeoutMs: READ_MS });
      // An agent that is stopping or was removed no longer responds to clients.
      if (host.process !== process || process.cluster.identity !== identity) return;
      const { index } = replica.state;
      count(linearizable ? "linearizable reads" : "reads from an index on");
      if (linearizable) oracle.linearizable(host.peer, index, before);
      else oracle.reached(host.peer, index, before);
    } catch (error) {
      if (error instanceof AppError) count(`reads: ${error.kind}`);
      else defect(error);
    }
  }

  /** Checks that the index served by a member's default reads never decreases. */
  checkMonotonicRead({ peer, process }: SimHost): void {
    if (process === null) return;
    const { index } = process.replica.state;
    const member = process.bootstrap.state.name === "completed";
    if (member && index < process.highestReadIndex) {
      this.#sim.defect(new Error(`broken: ${peer} showed ${process.highestReadIndex}, and now ${index}`));
    }
    process.highestReadIndex = member ? index : 0;
  }

  #try(host: SimHost, operation: Operation): void {
    const { process } = host;
    if (process === null) return;
    operation.tries += 1;
    let settled = false;
    void this.#attempt(process, operation).finally(() => (settled = true));
    this.#sim.schedule.after(RETRY_AFTER_MS, () => {
      if (settled || operation.finished) return;
      operation.mayHaveApplied = true;
      this.#retry(operation);
    });
  }

  /** Attempts the write once. Never rejects, and never settles if the agent dies. */
  async #attempt(process: Process, operation: Operation): Promise<void> {
    const { count, defect } = this.#sim;
    const { name, command, key } = operation;
    // Check the response against the cluster incarnation in which the request was sent.
    const oracle = this.#sim.oracleOf(process.cluster.identity);
    const options = { by: name, timeoutMs: WRITE_MS, ...(key === undefined ? {} : { key }) };
    try {
      const { index, result } = await process.replica.submit(command, options);
      if (!result.ok && result.refusal.kind === "request_expired") {
        operation.mayHaveApplied = true;
        return;
      }
      operation.finished = true;
      count(result.ok ? `done: ${command.type}` : `refused: ${result.refusal.kind}`);
      oracle.recordOutcome(name, {
        index,
        outcome: result.ok ? { value: result.value } : { refused: result.refusal.kind },
      });
    } catch (error) {
      if (!process.life.alive) return;
      if (!(error instanceof AppError)) {
        defect(error);
        return;
      }
      count(`writes: ${error.kind}`);
      if (error.kind === "outcome_unknown") operation.mayHaveApplied = true;
      else if (!operation.mayHaveApplied && !operation.finished) oracle.recordOutcome(name, "refused");
      this.#retry(operation);
    }
  }

  /** Retries a write on a random member, which is safe only with an idempotency key. */
  #retry(operation: Operation): void {
    const { schedule, prng } = this.#sim;
    if (operation.key === undefined || operation.finished || operation.tries >= 4) return;
    schedule.after(prng.between(20, 500), () => {
      const host = this.#randomMember();
      if (host === null || operation.finished) return;
      this.#sim.begun(operation.name);
      this.#try(host, operation);
    });
  }

  #randomMember(): SimHost | null {
    const members = this.#sim.members();
    return members.length === 0 ? null : this.#sim.prng.pick(members);
  }

  #command(): Command {
    const { prng, oracle } = this.#sim;
    const { zones, hosts, zoneIds, nodes } = oracle.rules;
    const uuid = `uuid-${prng.between(1, hosts.length + 1)}`;
    const zone = zones.length > 0 && prng.chance(0.8) ? prng.pick(zones).id : prng.below(zoneIds + 3);
    const name = prng.chance(0.7) ? `zone ${this.#operations}` : `zone ${prng.below(6)}`;
    const known = nodes.length > 0 ? prng.pick(nodes).uuid : uuid;
    const set = { uuid: `set-${prng.below(3)}`, nodes: [{ uuid: known, master: true }] };
    return prng.pick<() => Command>([
      () => ({ type: "zone.create", name }),
      () => ({ type: "zone.create", name }),
      () => ({ type: "zone.rename", id: zone, name }),
      () => ({ type: "zone.delete", id: zone }),
      () => ({ type: "node.register", uuid, zone_id: zone, uri: `u:${this.#operations}`, cfg: { a: 1 } }),
      () => ({ type: "node.update", uuid, zone_id: zone }),
      () => ({ type: "node.unregister", uuid }),
      () => ({ type: "group.create", uuid: `group-${this.#operations}`, name: `g${prng.below(40)}` }),
      () => (prng.chance(0.3) ? { type: "replicaset.create", ...set } : randomConfigCommand(prng)),
    ])();
  }
}
