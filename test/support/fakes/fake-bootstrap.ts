import type { Bootstrap, Validation } from "#agent/ports/bootstrap.ts";
import { requestError } from "#shared/cluster/bootstrap/validate-request.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import {
  stepBootstrap,
  type BootstrapAction,
  type BootstrapEvent,
  type BootstrapState,
  type BootstrapStepRecord,
} from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { EpochMs } from "#shared/lib/time.ts";

/**
 * A `Bootstrap` that accepts and rejects requests like the real one but executes nothing. Tests advance it by setting
 * `state` and `uid`. Requests are not checked against a host.
 */
export class FakeBootstrap implements Bootstrap {
  uid: number | null = null;
  steps: readonly BootstrapStepRecord[] = [];
  /** The incarnation of this member's cluster if it has no leader, otherwise null. */
  lost: number | null = null;
  /** The result that a dry run returns. */
  validation: Validation = { ok: true };
  readonly started: { readonly action: BootstrapAction; readonly request: BootstrapRequest }[] = [];
  readonly #at: EpochMs;
  readonly #listeners = new Set<(state: BootstrapState) => void>();
  #state: BootstrapState = { name: "idle" };

  /** @param options.at Start time recorded for every bootstrap attempt. */
  constructor(options: { readonly at: EpochMs }) {
    this.#at = options.at;
  }

  get state(): BootstrapState {
    return this.#state;
  }

  set state(state: BootstrapState) {
    this.#state = state;
    for (const listener of this.#listeners) listener(state);
  }

  async start(action: BootstrapAction, request: BootstrapRequest): Promise<void> {
    const step = stepBootstrap(this.#state, this.#requested(action));
    if ("refused" in step) throw new AppError(step.refused, {});
    const error = requestError(action, request, { member: this.#state.name === "completed" });
    if (error !== null) throw error;
    this.started.push({ action, request });
    this.state = step.state;
  }

  async validate(action: BootstrapAction, request: BootstrapRequest): Promise<Validation> {
    const step = stepBootstrap(this.#state, this.#requested(action));
    if ("refused" in step) throw new AppError(step.refused, {});
    const error = requestError(action, request, { member: this.#state.name === "completed" });
    if (error !== null) throw error;
    return this.validation;
  }

  #requested(action: BootstrapAction): BootstrapEvent {
    return { type: "requested", action, at: this.#at, lost: this.lost };
  }

  onChange(listener: (state: BootstrapState) => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }
}
