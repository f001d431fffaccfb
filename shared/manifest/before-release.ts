import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { BEFORE_RELEASE_TIMEOUT_S, type ReleaseOwner } from "#shared/model/one-off-instances.ts";
import { fieldsWith, isSet } from "#shared/model/instance-fields.ts";
import { oneOffOrder, type OneOffContext } from "./one-off-order.ts";
import { compact, isSame } from "./section.ts";

/** What an instance runs. A change of anything else, such as its memory, is no new release. */
const RELEASE_FIELDS = [
  ...fieldsWith("change", "restarts").filter((field) => field !== "volumes"),
  "before_release",
] as const;

type Release = Readonly<Pick<InstanceSpec, (typeof RELEASE_FIELDS)[number]>>;
type Workload = Release &
  Readonly<Pick<InstanceSpec, "memory" | "vcpus" | "nics" | "volumes" | "host" | "group">> & {
    readonly timeout_s?: number;
  };

/** Returns the steps that run a workload's `before_release`; none if it has none, or its release is among `known`. */
export function beforeReleaseSteps(
  context: OneOffContext,
  { kind, id, name }: { readonly kind: ReleaseOwner["workload"]; readonly id: string; readonly name: string },
  workload: Workload,
  known: readonly Release[] = [],
): readonly StepSpec[] {
  const releaseOf = (one: Release) => compact(pickFields(one, RELEASE_FIELDS));
  const { before_release: command = [] } = workload;
  if (!isSet(command) || known.some((one) => isSame(releaseOf(one), releaseOf(workload)))) return [];
  const owner = { kind: "release", workload: kind, id, name } as const;
  return planOnLeader({
    what: "run_before_release",
    owner,
    ...oneOffOrder(context, { ...workload, command }, owner),
    timeout_s: Math.max(1, workload.timeout_s ?? BEFORE_RELEASE_TIMEOUT_S),
  }).steps;
}
