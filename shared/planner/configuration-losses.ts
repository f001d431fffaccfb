import { formatNameList } from "#shared/lib/human-readable-format.ts";
import {
  distinctLosses,
  identifiedBy,
  requestedLoss,
  sideEffectLoss,
  type Loss,
} from "#shared/model/data-loss-warning.ts";
import { hasPassword, usersByUid } from "#shared/registry/queries/users.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { settingLosses, type IsOverridden } from "./setting-losses.ts";

type State = Readonly<RegistryState>;

/** Returns what is lost through the settings, users, images and secrets in which two states differ. */
export function configurationLosses(before: State, after: State, isOverridden: IsOverridden): Loss[] {
  const images = before.images.keys().filter((id) => !after.images.has(id));
  const secrets = before.secrets.values().filter(({ name }) => !after.secrets.has(name));
  return [
    ...distinctLosses(settingLosses(before, after, isOverridden)),
    ...lockoutLosses(before, after),
    ...images.map((id) =>
      requestedLoss("data", `Image ${id} is deleted, with the files that no other image has.`),
    ),
    ...secrets.map(({ name, changedAt }) =>
      identifiedBy(requestedLoss("data", `Secret ${name} is deleted with its value.`), name, changedAt),
    ),
  ];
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
