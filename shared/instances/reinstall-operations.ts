import type { OperationPlan } from "#shared/jobs/operation-plan.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import type { ClusterView } from "./cluster-view.ts";
import { pinImage } from "./image-offers.ts";
import { failedPlan, type InstancePlan } from "./job-steps.ts";
import { beforeReinstall, reinstallInstance, startInstance, stopInstance } from "./operation-plans.ts";

type OperationName = "OP_INSTANCE_SHUTDOWN" | "OP_INSTANCE_REINSTALL" | "OP_INSTANCE_STARTUP";
type Operation = OperationPlan<OperationName>;

interface Reinstall {
  /** The instance's name or UUID, as the caller gave it. */
  readonly text: string;
  /** Defaults to the instance's current image. */
  readonly image: string | undefined;
  readonly start: boolean;
  /** The changes of parameters as the job shows them, and the parameters that result. By default, none change. */
  readonly osparams?: Readonly<Record<string, unknown>>;
  readonly params?: Instance["params"] | undefined;
}

/** A reinstall is one job: shutdown, reinstall and optionally startup. For an unknown instance, the job fails. */
export function reinstallOperations(
  view: ClusterView,
  instance: Instance | undefined,
  { text, image, start, osparams = {}, params }: Reinstall,
): readonly [Operation, ...Operation[]] {
  const operation = (name: OperationName, plan: (one: Instance) => InstancePlan, shown = {}): Operation => ({
    name,
    params: { instance_name: text, ...shown },
    ...(instance ? plan(instance) : failedPlan({ kind: "instance_not_found", facts: { instance: text } })),
    result: null,
  });
  const reinstall = (one: Instance): InstancePlan =>
    reinstallInstance(view, one, {
      ...(image !== undefined && { system: pinImage(view, image).system }),
      params: params ?? one.params,
    });
  return [
    operation("OP_INSTANCE_SHUTDOWN", (one) => beforeReinstall(stopInstance(view, one))),
    operation("OP_INSTANCE_REINSTALL", reinstall, {
      ...(image !== undefined && { os_type: image }),
      osparams,
    }),
    ...(start ? [operation("OP_INSTANCE_STARTUP", (one) => startInstance(view, one))] : []),
  ];
}
