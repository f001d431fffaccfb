import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import { type PullResponse, RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import { isVoter } from "#shared/cluster/consensus/quorum.ts";
import type { Consensus } from "#shared/cluster/consensus/raft-interface.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

/** Maximum time that a starting voter waits for other members, which may all be down. */
const PEER_WAIT_MS = 3000;
const PULL_TIMEOUT_MS = 1000;
const RETRY_DELAY_MS = 50;
const PEERS_MAX = 9;

interface Deps {
  readonly loop: Pick<ConsensusLoop, "status" | "ended" | "do" | "fail">;
  readonly machine: Pick<StateMachine, "state">;
  readonly transport: Pick<Transport, "self" | "request" | "connected">;
  readonly clock: Clock;
  readonly log: Log;
  readonly fetchSnapshot: (from: MemberId) => Promise<void>;
}

/**
 * Fetches missing committed entries from reachable members before a starting voter may campaign. Usually there are
 * none, but the disk may have been rolled back (VM snapshot, restored image), and a sole voter that became leader
 * immediately would reuse ids.
 */
export class StartupCatchUp {
  readonly #deps: Deps;
  readonly #stopped = new AbortController();
  #running = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * True during the startup catch-up, when this host must not vote: it could elect a candidate that lacks entries it
   * had acknowledged.
   */
  get running(): boolean {
    return this.#running;
  }

  /** Resolves when this host has caught up with its peers, or none responds in time. Never rejects. */
  async run(): Promise<void> {
    this.#running = true;
    try {
      await this.#waitForReplay();
      if (this.#hasOthers()) await this.#queryPeers();
    } catch (error) {
      this.#deps.log.debug({ err: error }, "consensus stopped during the startup catch-up");
    } finally {
      this.#running = false;
    }
  }

  async #queryPeers(): Promise<void> {
    const { clock, transport } = this.#deps;
    const { signal } = this.#stopped;
    const endMs = clock.monotonicMs() + PEER_WAIT_MS;
    while (!signal.aborted && clock.monotonicMs() < endMs) {
      const peers = transport.connected().slice(0, PEERS_MAX);
      const responded = await Promise.all(peers.map((peer) => this.#tryCatchUp(peer)));
      if (responded.includes(true)) return;
      await clock.sleep(RETRY_DELAY_MS, signal);
    }
  }

  async #tryCatchUp(peer: MemberId): Promise<boolean> {
    try {
      await this.#catchUpFrom(peer);
      return true;
    } catch (error) {
      this.#deps.log.debug({ peer, err: error }, "failed to fetch committed entries from a member");
      return false;
    }
  }

  stop(): void {
    this.#stopped.abort(new Error("this agent no longer participates in consensus"));
  }

  /**
   * Waits until the committed log is applied. Two loop iterations suffice: each starts after the previous one has
   * applied its commits.
   */
  async #waitForReplay(): Promise<void> {
    await this.#runInLoop(() => undefined);
    await this.#runInLoop(() => undefined);
  }

  #hasOthers(): boolean {
    const { loop, machine, transport } = this.#deps;
    const others = [...machine.state.members.values()].filter(
      ({ peer, status }) => peer !== transport.self && status === "active",
    );
    return isVoter(loop.status.config, transport.self) && others.length > 0;
  }

  /** Pulls from the peer, starting at the last committed entry, which must match on both hosts. */
  async #catchUpFrom(peer: MemberId): Promise<void> {
    const { loop, fetchSnapshot, log } = this.#deps;
    for (;;) {
      const { commit } = loop.status;
      let response = await this.#pull(peer, commit);
      if (response.commit < commit) response = await this.#pull(peer, response.commit);
      if (response.snapshot && response.commit > commit) await fetchSnapshot(peer);
      else if (
        (await this.#runInLoop((core) => core.feed(response.entries, response.commit))) === "contradiction"
      ) {
        loop.fail(diskRolledBackError(this.#deps.machine, peer));
        return;
      }
      if (response.commit <= commit) return;
      await this.#waitForReplay();
      if (loop.status.commit > commit) {
        log.info(
          { peer, from: commit, to: loop.status.commit },
          "fetched missing committed entries from a member",
        );
      }
    }
  }

  #pull(peer: MemberId, from: number): Promise<PullResponse> {
    const options = { timeoutMs: PULL_TIMEOUT_MS, signal: this.#stopped.signal };
    return RPC.pull.call(this.#deps.transport, peer, { from: Math.max(1, from), waitMs: 0 }, options);
  }

  #runInLoop<T>(task: (core: Consensus) => T): Promise<T> {
    const { loop } = this.#deps;
    return new Promise((resolve, reject) => {
      this.#stopped.signal.addEventListener("abort", () => reject(new Error("stopped")), { once: true });
      if (loop.ended) reject(new Error("consensus has stopped on this agent"));
      loop.do((core) => resolve(task(core)));
    });
  }
}

/** Error for a peer whose committed entries conflict with this host's, or are missing on this leader. */
export function diskRolledBackError({ state }: Pick<StateMachine, "state">, peer: MemberId): StoreDamaged {
  const name = nameOf(state, peer);
  return new StoreDamaged(
    `this host's disk was rolled back to an older state: it lacks acknowledged changes that ${name} still has`,
    `to continue with the registry on ${name}, run \`muster recover\` there, then join this host again`,
  );
}
