import type { Clock } from "#agent/ports/clock.ts";
import type { BootstrapStepRecord } from "#shared/cluster/bootstrap/state-machine.ts";
import { BOOTSTRAP_STEPS_MAX } from "#shared/lib/limits.ts";

/** Runs a bootstrap step and records it under the name that users see in the progress. */
export type RunStep = <T>(name: string, work: () => Promise<T>) => Promise<T>;

export const runUnrecorded: RunStep = (_name, work) => work();

/**
 * Records the steps of one bootstrap attempt. Steps may overlap. A retried step gets a record of its own, and beyond
 * BOOTSTRAP_STEPS_MAX the oldest records are dropped.
 */
export class StepRecorder {
  readonly #clock: Clock;
  readonly #onChange: () => void;
  #steps: readonly BootstrapStepRecord[] = [];

  /** `onChange` is called after a bootstrap step has begun and after it has ended. */
  constructor(deps: { readonly clock: Clock; readonly onChange: () => void }) {
    this.#clock = deps.clock;
    this.#onChange = deps.onChange;
  }

  /** The recorded bootstrap steps in start order. Every change creates a new array. */
  get steps(): readonly BootstrapStepRecord[] {
    return this.#steps;
  }

  readonly step: RunStep = async (name, work) => {
    let record: BootstrapStepRecord = { name, state: "running", start: this.#clock.now(), end: null };
    const end = (state: "done" | "failed"): void => {
      const ended = { ...record, state, end: this.#clock.now() };
      this.#set(this.#steps.map((one) => (one === record ? ended : one)));
      record = ended;
    };
    this.#set([...this.#steps, record].slice(-BOOTSTRAP_STEPS_MAX));
    try {
      const result = await work();
      end("done");
      return result;
    } catch (error) {
      end("failed");
      throw error;
    }
  };

  /**
   * Ends the recording of a bootstrap attempt: steps still running count as failed and get no end time. Does not call
   * `onChange`; the caller reports the end.
   */
  close(): readonly BootstrapStepRecord[] {
    this.#steps = this.#steps.map((one) => (one.state === "running" ? { ...one, state: "failed" } : one));
    return this.#steps;
  }

  #set(steps: readonly BootstrapStepRecord[]): void {
    this.#steps = steps;
    this.#onChange();
  }
}
