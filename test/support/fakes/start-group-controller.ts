import { ScalingGroupController } from "#agent/controllers/scaling-groups.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";

/** Runs the reconciler of scaling groups, as on a leader, while a job waits for one. Its time passes without waiting. */
export function startGroupController(deps: ConstructorParameters<typeof ScalingGroupController>[0]): void {
  const controller = new ScalingGroupController(deps);
  const { registry } = deps;
  const isAwaited = (): boolean =>
    registry.state.scalingGroups.values().some((one) => isReconciled(one) && one.action !== null);
  let [nowMs, isScheduled] = [0, false];
  const schedule = (): void => {
    if (isScheduled || !isAwaited()) return;
    isScheduled = true;
    setTimeout(() => {
      isScheduled = false;
      nowMs += 1000;
      controller.run({ state: registry.state, nowMs, runAgain: () => undefined });
      schedule();
    }).unref();
  };
  registry.onChange(schedule);
}
