import type { Manifest } from "#shared/contract/manifest.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { awaitReferencesStep } from "#shared/instances/before-release-plans.ts";
import { anySchedulableHost } from "#shared/instances/cluster-view.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import { isSet } from "#shared/model/instance-fields.ts";
import { addressTargetOf } from "#shared/registry/queries/addresses.ts";
import {
  possibleAddressesOf,
  usersOfAddresses,
  usersOfNames,
} from "#shared/registry/queries/workload-references.ts";
import type { Stage } from "#shared/registry/records/job.ts";
import { invalid, type Draft } from "./draft.ts";
import { planInstance } from "./sections/instances.ts";
import { planGroup } from "./sections/scaling-groups.ts";
import { ambiguousName } from "./address-targets.ts";
import { isDatabaseName } from "#shared/registry/queries/databases.ts";

// Orders a manifest's instances and scaling groups. A target comes before the users of its address, and a workload with
// `before_release` before the others with its image. Otherwise they keep the order of the file.

/** After this long, a workload starts although its target accepts no connections. */
const TARGET_WAIT_MS = 120_000;

interface Workload {
  readonly name: string;
  readonly isGroup: boolean;
  readonly spec: Pick<InstanceSpec, "image" | "env" | "uses" | "before_release">;
  readonly plan: () => Steps<void>;
}

export function* applyWorkloads(
  draft: Draft,
  { instances = {}, scaling_groups: groups = {} }: Manifest,
): Steps<void> {
  const all: readonly Workload[] = [
    ...Object.entries(instances).map(([name, spec]) => ({
      name,
      spec,
      isGroup: false,
      *plan() {
        yield planInstance(draft, name, spec);
      },
    })),
    ...Object.entries(groups).map(([name, spec]) => ({
      name,
      spec,
      isGroup: true,
      plan: () => planGroup(draft, name, spec),
    })),
  ];
  for (const { name, isGroup, spec } of all)
    (isGroup ? draft.listedGroups : draft.listedInstances).set(name, spec.image);
  const byName = new Map(all.map((one) => [one.name, one]));
  const targetsOf = ({ spec }: Workload) =>
    possibleAddressesOf(spec).flatMap((name) => byName.get(name) ?? []);
  const exists = ({ name }: Workload): boolean => addressTargetOf(draft.before.registry, name) !== null;
  const hasCommand = ({ spec }: Workload): boolean => isSet(spec.before_release);
  const imageOf = ({ spec }: Workload): string => pinImage(draft.view, spec.image ?? "").system;
  const prerequisitesOf = (one: Workload): readonly Workload[] =>
    targetsOf(one).filter(
      (target) =>
        !(hasCommand(one) && !hasCommand(target) && exists(target) && imageOf(target) === imageOf(one)),
    );
  const starting = new Set<Workload>();
  for (const one of inPostorder([...all.filter(hasCommand), ...all], prerequisitesOf)) {
    const at = draft.stages.length;
    yield* one.plan();
    if (draft.stages.length > at) {
      // `before_release` waits by itself. Workloads that use each other would wait in vain.
      const awaited = (hasCommand(one) ? [] : targetsOf(one)).filter(
        (target) => starting.has(target) && !inPostorder([target], targetsOf).includes(one),
      );
      draft.stages.splice(at, 0, ...waitStages(draft, one, awaited));
      // A group keeps serving while it is changed.
      if (!one.isGroup || !exists(one)) starting.add(one);
    }
    yield;
  }
}

/** Lists each node after those that it needs, as far as cycles allow. */
function inPostorder<T>(roots: readonly T[], needsOf: (node: T) => readonly T[]): readonly T[] {
  const [seen, order] = [new Set<T>(), [] as T[]];
  const visit = (node: T): void => {
    if (seen.has(node)) return;
    seen.add(node);
    for (const needed of needsOf(node)) visit(needed);
    order.push(node);
  };
  for (const root of roots) visit(root);
  return order;
}

function waitStages({ view }: Draft, { name }: Workload, targets: readonly Workload[]): readonly Stage[] {
  const addresses = [...new Set(targets.map((one) => one.name))];
  if (addresses.length === 0) return [];
  const host = anySchedulableHost(view);
  if (host === undefined) return [];
  const step = awaitReferencesStep(host, { name, addresses, databases: [], timeout_ms: TARGET_WAIT_MS });
  return [{ text: `wait for ${formatNameList(addresses)}`, steps: [{ ...step, lenient: true }] }];
}

/** Throws if the manifest deletes a workload whose address a remaining one uses, or gives a name in `uses` a second meaning. */
export function requireTargetsStay({ before, state, newDatabases }: Draft): void {
  for (const name of usersOfNames(state).keys()) {
    const [target, isNew] = [addressTargetOf(state, name), addressTargetOf(before.registry, name) === null];
    if (target !== null && (newDatabases.has(name) || (isNew && isDatabaseName(state, name))))
      throw invalid(
        [isNew ? ("group" in target ? "scaling_groups" : "instances") : "databases", name],
        ambiguousName(name),
      );
  }
  for (const [name, users] of usersOfAddresses(state)) {
    const former = addressTargetOf(before.registry, name);
    if (former !== null && addressTargetOf(state, name) === null)
      throw invalid(
        ["group" in former ? "scaling_groups" : "instances"],
        `cannot delete ${name}: its address is used by ${formatNameList(users)}`,
      );
  }
}
