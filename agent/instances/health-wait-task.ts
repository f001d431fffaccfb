import { Type } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { unreadinessOf } from "#shared/scaling-groups/reference-readiness.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { AWAIT_HEALTH_TASK } from "#shared/instances/health-wait.ts";
import { START_S_DEFAULT } from "#shared/model/health.ts";
import { parseOrBadRequest, PlainUuid } from "./path-component-validation.ts";
import { holdOf } from "#shared/registry/queries/held-workloads.ts";

const POLL_MS = 200;
/** A report from before the job's change may still arrive for this long, so no failure counts yet. */
const STALE_MS = 5000;

const Params = Type.Object({ uuids: Type.Array(PlainUuid) });

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Pick<Clock, "monotonicMs" | "sleep">;
}

/** Waits until standalone instances pass their health checks. One that does not is left running. */
export function healthWaitHandler({ registry, membership, clock }: Deps): TaskHandler {
  return {
    name: AWAIT_HEALTH_TASK,
    async execute({ params, signal }) {
      const sinceMs = clock.monotonicMs();
      for (const uuid of parseOrBadRequest(Params, params).uuids)
        for (let limitS = START_S_DEFAULT; ; await clock.sleep(POLL_MS, signal)) {
          const instance = registry.state.instances.get(uuid);
          if (instance?.wanted !== "up" || holdOf(registry.state, instance) !== null) break;
          const unready = unreadinessOf({ registry: registry.state, membership }, instance);
          if (unready === null) break;
          limitS = Math.max(limitS, unready.startS ?? 0);
          if (clock.monotonicMs() - sinceMs >= (unready.isFinal ? STALE_MS : limitS * 1000))
            throw new AppError("change_refused", {
              what: `make ${instance.name} ready`,
              reason: unready.why,
              instance: uuid,
            });
        }
      return null;
    },
  };
}
