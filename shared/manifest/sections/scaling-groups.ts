import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import { clusterOrderStep, type ElasticOrder } from "#shared/elastic/action-job-specs.ts";
import { exactSize } from "#shared/elastic/resize-calculation.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import {
  defineScalingGroup,
  describeScalingGroup,
  groupCreation,
  instanceTemplateOf,
  maskedScalingGroup,
  namedBindings,
  ownedId,
  policyCreation,
  profileCreation,
  SCALING_GROUP_DEFAULTS,
  type ScalingGroup,
} from "#shared/manifest/scaling-group-spec.ts";
import { compact, diff, isSame, sortedMap, stepsOf, type Section } from "#shared/manifest/section.ts";
import { requireReferences, shortImageName } from "#shared/manifest/workload-references.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic-clusters.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { profileSpecOf } from "#shared/manifest/group-template.ts";

const KIND = "scaling group";

/** The Senlin API allows several clusters of one name. A manifest cannot describe those, and leaves them alone. */
const clustersByName = ({ elasticClusters }: Readonly<RegistryState>) =>
  Map.groupBy(elasticClusters.values(), ({ name }) => name);

function planGroup(draft: Draft, name: string, spec: ScalingGroupSpec): void {
  const { view, state, options } = draft;
  const path = ["scaling_groups", name];
  const [existing, ...others] = clustersByName(state).get(name) ?? [];
  if (others.length > 0) throw invalid(path, "several scaling groups have this name");
  const before = existing === undefined ? null : describeScalingGroup(draft.before, existing);
  const desired = defineScalingGroup(view, path, spec, before);
  const outdated = existing === undefined ? 0 : countOutdated(state, existing);
  const fields = [
    ...(before === null
      ? diff(null, compact(desired, SCALING_GROUP_DEFAULTS), () => maskedScalingGroup(desired))
      : diff(before, desired, maskedScalingGroup)),
    ...(outdated === 0 ? [] : [{ field: "instances of an unfinished update", from: outdated, to: 0 }]),
  ];
  if (fields.length === 0) return;
  const template = instanceTemplateOf(view, desired);
  if (typeof template === "string") throw invalid([...path, desired.profile ? "profile" : "image"], template);
  requireReferences(view, path, desired.env, draft.newDatabases);
  const id = existing?.id ?? options.newUuid();
  const plan = new GroupPlan(draft, { id, name, by: options.by }, desired);
  const steps =
    existing === undefined || before === null ? plan.creation() : plan.change(existing, before, outdated > 0);
  const needsForce = nodesOfCluster(state, id).some(
    ({ instance }) => state.instances.get(instance)?.disks.length,
  );
  draft.add({ action: existing ? "change" : "create", kind: KIND, name, fields, path, steps, needsForce });
  removeUnusedSpecs(draft, id);
}

/** Counts the instances that a failed update has left on another of the cluster's own profiles. */
function countOutdated(state: Readonly<RegistryState>, { id, profile: current }: ElasticCluster): number {
  return nodesOfCluster(state, id).filter((node) => {
    const profile = state.profiles.get(node.profile);
    return profile !== undefined && profile.id !== current && profile.id === ownedId(id, profile);
  }).length;
}

class GroupPlan {
  readonly #draft: Draft;
  readonly #owner: Parameters<typeof groupCreation>[0];
  readonly #desired: ScalingGroup;

  constructor(draft: Draft, owner: Parameters<typeof groupCreation>[0], desired: ScalingGroup) {
    this.#draft = draft;
    this.#owner = owner;
    this.#desired = desired;
  }

  /** The cluster starts empty, so that its policies govern the placement of its first instances. */
  creation(): readonly StepSpec[] {
    const empty = groupCreation(this.#owner, { ...this.#desired, size: 0, min: 0 });
    const policies = Object.keys(this.#desired.policies).flatMap((name) => this.#attach(name));
    return [...stepsOf(empty), this.#order({ what: "fill" }), ...policies, this.#resize()];
  }

  /** Shrinks before an update and grows after it, so that no instance is replaced needlessly. */
  change(existing: ElasticCluster, before: ScalingGroup, hasOutdated: boolean): readonly StepSpec[] {
    const desired = this.#desired;
    const { metadata, config, timeout_s, size, min, max } = desired;
    const { id } = existing;
    const isNewProfile = !isSame(profileSpecOf(before), profileSpecOf(desired));
    const creation = profileCreation(this.#owner, desired);
    const profile = isNewProfile ? creation.id : existing.profile;
    const update = [
      ...stepsOf(this.#draft.state.profiles.has(profile) ? [] : [creation]),
      this.#order({ what: "update", changes: { profile }, profileOnly: false, rolling: true }),
    ];
    const resize = isSame([before.size, before.min, before.max], [size, min, max]) ? [] : [this.#resize()];
    const bound = namedBindings(this.#draft.view, existing);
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
    const { state, options } = this.#draft;
    const creation = policyCreation(this.#owner, name, spec);
    return [
      ...stepsOf(state.policies.has(creation.id) ? [] : [creation]),
      this.#order({
        what: "attach_policy",
        policy: creation.id,
        binding: options.newUuid(),
        enabled: spec.enabled ?? true,
      }),
    ];
  }

  #resize(): StepSpec {
    const { size, min, max } = this.#desired;
    return this.#order({ what: "resize", wish: { ...exactSize(size), minSize: min, maxSize: max ?? -1 } });
  }

  #order(order: ElasticOrder): StepSpec {
    return clusterOrderStep({ id: this.#owner.id, timeoutS: this.#desired.timeout_s }, order);
  }
}

/** Deletes the profiles and policies that were made for a cluster and that nothing uses any more. */
function removeUnusedSpecs(draft: Draft, cluster: string): void {
  const { profiles, policies, elasticClusters, elasticNodes } = draft.state;
  const used = new Set([
    ...[...elasticClusters.values(), ...elasticNodes.values()].map(({ profile }) => profile),
    ...elasticClusters.values().flatMap((one) => one.policies.map(({ policy }) => policy)),
  ]);
  const unused = (all: typeof policies) =>
    [...all.values()].filter((one) => !used.has(one.id) && one.id === ownedId(cluster, one));
  draft.extendLastStage([
    ...unused(profiles).map(({ id }) => ({ type: "profile.delete", id }) as const),
    ...unused(policies).map(({ id }) => ({ type: "policy.delete", id }) as const),
  ]);
}

export const scalingGroupsSection: Section = {
  key: "scaling_groups",
  export({ view, showsSecrets, notes }) {
    const { registry } = view;
    const all = [...clustersByName(registry)];
    const repeated = all.flatMap(([name, clusters]) => (clusters.length > 1 ? [name] : []));
    if (repeated.length > 0)
      notes.push(`Scaling groups that share a name are omitted: ${formatNameList(repeated)}.`);
    if (registry.receivers.size > 0 || registry.elasticNodes.values().some(({ cluster }) => cluster === null))
      notes.push("Senlin receivers, and Senlin nodes outside a scaling group, are omitted.");
    const entries = all.flatMap(([name, [cluster, other]]) => {
      if (cluster === undefined || other !== undefined) return [];
      const group = describeScalingGroup(view, cluster);
      const image = group.image && shortImageName(view, group.image);
      const shown = { ...(showsSecrets ? group : maskedScalingGroup(group)), image };
      return [[name, compact(shown, SCALING_GROUP_DEFAULTS)] as const];
    });
    return sortedMap(entries);
  },
  *apply(draft, { scaling_groups: groups = {} }) {
    for (const [name, spec] of Object.entries(groups)) yield planGroup(draft, name, spec);
  },
  *prune(draft, { scaling_groups: groups = {} }) {
    for (const [name, [cluster, other]] of clustersByName(draft.state)) {
      if (cluster === undefined || other !== undefined || Object.hasOwn(groups, name)) continue;
      const steps = [clusterOrderStep(cluster, { what: "delete", isForced: false })];
      draft.add({ action: "delete", kind: KIND, name, fields: [], path: ["scaling_groups"], steps });
      yield removeUnusedSpecs(draft, cluster.id);
    }
  },
};
