import { Type } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { GROUP_NAME_CHARS_MAX, GROUPS_MAX, MEMBERS_MAX, REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { groupByUuid, groupOf } from "#shared/registry/queries/host-groups.ts";
import { validateInstancePolicies } from "#shared/registry/queries/instance-policy.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { Peer, Uuid, Tags, sortedTags } from "#shared/registry/records/shared-field-schemas.ts";
import { AllocPolicy, type HostGroup } from "#shared/registry/records/host-group.ts";
import {
  HostParameterOverrides,
  InstancePolicyOverrides,
  omitEmpty,
} from "#shared/registry/records/instance-policy.ts";
import { disconnectGroup } from "./network.ts";
import { done, refuse, recordSet, recordDeleted, type Refused } from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Group names are stricter than tags because they appear in URL paths. */
const GroupName = Type.String({ minLength: 1, maxLength: GROUP_NAME_CHARS_MAX, pattern: "^[\\w.-]+$" });

const Details = {
  alloc_policy: Type.Optional(AllocPolicy),
  tags: Type.Optional(Tags),
  /** `instance_policy` and `host_parameters` replace all existing overrides; an empty object clears them. */
  instance_policy: Type.Optional(InstancePolicyOverrides),
  host_parameters: Type.Optional(HostParameterOverrides),
};

const createGroup = rule(
  { uuid: Uuid, name: GroupName, ...Details },
  (state, { uuid, name, alloc_policy = "preferred", tags = [], ...own }, { at }) => {
    if (state.groups.has(uuid)) return refuse("group_exists", { name: uuid });
    const holder = groupNamed(state, name);
    if (holder !== undefined) return refuse("group_exists", { name, uuid: holder.uuid });
    if (state.groups.size >= GROUPS_MAX) {
      return refuse("limit_reached", { what: "host groups", limit: GROUPS_MAX });
    }
    const error = validateGroupPolicy(state, own.instance_policy);
    if (error !== null) return error;
    state.groups.set(uuid, {
      uuid,
      name,
      allocPolicy: alloc_policy,
      tags: sortedTags(tags),
      createdAt: at,
      changedAt: at,
      ...omitEmpty({ instancePolicy: own.instance_policy, hostParameters: own.host_parameters }),
    });
    return done([recordSet("groups", uuid)]);
  },
);

const updateGroup = rule(
  { uuid: Uuid, name: Type.Optional(GroupName), ...Details },
  (state, { uuid, name, alloc_policy, tags, ...own }, { at }) => {
    const found = groupByUuid(state, uuid);
    if (found === undefined) return refuse("group_not_found", { group: uuid });
    const error = validateGroupPolicy(state, own.instance_policy);
    if (error !== null) return error;
    const { instancePolicy, hostParameters, ...existing } = found;
    const holder = name === undefined ? undefined : groupNamed(state, name);
    if (holder !== undefined && holder.uuid !== uuid)
      return refuse("group_exists", { name: holder.name, uuid: holder.uuid });
    const changed: HostGroup = {
      ...existing,
      name: name ?? existing.name,
      allocPolicy: alloc_policy ?? existing.allocPolicy,
      tags: tags === undefined ? existing.tags : sortedTags(tags),
      ...omitEmpty({
        instancePolicy: own.instance_policy ?? instancePolicy,
        hostParameters: own.host_parameters ?? hostParameters,
      }),
    };
    if (canonicalJson(changed) === canonicalJson(found)) return done([]);
    state.groups.set(uuid, { ...changed, changedAt: at });
    return done([recordSet("groups", uuid)]);
  },
);

const deleteGroup = rule({ uuid: Uuid }, (state, { uuid }) => {
  const existing = groupByUuid(state, uuid);
  if (existing === undefined) return refuse("group_not_found", { group: uuid });
  const members = membersByUid(state).filter((member) => groupOf(state, member)?.uuid === uuid);
  if (members.length > 0) {
    const names = members.slice(0, REFUSAL_NAMES_MAX).map(({ name }) => name);
    return refuse("group_in_use", { group: existing.name, members: names });
  }
  const networks = disconnectGroup(state, uuid);
  if (!state.groups.delete(uuid)) return done(networks);
  return done([recordDeleted("groups", uuid), ...networks]);
});

/** Moves hosts into a host group atomically. */
const assignMembers = rule(
  { uuid: Uuid, members: Type.Array(Peer, { maxItems: MEMBERS_MAX }) },
  (state, { uuid, members }) => {
    if (groupByUuid(state, uuid) === undefined) return refuse("group_not_found", { group: uuid });
    const peers = [...new Set(members)];
    const missing = peers.find((peer) => !state.members.has(peer));
    if (missing !== undefined) return refuse("member_not_found", { peer: missing });
    const moved = peers.flatMap((peer) => {
      const existing = state.members.get(peer);
      if (existing === undefined || groupOf(state, existing)?.uuid === uuid) return [];
      const { group: _before, ...others } = existing;
      // A group without a record is the implicit default group, so clear the member's `group`.
      state.members.set(peer, state.groups.has(uuid) ? { ...others, group: uuid } : others);
      return [peer];
    });
    return done(moved.map((peer) => recordSet("members", peer)));
  },
);

export const groupRules = {
  "group.create": createGroup,
  "group.update": updateGroup,
  "group.delete": deleteGroup,
  "group.assign": assignMembers,
};

function groupNamed(state: RegistryState, name: string): HostGroup | undefined {
  return state.groups.values().find((group) => group.name === name);
}

function validateGroupPolicy(state: RegistryState, policy?: InstancePolicyOverrides): Refused | null {
  if (policy === undefined) return null;
  const cluster = state.cluster?.instancePolicy ?? {};
  const reason = validateInstancePolicies(state, { cluster, group: policy });
  return reason === null ? null : refuse("policy_refused", { reason });
}
