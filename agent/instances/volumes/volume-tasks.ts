import { Type } from "typebox";

import { PlainUuid } from "#agent/instances/path-component-validation.ts";
import { parseOrBadRequest } from "#agent/instances/path-component-validation.ts";
import { refusingOnError } from "#agent/lib/task-errors.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { MAKE_VOLUME_TASK } from "#shared/instances/volumes/creation-plans.ts";
import { HAND_OVER_TASK } from "#shared/instances/volumes/move-plans.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { Handovers } from "./handovers.ts";
import type { VolumeReconciler } from "./volume-reconciler.ts";

const POLL_MS = 20;
const PROGRESS_INTERVAL_MS = 10_000;

const Params = Type.Object({ id: PlainUuid });

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly handovers: Pick<Handovers, "failureOf">;
  readonly reconcilerOf: (id: string) => Pick<VolumeReconciler, "owned" | "failure">;
}

/** The host tasks in which jobs wait for what a volume's owner does by itself. */
export function volumeTasks({
  registry,
  self,
  clock,
  handovers,
  reconcilerOf,
}: Deps): readonly TaskHandler[] {
  const waiting = (name: string, what: string, isDone: (volume: Volume) => boolean): TaskHandler => ({
    name,
    execute: ({ params, signal, appendLog }: HostTask) =>
      refusingOnError(what, signal, async () => {
        const { id } = parseOrBadRequest(Params, params);
        for (let loggedMs = clock.monotonicMs(); ; await clock.sleep(POLL_MS, signal)) {
          const volume = registry.state.volumes.get(id);
          if (volume?.host !== self || isDone(volume)) return null;
          const { percent } = reconcilerOf(id).owned.resyncs;
          if (percent === undefined || clock.monotonicMs() - loggedMs < PROGRESS_INTERVAL_MS) continue;
          loggedMs = clock.monotonicMs();
          appendLog(`copying the volume: ${percent} % compared`);
        }
      }),
  });
  return [
    waiting(MAKE_VOLUME_TASK, "create the volume", ({ id, made }) => {
      const { failure } = reconcilerOf(id);
      if (!made && failure?.isDelay === false) throw new Error(failure.why);
      return made;
    }),
    waiting(HAND_OVER_TASK, "move the volume", ({ id, next }) => {
      if (next === null) throw new Error(handovers.failureOf(id) ?? "the move was canceled");
      return false;
    }),
  ];
}
