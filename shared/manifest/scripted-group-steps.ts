import { clusterOrderStep, type ActionOrder } from "#shared/scaling-groups/action-job-specs.ts";
import { exactSize } from "#shared/scaling-groups/resize-calculation.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { profileSpecOf, type DefinedGroup } from "./group-template.ts";
import type { GroupRequest } from "./reconciled-group-steps.ts";
import { namedBindings, policyCreation, profileCreation } from "./scaling-group-spec.ts";
import { isSame, stepsOf } from "./section.ts";

/** Changes a cluster from the Senlin API by a sequence of Senlin's actions. */
export class ScriptedGroupPlan {
  readonly #request: GroupRequest;
  readonly #desired: DefinedGroup;

  constructor(request: GroupRequest, desired: DefinedGroup) {
    this.#request = request;
    this.#desired = desired;
  }

  /** Shrinks before an update and grows after it, so that no instance is replaced needlessly. */
  change(existing: ScalingGroup, before: DefinedGroup, hasOutdated: boolean): readonly StepSpec[] {
    const desired = this.#desired;
    const { metadata, config, timeout_s, size, min, max } = desired;
    const { id } = existing;
    const isNewProfile = !isSame(profileSpecOf(before), profileSpecOf(desired));
    const creation = profileCreation(this.#request.owner, desired);
    const profile = isNewProfile ? creation.id : existing.profile;
    const update = [
      ...stepsOf(this.#request.view.registry.profiles.has(profile) ? [] : [creation]),
      this.#order({ what: "update", changes: { profile }, profileOnly: false, rolling: true }),
    ];
    const resize = isSame([before.size, before.min, before.max], [size, min, max]) ? [] : [this.#resize()];
    const bound = namedBindings(this.#request.view, existing);
    const changed = Object.keys({ ...before.policies, ...desired.policies }).filter(
      (name) => !isSame(before.policies[name], desired.policies[name]),
    );
    const detachments = changed.flatMap((name) => {
      const policy = bound.get(name)?.policy.id;
      return policy === undefined ? [] : [this.#order({ what: "detach_policy", policy })];
    });
    return [
      ...stepsOf([{ type: "elasticcluster.set", id, metadata, config, timeout_s }]),
      ...detachments,
      ...changed.flatMap((name) => this.#attach(name)),
      ...(size < before.size ? resize : []),
      ...(isNewProfile || hasOutdated ? update : []),
      ...(size < before.size ? [] : resize),
    ];
  }

  #attach(name: string): readonly StepSpec[] {
    const spec = this.#desired.policies[name];
    if (spec === undefined) return [];
    const { view, newUuid } = this.#request;
    const creation = policyCreation(this.#request.owner, name, spec);
    return [
      ...stepsOf(view.registry.policies.has(creation.id) ? [] : [creation]),
      this.#order({
        what: "attach_policy",
        policy: creation.id,
        binding: newUuid(),
        enabled: spec.enabled ?? true,
      }),
    ];
  }

  #resize(): StepSpec {
    const { size, min, max } = this.#desired;
    return this.#order({ what: "resize", wish: { ...exactSize(size), minSize: min, maxSize: max ?? -1 } });
  }

  #order(order: ActionOrder): StepSpec {
    return clusterOrderStep({ id: this.#request.owner.id, timeoutS: this.#desired.timeout_s }, order);
  }
}
