import { Type } from "typebox";

import {
  SCALING_NAME_CHARS_MAX,
  FREE_FORM_CHARS_MAX,
  PROFILE_SPEC_CHARS_MAX,
  SPECS_MAX,
} from "#shared/registry/limits.ts";
import { UserName, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { FreeForm } from "#shared/registry/records/profile-and-policy.ts";
import { done, refuse, recordSet, recordDeleted, type Refused } from "./result-types.ts";
import { rule } from "./define-command.ts";

export const ScalingName = Type.String({ minLength: 1, maxLength: SCALING_NAME_CHARS_MAX });
const CreateFields = {
  id: Uuid,
  name: ScalingName,
  /** The profile's or policy's `type`, renamed because `type` identifies the command. */
  kind: Type.String({ minLength: 1, maxLength: 128 }),
  spec: FreeForm,
  by: UserName,
};

const createProfile = rule(
  { ...CreateFields, metadata: FreeForm },
  ({ profiles }, { id, name, kind, spec, metadata, by }, { at }) => {
    const specMax = PROFILE_SPEC_CHARS_MAX;
    const error = checkFreeFormSize({ spec }, specMax) ?? checkFreeFormSize({ metadata });
    if (error !== null) return error;
    if (profiles.has(id)) return refuse("elastic_refused", { reason: `there is a profile ${id} already` });
    if (profiles.size >= SPECS_MAX) return refuse("limit_reached", { what: "profiles", limit: SPECS_MAX });
    profiles.set(id, { id, name, type: kind, spec, metadata, by, createdAt: at, updatedAt: null });
    return done([recordSet("profiles", id)]);
  },
);

const updateProfile = rule(
  { id: Uuid, name: Type.Optional(ScalingName), metadata: Type.Optional(FreeForm) },
  ({ profiles }, { id, name, metadata }, { at }) => {
    const existing = profiles.get(id);
    if (existing === undefined) return refuse("not_found", { what: `the profile ${id}` });
    const error = checkFreeFormSize({ metadata });
    if (error !== null) return error;
    profiles.set(id, {
      ...existing,
      name: name ?? existing.name,
      metadata: metadata ?? existing.metadata,
      updatedAt: at,
    });
    return done([recordSet("profiles", id)]);
  },
);

const deleteProfile = rule({ id: Uuid }, ({ profiles, scalingGroups, groupNodes }, { id }) => {
  const users = [...scalingGroups.values(), ...groupNodes.values()];
  const isStable = scalingGroups.values().some(({ desiredState }) => desiredState?.stable?.profile === id);
  if (isStable || users.some(({ profile }) => profile === id))
    return refuse("elastic_in_use", { what: `the profile ${id}`, by: "some clusters and/or nodes" });
  if (!profiles.delete(id)) return refuse("not_found", { what: `the profile ${id}` });
  return done([recordDeleted("profiles", id)]);
});

const createPolicy = rule(CreateFields, ({ policies }, { id, name, kind, spec, by }, { at }) => {
  const error = checkFreeFormSize({ spec });
  if (error !== null) return error;
  if (policies.has(id)) return refuse("elastic_refused", { reason: `there is a policy ${id} already` });
  if (policies.size >= SPECS_MAX) return refuse("limit_reached", { what: "policies", limit: SPECS_MAX });
  policies.set(id, { id, name, type: kind, spec, by, createdAt: at, updatedAt: null });
  return done([recordSet("policies", id)]);
});

const renamePolicy = rule({ id: Uuid, name: ScalingName }, ({ policies }, { id, name }, { at }) => {
  const existing = policies.get(id);
  if (existing === undefined) return refuse("not_found", { what: `the policy ${id}` });
  policies.set(id, { ...existing, name, updatedAt: at });
  return done([recordSet("policies", id)]);
});

const deletePolicy = rule({ id: Uuid }, ({ policies, scalingGroups }, { id }) => {
  for (const cluster of scalingGroups.values()) {
    if (cluster.policies.some(({ policy }) => policy === id))
      return refuse("elastic_in_use", { what: `the policy ${id}`, by: "some clusters" });
  }
  if (!policies.delete(id)) return refuse("not_found", { what: `the policy ${id}` });
  return done([recordDeleted("policies", id)]);
});

export const profileRules = {
  "profile.create": createProfile,
  "profile.update": updateProfile,
  "profile.delete": deleteProfile,
  "policy.create": createPolicy,
  "policy.rename": renamePolicy,
  "policy.delete": deletePolicy,
};

export function checkFreeFormSize(
  values: Readonly<Record<string, unknown>>,
  charsMax = FREE_FORM_CHARS_MAX,
): Refused | null {
  for (const [what, value] of Object.entries(values)) {
    if (value !== undefined && JSON.stringify(value).length > charsMax)
      return refuse("too_large", { what, limit_bytes: charsMax });
  }
  return null;
}
