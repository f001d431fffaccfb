import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { StoreDamaged } from "#agent/ports/store.ts";
import type { Transport } from "#agent/ports/transport.ts";
import type { ConsensusLoop } from "#agent/registry/log/loop.ts";
import { METHOD, admit, check, type PullAnswer } from "#agent/registry/protocol/wire.ts";
import type { StateMachine } from "#agent/registry/state/apply.ts";
import { isVoter } from "#shared/consensus/quorum.ts";
import type { Consensus } from "#shared/consensus/ready.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

/** Maximum time that a starting voter waits for other members, which may all be down. */
const PATIENCE_MS = 3000;
const ANSWER_MS = 1000;
/** Retry delay when no peer is connected or none has responded. */
const PAUSE_MS = 50;
const ASKED_MAX = 9;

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
export class StartCheck {
  readonly #deps: Deps;
  readonly #stopped = new AbortController();
  #runs = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * True during the startup catch-up, when this host must not vote: it could elect a candidate that lacks entries it
   * had acknowledged.
   */
  get running(): boolean {
    return this.#runs;
  }

  /** Resolves when this host has caught up with its peers, or none responds in time. Never rejects. */
  async run(): Promise<void> {
    this.#runs = true;
    try {
      await this.#replayed();
      if (this.#hasOthers()) await this.#askOthers();
    } catch (error) {
      this.#deps.log.debug({ err: error }, "consensus stopped during the startup catch-up");
    } finally {
      this.#runs = false;
    }
  }

  async #askOthers(): Promise<void> {
    const { clock, transport } = this.#deps;
    const { signal } = this.#stopped;
    const endMs = clock.monotonicMs() + PATIENCE_MS;
    while (!signal.aborted && clock.monotonicMs() < endMs) {
      const asked = transport.connected().slice(0, ASKED_MAX);
      const answered = await Promise.all(asked.map((peer) => this.#ask(peer)));
      if (answered.includes(true)) return;
      await clock.sleep(PAUSE_MS, signal);
    }
  }

  async #ask(peer: MemberId): Promise<boolean> {
    try {
      await this.#takeFrom(peer);
      return true;
    } catch (error) {
      this.#deps.log.debug({ peer, err: error }, "failed to fetch committed entries from a member");
      return false;
    }
  }

  stop(): void {
    this.#stopped.abort(new Error("this agent takes part no more"));
  }

  /**
   * Waits until the committed log is applied. Two loop iterations suffice: each starts after the previous one has
   * applied its commits.
   */
  async #replayed(): Promise<void> {
    await this.#turn(() => undefined);
    await this.#turn(() => undefined);
  }

  #hasOthers(): boolean {
    const { loop, machine, transport } = this.#deps;
    const others = [...machine.state.members.values()].filter(
      ({ peer, status }) => peer !== transport.self && status === "active",
    );
    return isVoter(loop.status.config, transport.self) && others.length > 0;
  }

  /** Pulls from the peer, starting at the last committed entry, which must match on both hosts. */
  async #takeFrom(peer: MemberId): Promise<void> {
    const { loop, fetchSnapshot, log } = this.#deps;
    for (;;) {
      const { commit } = loop.status;
      let answer = await this.#pull(peer, commit);
      if (answer.commit < commit) answer = await this.#pull(peer, answer.commit);
      if (answer.snapshot && answer.commit > commit) await fetchSnapshot(peer);
      else if ((await this.#turn((core) => core.feed(answer.entries, answer.commit))) === "contradiction") {
        loop.fail(setBack(this.#deps.machine, peer));
        return;
      }
      if (answer.commit <= commit) return;
      await this.#replayed();
      if (loop.status.commit > commit) {
        log.info(
          { peer, from: commit, to: loop.status.commit },
          "fetched missing committed entries from a member",
        );
      }
    }
  }

  async #pull(peer: MemberId, from: number): Promise<PullAnswer> {
    const options = { timeoutMs: ANSWER_MS, signal: this.#stopped.signal };
    const question = { from: Math.max(1, from), waitMs: 0 };
    const body = await this.#deps.transport.request(peer, "bulk", METHOD.pull, question, options);
    return admit(check.pullAnswer, body, METHOD.pull);
  }

  #turn<T>(task: (core: Consensus) => T): Promise<T> {
    const { loop } = this.#deps;
    return new Promise((resolve, reject) => {
      this.#stopped.signal.addEventListener("abort", () => reject(new Error("stopped")), { once: true });
      if (loop.ended) reject(new Error("consensus has stopped on this agent"));
      loop.do((core) => resolve(task(core)));
    });
  }
}

/**
 * Returns the error for a rolled-back disk: the peer's committed entries conflict with this host's, or are missing on
 * this leader.
 */
export function setBack({ state }: Pick<StateMachine, "state">, peer: MemberId): StoreDamaged {
  const name = nameOf(state, peer);
  return new StoreDamaged(
    `${name} holds changes that this host had acknowledged and lacks now; its disk was set back to an older state`,
    `to go on with what ${name} has, run "muster recover" there, then join this host again`,
  );
}
