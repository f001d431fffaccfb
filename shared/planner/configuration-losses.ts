import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import {
  distinctLosses,
  identifiedBy,
  requestedLoss,
  sideEffectLoss,
  type Loss,
} from "#shared/model/data-loss-warning.ts";
import { describeReference, type Reference } from "#shared/model/references.ts";
import { findReferences } from "#shared/instances/image-and-secret-references.ts";
import { hasPassword, usersByUid } from "#shared/registry/queries/users.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { authorityReplacementLosses } from "./authority-losses.ts";
import { settingLosses, type IsOverridden } from "./setting-losses.ts";

type State = Readonly<RegistryState>;

/** Returns what is lost through the settings, users, CA, images and secrets in which `after` differs from the cluster. */
export function configurationLosses(view: ClusterView, after: State, isOverridden: IsOverridden): Loss[] {
  const before = view.registry;
  return [
    ...distinctLosses(settingLosses(before, after, isOverridden)),
    ...lockoutLosses(before, after),
    ...authorityReplacementLosses(before, after),
    ...removalLosses(view, after),
  ];
}

function removalLosses({ registry: before, membership }: ClusterView, after: State): Loss[] {
  const images = [...before.images.keys()].filter((id) => !after.images.has(id));
  const secrets = [...before.secrets.values()].filter(({ name }) => !after.secrets.has(name));
  if (images.length + secrets.length === 0) return [];
  const references = findReferences({ registry: { ...after, images: before.images }, membership });
  return [
    ...images.map((id) =>
      removalLoss(
        `Image ${id} is deleted, with the files that no other image has.`,
        references.images.get(id),
      ),
    ),
    ...secrets.map(({ name, changedAt }) => {
      const loss = removalLoss(`Secret ${name} is deleted with its value.`, references.secrets.get(name));
      return identifiedBy(loss, name, changedAt, ...(references.secrets.get(name) ?? []));
    }),
  ];
}

function removalLoss(text: string, references: readonly Reference[] = []): Loss {
  if (references.length === 0) return requestedLoss("data", text);
  return identifiedBy(
    requestedLoss("data", `${text} That breaks ${formatNameList(references.map(describeReference))}.`),
    text,
    ...references,
  );
}

function lockoutLosses(before: State, after: State): Loss[] {
  const former = administratorsWithPassword(before);
  if (former.length === 0 || administratorsWithPassword(after).length > 0) return [];
  return [
    sideEffectLoss(
      `No administrator but ${formatNameList(former)} has a password. None can log in until root on a host runs \`muster users password\`.`,
    ),
  ];
}

function administratorsWithPassword(state: State): readonly string[] {
  return usersByUid(state).flatMap((user) => (user.role === "admin" && hasPassword(user) ? user.name : []));
}
