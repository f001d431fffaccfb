import type { LeaderView, VoterReconciler } from "./voter-reconciler.ts";
import { Debouncer } from "#agent/lib/clock/debounce.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Controller, ControllerView } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { PREVIOUS_LEVEL } from "#shared/registry/rules-level.ts";

const RUN_INTERVAL_MS = 200;
/** After this long, the remaining controllers run in the next turn of the event loop. */
const TURN_MS = 25;
/** Delay of the run after a change of a database's primary, which an idle leader's next turn would find much later. */
const AFTER_PRIMARY_CHANGE_MS = 20;

interface Deps {
  readonly loop: Pick<ConsensusLoop, "status" | "ended" | "do">;
  readonly machine: Pick<StateMachine, "state" | "halted">;
  readonly clock: Clock;
  readonly log: Log;
  readonly isAlive: (peer: MemberId) => boolean;
  readonly voterReconciler: Pick<VoterReconciler, "run" | "reset">;
  readonly controllers: readonly Controller[];
}

/** Runs the controllers several times a second while this agent is the leader. */
export class ControllerRunner {
  readonly #deps: Deps;
  readonly #self: MemberId;
  #nextRunMs = 0;
  /** The term in which this agent is leader, and when that was first observed. */
  #lead = { term: -1, sinceMs: 0 };
  readonly #readIndexRequestMs = new Map<MemberId, number>();
  readonly #earlyRun: Debouncer;
  #wasLeader = false;
  /** The controller with which the next run begins. */
  #next = 0;
  /** The version of the primaries' records at the last run. */
  #primariesVersion = 0;

  constructor(deps: Deps, options: { readonly self: MemberId }) {
    this.#deps = deps;
    this.#self = options.self;
    this.#earlyRun = new Debouncer(deps, () => {
      this.#nextRunMs = 0;
      deps.loop.do(() => undefined);
    });
  }

  view(): LeaderView & ControllerView {
    const { loop, machine, clock, isAlive } = this.#deps;
    const { status } = loop;
    const nowMs = clock.monotonicMs();
    if (status.role === "leader" && status.term !== this.#lead.term)
      this.#lead = { term: status.term, sinceMs: nowMs };
    const alive = new Set<MemberId>([this.#self]);
    for (const peer of machine.state.members.keys()) {
      if (status.progress.get(peer)?.active === true || isAlive(peer)) alive.add(peer);
    }
    return {
      status,
      state: machine.state,
      nowMs,
      alive,
      term: status.term,
      lastBarrierMs: (peer) =>
        peer === this.#self
          ? clock.monotonicMs()
          : Math.max(this.#lead.sinceMs, this.#readIndexRequestMs.get(peer) ?? 0),
      runAgain: (inMs) => this.#earlyRun.schedule(inMs),
    };
  }

  /** Records a member's read index request. Must be called before responding. */
  recordReadIndexRequest(peer: MemberId): void {
    this.#readIndexRequestMs.set(peer, this.#deps.clock.monotonicMs());
  }

  onTurn(): void {
    const { loop, machine, clock, voterReconciler, controllers } = this.#deps;
    if (loop.status.role !== "leader" || loop.ended) {
      if (!this.#wasLeader) return;
      voterReconciler.reset(loop.status);
      this.stop();
      return;
    }
    this.#wasLeader = true;
    const now = clock.monotonicMs();
    if (machine.halted !== null) return;
    const primariesVersion = machine.state.topicVersions.masters;
    if (now < this.#nextRunMs) {
      if (primariesVersion !== this.#primariesVersion) this.#earlyRun.schedule(AFTER_PRIMARY_CHANGE_MS);
      return;
    }
    [this.#nextRunMs, this.#primariesVersion] = [now + RUN_INTERVAL_MS, primariesVersion];
    const view = this.view();
    voterReconciler.run(view);
    for (const [i, controller] of [...controllers.entries()].slice(this.#next)) {
      this.#run(controller, view);
      if (clock.monotonicMs() - now < TURN_MS || i + 1 === controllers.length) continue;
      this.#next = i + 1;
      return view.runAgain(0);
    }
    this.#next = 0;
  }

  /** Resets the controllers, which are reused when consensus restarts. */
  stop(): void {
    this.#wasLeader = false;
    this.#next = 0;
    this.#earlyRun.cancel();
    for (const controller of this.#deps.controllers) controller.reset();
  }

  /** Runs one controller, logging any error so that it stops neither other controllers nor consensus. */
  #run(controller: Controller, view: ControllerView): void {
    if (view.state.level < PREVIOUS_LEVEL && controller.isNeededToRaise !== true) return;
    try {
      controller.run(view);
    } catch (error) {
      this.#deps.log.error({ err: error }, "leader controller failed");
    }
  }
}
