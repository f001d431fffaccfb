import { whyReservedPort } from "#shared/instances/reserved-ports.ts";
import { fixedPortOf } from "#shared/instances/fixed-ports.ts";
import { allocationRequestOf } from "#shared/scaling-groups/template-allocation-request.ts";
import type { DocumentPath } from "#shared/contract/check-document.ts";
import { clusterOrderStep } from "#shared/scaling-groups/action-job-specs.ts";
import { resolveVipAddress, whyNoHttps } from "#shared/scaling-groups/balancer-backends.ts";
import { effectivePolicies } from "#shared/scaling-groups/effective-policies.ts";
import { changeStep } from "#shared/scaling-groups/reconciler/group-orders.ts";
import { exactSize } from "#shared/scaling-groups/resize-calculation.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { standaloneNamed } from "#shared/registry/queries/addresses.ts";
import { usersOfAddresses } from "#shared/registry/queries/workload-references.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { invalid } from "./draft.ts";
import { shortened } from "./group-shorthand.ts";
import { profileSpecOf, type DefinedGroup } from "./group-template.ts";
import {
  describeScalingGroup,
  instanceTemplateOf,
  namedBindings,
  policyCreation,
  profileCreation,
  type Owner,
} from "./scaling-group-spec.ts";
import { isSame } from "./section.ts";
import { healthPathOf } from "#shared/model/health.ts";
import { endingInheritance } from "#shared/registry/level-6/readers.ts";

export interface GroupRequest {
  readonly view: ClusterView;
  readonly path: DocumentPath;
  readonly owner: Owner;
  readonly action: string;
  readonly newUuid: () => string;
}

/** Returns the steps that give a new or reconciled group this spec. `isUnfinished` resumes an earlier rollout. */
export function definitionSteps(
  request: GroupRequest,
  desired: DefinedGroup,
  { isUnfinished = false, prunesVolumes = false } = {},
): readonly StepSpec[] {
  const { view, owner, action } = request;
  const existing = view.registry.scalingGroups.get(owner.id);
  const { size, min, max, timeout_s, metadata, config, health = null, update = {} } = desired;
  requireAddressable(request, desired, existing);
  requireNoAgentPort(request, desired, existing);
  const { type: _type, ...creation } = profileCreation(owner, desired);
  const known = existing === undefined ? undefined : profileLike(view, existing, desired);
  const bindings = bindingsOf(request, desired, existing);
  // A policy that is replaced takes its health path with it, and a rollback needs that path.
  const formerHealth = existing && healthPathOf(shortened(describeScalingGroup(view, existing)).health);
  const movesHealth =
    health !== null && formerHealth !== undefined && existing?.desiredState?.health === null;
  const definition = changeStep(
    {
      type: "scalinggroup.define",
      ...owner,
      action,
      profile: known ?? creation.id,
      min_size: min,
      max_size: max ?? -1,
      desired_capacity: size,
      timeout_s,
      metadata,
      config,
      health,
      ...(movesHealth && { former_health: formerHealth }),
      update,
      ...(desired.exclusive && { exclusive: true }),
      ...(desired.restart && { restart: desired.restart }),
      ...(desired.auto_replace === false && { auto_replace: false }),
      ...(desired.when_all_unhealthy && { when_all_unhealthy: desired.when_all_unhealthy }),
      ...endingInheritance(existing?.desiredState),
      ...(desired.https && { https: desired.https }),
      policies: bindings.map(({ binding }) => binding),
      specs: {
        profiles: (known ?? creation.id) === creation.id ? [creation] : [],
        policies: bindings.flatMap(({ creation: policy }) => policy ?? []),
      },
      rolls_out: isUnfinished,
      ...(prunesVolumes && { prunes_volumes: true }),
    },
    timeout_s,
  );
  if (existing === undefined || !shrinksByScript(view, existing, size)) return [definition];
  const sizes = { ...exactSize(size), minSize: min, maxSize: max ?? -1 };
  return [clusterOrderStep(existing, { what: "resize", wish: sizes }), definition];
}

/** Throws if a new group would take over an instance's address, or if the load balancers cannot serve a new `https`. */
function requireAddressable(
  { view, path, owner }: GroupRequest,
  { https }: DefinedGroup,
  existing?: ScalingGroup,
): void {
  const { registry } = view;
  const { name } = owner;
  if (existing === undefined && standaloneNamed(registry, name) && usersOfAddresses(registry).has(name))
    throw invalid(
      path,
      `the instance ${name} is in use as an address, so a scaling group needs another name`,
    );
  if (https === undefined || isSame(https, existing?.desiredState?.https)) return;
  const rule = whyNoHttps(view, owner);
  if (rule !== null) throw invalid([...path, "https"], rule);
}

/** Throws if the instances would get a new fixed port that an agent has. */
function requireNoAgentPort(
  { view, path }: GroupRequest,
  desired: DefinedGroup,
  existing?: ScalingGroup,
): void {
  const portOf = (group: DefinedGroup): number | null => {
    const template = instanceTemplateOf(view, group);
    return typeof template === "string" ? null : fixedPortOf(allocationRequestOf(template, 0));
  };
  const port = portOf(desired);
  const rule = whyReservedPort(view, port);
  if (rule !== null && (existing === undefined || port !== portOf(describeScalingGroup(view, existing))))
    throw invalid(path, rule);
}

/** Whether a smaller size needs Senlin's script, for a deletion policy's hook, grace period or detaching. */
export function shrinksByScript({ registry }: ClusterView, group: ScalingGroup, size: number): boolean {
  const { deletion } = effectivePolicies(registry, group);
  return (
    size < group.desired &&
    deletion !== null &&
    (deletion.hook !== null || deletion.graceS > 0 || !deletion.destroys)
  );
}

/** Finds the group's desired or stable profile, if it describes these instances. Using it replaces none needlessly. */
function profileLike(view: ClusterView, group: ScalingGroup, desired: DefinedGroup): string | undefined {
  const stable = isReconciled(group) ? (group.desiredState.stable?.profile ?? []) : [];
  return [group.profile, stable]
    .flat()
    .find((profile) =>
      isSame(profileSpecOf(describeScalingGroup(view, { ...group, profile })), profileSpecOf(desired)),
    );
}

/** Keeps the bindings of unchanged policies, and makes new ones for the others. */
function bindingsOf(
  { view, path, owner, newUuid }: GroupRequest,
  { policies }: DefinedGroup,
  existing?: ScalingGroup,
) {
  const before = existing === undefined ? {} : describeScalingGroup(view, existing).policies;
  const bound = existing === undefined ? undefined : namedBindings(view, existing);
  const types = new Map<string, string>();
  return Object.entries(policies).map(([name, spec]) => {
    const { type: _type, ...creation } = policyCreation(owner, name, spec);
    const other = types.get(creation.kind);
    if (other !== undefined && spec.type !== "senlin.policy.scaling")
      throw invalid(
        path,
        `Only one policy of type ${creation.kind} can be attached to a scaling group; remove ${other} or ${name}.`,
      );
    types.set(creation.kind, name);
    const kept = existing?.policies.find(({ policy }) => policy === bound?.get(name)?.policy.id);
    if (kept !== undefined && isSame(before[name], spec)) {
      const { lastOp: _lastOp, ...binding } = kept;
      return { binding, creation: binding.policy === creation.id ? creation : undefined };
    }
    const vip = resolveVipAddress(view, owner, { type: creation.kind, spec: creation.spec });
    if (typeof vip === "string") throw invalid(path, vip);
    return {
      binding: { id: newUuid(), policy: creation.id, enabled: spec.enabled ?? true, ...vip },
      creation,
    };
  });
}
