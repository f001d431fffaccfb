import type { Clock } from "#agent/ports/clock.ts";
import type { ClusterView, Controller } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { membersBlockingLevel, nextLevelOf } from "#shared/registry/queries/rules-level-blockers.ts";
import { jobsBlockingRaise } from "#shared/registry/level-6/unfinished-jobs.ts";

interface Deps {
  readonly registry: Pick<Registry, "submit">;
  readonly clock: Clock;
  readonly log: Log;
}

/** Raises the registry's rules level once every member's version supports the next one. */
export class RulesLevelController implements Controller {
  readonly isNeededToRaise = true;
  readonly #deps: Deps;
  #raising = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  run({ state }: ClusterView): void {
    const { clock, log, registry } = this.#deps;
    const to = nextLevelOf(state);
    if (to > SUPPORTED_LEVEL || this.#raising || state.cluster === null) return;
    if (membersBlockingLevel(state, to, clock.now()).length > 0 || jobsBlockingRaise(state).length > 0)
      return;
    this.#raising = true;
    log.info({ level: to }, "raising the rules level: all members support it");
    void registry
      .submit({ type: "level.raise", to }, { by: "agent" })
      .catch((error: unknown) => log.warn({ level: to, err: error }, "failed to raise the rules level"))
      .finally(() => {
        this.#raising = false;
      });
  }

  reset(): void {}
}
