import type { StateRepair } from "./state-repair.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { type StatePoint, RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { scrubRecords } from "#shared/registry/state-hash.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** State hashes are compared often enough to detect a divergence within a minute. */
const COMPARE_INTERVAL_MS = 20_000;
const RETRY_MS = 2000;
/** Interval between checksum passes over local records, and the number of passes that covers them all. */
const SCRUB_INTERVAL_MS = 1000;
const SCRUB_PASSES = 40;
/** Registry records whose checksums are verified before yielding to the event loop; takes 1 to 2 ms. */
const SCRUB_SLICE = 200;
/** Log indexes offered per hash comparison. Under load, the peer has rarely applied exactly the newest one. */
const POINTS_MAX = 8;
/** Maximum members queried to resolve a state hash mismatch. */
const REFEREES_MAX = 9;
const QUERY_TIMEOUT_MS = 2000;

interface Deps {
  readonly machine: StateMachine;
  readonly transport: Pick<Transport, "self" | "request" | "connected">;
  readonly clock: Clock;
  readonly log: Log;
  readonly random: () => number;
  readonly leader: () => MemberId | null;
  readonly voters: () => readonly MemberId[];
  readonly repair: Pick<StateRepair, "restoreFrom">;
}

/**
 * Verifies that the local registry state matches the other members'. Periodically compares the state hash at the same
 * index with one member, and with several on a mismatch. An agent that differs from the majority serves nothing until
 * it has copied another member's state. Per-record checksums detect records modified in memory without a command.
 */
export class ConsistencyChecker {
  readonly #deps: Deps;
  readonly #stopped = new AbortController();
  #compareAtMs: number;
  #scrubAtMs = 0;
  #scrub: {
    readonly state: Readonly<RegistryState>;
    readonly steps: ReturnType<typeof scrubRecords>;
  } | null = null;
  /** Registry records left to verify in the current checksum pass. */
  #unverified = 0;
  #busy: Promise<void> | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    // Jitter, so that agents started together do not compare state hashes at the same time.
    this.#compareAtMs = deps.clock.monotonicMs() + COMPARE_INTERVAL_MS * deps.random();
  }

  /** Starts any registry consistency checks that are due, in the background. Called frequently. */
  onTick(): void {
    const now = this.#deps.clock.monotonicMs();
    if (this.#busy !== null || this.#stopped.signal.aborted) return;
    if (now >= this.#scrubAtMs) {
      this.#scrubAtMs = now + SCRUB_INTERVAL_MS;
      const { recordHashes } = this.#deps.machine.state.fingerprint;
      this.#unverified = Math.ceil((recordHashes.size + 1) / SCRUB_PASSES);
      this.#verifySlice();
    }
    if (now < this.#compareAtMs) return;
    this.#compareAtMs = now + COMPARE_INTERVAL_MS;
    this.#busy = this.#compare()
      .catch((error: unknown) => {
        this.#compareAtMs = this.#deps.clock.monotonicMs() + RETRY_MS;
        if (!this.#stopped.signal.aborted) {
          this.#deps.log.warn({ err: error }, "this agent's state could not be compared or repaired");
        }
      })
      .finally(() => {
        this.#busy = null;
      });
  }

  /** Responds to a peer's comparison with the local state hash at the newest offered index still available. */
  serve(points: readonly StatePoint[]): StatePoint | null {
    const { machine } = this.#deps;
    if (machine.halted !== null) return null;
    for (const { index, hash } of points.toSorted((a, b) => b.index - a.index)) {
      const own = machine.hashAt(index);
      if (own === null) continue;
      if (own !== hash) this.#compareAtMs = Math.min(this.#compareAtMs, this.#deps.clock.monotonicMs());
      return { index, hash: own };
    }
    return null;
  }

  async stop(reason: Error): Promise<void> {
    this.#stopped.abort(reason);
    await this.#busy;
  }

  /** Verifies the checksums of one slice of registry records, then yields so that requests can be served. */
  #verifySlice(): void {
    const { machine, clock } = this.#deps;
    if (machine.halted !== null || this.#stopped.signal.aborted) return;
    const { state } = machine;
    if (this.#scrub?.state !== state) this.#scrub = { state, steps: scrubRecords(state) };
    const { steps } = this.#scrub;
    for (let slice = SCRUB_SLICE; slice > 0 && this.#unverified > 0; slice -= 1) {
      this.#unverified -= 1;
      const { done, value: differs } = steps.next();
      if (done === true) [this.#scrub, this.#unverified] = [null, 0];
      else if (differs !== null) return this.#quarantine(`the record ${differs} is corrupt`);
    }
    if (this.#unverified > 0) void clock.sleep(1).then(() => this.#verifySlice());
  }

  #quarantine(why: string): void {
    const { machine, clock } = this.#deps;
    machine.quarantine(
      `the registry on this agent is damaged (${why}); it is being fetched from other members`,
    );
    this.#compareAtMs = clock.monotonicMs();
  }

  async #compare(): Promise<void> {
    const { machine, transport, random, leader } = this.#deps;
    if (machine.quarantined) return this.#repair([leader(), ...this.#referees()]);
    if (machine.halted !== null) return;
    const peers = transport.connected();
    const peer = peers[Math.floor(random() * peers.length)];
    if (peer === undefined) return;
    const theirs = await this.#queryHash(peer, machine.recentHashes(POINTS_MAX));
    if (theirs === null || this.#agrees(theirs)) return;
    await this.#resolveMismatch(theirs.index);
  }

  /** Resolves a state hash mismatch: the most common hash wins, and the leader breaks ties. */
  async #resolveMismatch(index: number): Promise<void> {
    const { machine, transport, leader, log } = this.#deps;
    const own = machine.hashAt(index);
    if (own === null)
      throw new Error(
        `copies of the registry differ, but this agent no longer has the hash at log index ${index} to compare them`,
      );
    const referees = this.#referees();
    const responses = await Promise.all(
      referees.map((peer) => this.#queryHash(peer, [{ index, hash: own }])),
    );
    const votes = new Map<string, MemberId[]>([[own, [transport.self]]]);
    for (const [i, point] of responses.entries()) {
      if (point !== null) votes.set(point.hash, [...(votes.get(point.hash) ?? []), referees[i] ?? ""]);
    }
    const most = Math.max(...[...votes.values()].map((peers) => peers.length));
    const mostCommon = [...votes.entries()].filter(([, peers]) => peers.length === most);
    const chosen = leader();
    const settled =
      mostCommon.length === 1
        ? mostCommon[0]
        : mostCommon.find(([, peers]) => chosen !== null && peers.includes(chosen));
    if (settled === undefined)
      throw new Error(
        `copies of the registry differ at index ${index}, and the correct one cannot be determined`,
      );
    const [hash, holders] = settled;
    if (hash === own) {
      const others = referees.filter((peer) => !holders.includes(peer));
      log.warn({ index, peers: others }, "another agent's registry state differs from that of most members");
      return;
    }
    this.#quarantine(
      `at index ${index}, this copy differs from the registry on ${holders.length} of the other members`,
    );
    await this.#repair(holders);
  }

  async #repair(holders: readonly (MemberId | null)[]): Promise<void> {
    const { repair, transport } = this.#deps;
    const connected = new Set(transport.connected());
    const peer = holders.find((one) => one !== null && connected.has(one)) ?? null;
    if (peer === null) throw new Error("no member is available to fetch the registry from");
    await repair.restoreFrom(peer, this.#stopped.signal);
  }

  /** Returns connected members to compare state hashes with; voters first, because their state is the newest. */
  #referees(): MemberId[] {
    const connected = new Set(this.#deps.transport.connected());
    const voters = this.#deps.voters().filter((peer) => connected.has(peer));
    const others = [...connected].filter((peer) => !voters.includes(peer));
    return [...voters, ...others].slice(0, REFEREES_MAX);
  }

  #agrees({ index, hash }: StatePoint): boolean {
    const own = this.#deps.machine.hashAt(index);
    return own === null || own === hash;
  }

  async #queryHash(peer: MemberId, points: readonly StatePoint[]): Promise<StatePoint | null> {
    const options = { timeoutMs: QUERY_TIMEOUT_MS, signal: this.#stopped.signal };
    try {
      return (await RPC.stateHash.call(this.#deps.transport, peer, { points }, options)).point;
    } catch (error) {
      this.#deps.log.debug({ peer, err: error }, "failed to query a member's state hash");
      return null;
    }
  }
}
