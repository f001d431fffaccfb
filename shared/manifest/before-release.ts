import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { BEFORE_RELEASE_TIMEOUT_S, ONE_OFF_OWNER } from "#shared/model/before-release.ts";
import { fieldsWith, isSet } from "#shared/model/instance-fields.ts";
import { creationOrder, defineInstance } from "./instance-spec.ts";
import { compact, isSame } from "./section.ts";

const OWNER_CHARS_MAX = 200;
/** What an instance runs. A change of anything else, such as its memory, is no new release. */
const RELEASE_FIELDS = [
  ...fieldsWith("change", "restarts").filter((field) => field !== "volumes"),
  "before_release",
] as const;

type Release = Readonly<Pick<InstanceSpec, (typeof RELEASE_FIELDS)[number]>>;
type Workload = Release &
  Readonly<Pick<InstanceSpec, "memory" | "vcpus" | "nics" | "host" | "group">> & {
    readonly timeout_s?: number;
  };

interface Context {
  readonly view: ClusterView;
  readonly path: DocumentPath;
  readonly newUuid: () => string;
}

/** Returns the steps that run a workload's `before_release`; none if it has none, or its release is among `known`. */
export function beforeReleaseSteps(
  context: Context,
  owner: string,
  workload: Workload,
  known: readonly Release[] = [],
): readonly StepSpec[] {
  const releaseOf = (one: Release) => compact(pickFields(one, RELEASE_FIELDS));
  const { before_release: command = [], ...release } = pickFields(workload, RELEASE_FIELDS);
  if (!isSet(command) || known.some((one) => isSame(releaseOf(one), releaseOf(workload)))) return [];
  // The running release keeps its disks and volumes, its fixed port and its addresses.
  const { port: _port, ...params } = release.params ?? {};
  const spec: InstanceSpec = {
    ...release,
    ...pickFields(workload, ["memory", "vcpus", "host", "group"]),
    command,
    params,
    nics: (workload.nics ?? []).map(({ mac: _mac, ip: _ip, ...nic }) => nic),
    auto_balance: false,
    state: "down",
  };
  const prefix = owner.replaceAll(/[^\w-]/g, "-").slice(0, OWNER_CHARS_MAX);
  const instance = defineInstance(context, `${prefix}-release-${context.newUuid().slice(0, 8)}`, spec);
  const { wish: request, where } = creationOrder(context, instance, spec);
  const { host: likely, ...others } = where;
  return planOnLeader({
    what: "run_before_release",
    wish: { ...request, metadata: { [ONE_OFF_OWNER]: owner } },
    where: { ...others, ...compact({ likely }), ignorePolicy: true },
    timeout_s: Math.max(1, workload.timeout_s ?? BEFORE_RELEASE_TIMEOUT_S),
  }).steps;
}
