import { passwordMinLengthOf } from "#shared/cluster/bootstrap/validate-credential-format.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import { areEquivalentNames } from "#shared/lib/name-matching.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import {
  compact,
  diff,
  isSame,
  sortedMap,
  stepsOf,
  tagCommands,
  type Section,
} from "#shared/manifest/section.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { allGroups, groupOf } from "#shared/registry/queries/host-groups.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { CLUSTER_SCOPE, groupScope, hostScope } from "#shared/registry/queries/settings.ts";
import {
  COPY_AFTER_MS_DEFAULT,
  SETTINGS_DEFAULT,
  type ClusterInfo,
} from "#shared/registry/records/cluster.ts";
import type { HostGroup } from "#shared/registry/records/host-group.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { sortedTags } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { exportSettings, planSettings, type ScopedSettings } from "./settings.ts";

type State = Readonly<RegistryState>;

function describeCluster(cluster: Partial<ClusterInfo> | null) {
  const { settings = SETTINGS_DEFAULT, passwordMinLength, tags = [] } = cluster ?? {};
  return {
    candidate_pool_size: settings.candidatePoolSize,
    failed_after_ms: settings.failedAfterMs,
    repair_policy: settings.repairPolicy,
    automatic_failover: settings.automaticFailover ?? true,
    copy_after_ms: settings.copyAfterMs ?? COPY_AFTER_MS_DEFAULT,
    password_min_length: passwordMinLengthOf(passwordMinLength),
    instance_policy: cluster?.instancePolicy ?? {},
    host_parameters: cluster?.hostParameters ?? {},
    tags,
  };
}

export const clusterSection: Section = {
  key: "cluster",
  export: ({ view }) => compact(describeCluster(view.registry.cluster), describeCluster(null)),
  *apply(draft, { cluster: given }) {
    if (given === undefined) return;
    const before = describeCluster(draft.state.cluster);
    const { tags: givenTags, ...values } = {
      ...(draft.options.prunes ? describeCluster(null) : before),
      ...given,
    };
    values.password_min_length = passwordMinLengthOf(values.password_min_length);
    const tags = sortedTags(givenTags);
    const fields = diff(before, { ...values, tags });
    const steps = stepsOf([
      { type: "cluster.configure", ...values },
      ...tagCommands({ of: "cluster", id: "" }, before.tags, tags),
    ]);
    if (fields.length > 0)
      draft.add({ action: "change", kind: "cluster", name: "", fields, path: ["cluster"], steps });
    yield;
  },
};

function describeGroup({
  allocPolicy = "preferred",
  tags = [],
  instancePolicy = {},
  hostParameters = {},
}: Partial<HostGroup>) {
  return {
    alloc_policy: allocPolicy,
    instance_policy: instancePolicy,
    host_parameters: hostParameters,
    tags,
  };
}

/** Includes the default group even while no host is in it. */
export function findGroup(state: State, name: string): HostGroup | undefined {
  return [...allGroups(state), groupOf(state, {})].find((one) => one?.name === name);
}

export const groupsSection: Section = {
  key: "groups",
  export({ view: { registry } }) {
    const entries = allGroups(registry).map((group) => {
      const settings = exportSettings(registry, groupScope(group.uuid));
      return [group.name, compact({ ...describeGroup(group), settings }, describeGroup({}))] as const;
    });
    return sortedMap(entries.filter(([name, spec]) => name !== "default" || Object.keys(spec).length > 0));
  },
  *apply(draft, { groups = {} }) {
    for (const [name, { settings: _settings, tags = [], ...given }] of Object.entries(groups)) {
      const existing = findGroup(draft.state, name);
      const desired = { ...describeGroup({}), ...given, tags: sortedTags(tags) };
      const common = { kind: "group", name, path: ["groups", name] };
      if (existing === undefined) {
        const steps = stepsOf([{ type: "group.create", uuid: draft.options.newUuid(), name, ...desired }]);
        draft.add({ ...common, action: "create", fields: diff(describeGroup({}), desired), steps });
      } else if (!isSame(describeGroup(existing), desired)) {
        const steps = stepsOf([{ type: "group.update", uuid: existing.uuid, ...desired }]);
        draft.add({ ...common, action: "change", fields: diff(describeGroup(existing), desired), steps });
      }
      yield;
    }
  },
  *prune(draft, { groups = {} }) {
    const fallback = groupOf(draft.state, {});
    for (const { uuid, name } of allGroups(draft.state)) {
      if (Object.hasOwn(groups, name) || uuid === fallback?.uuid) continue;
      const steps = stepsOf([{ type: "group.delete", uuid }]);
      draft.add({ action: "delete", kind: "group", name, fields: [], path: ["groups"], steps });
      yield;
    }
  },
};

function describeHost(state: State, member: Partial<Member>) {
  return {
    group: groupOf(state, member)?.name ?? "",
    host_parameters: member.hostParameters ?? {},
    tags: member.tags ?? [],
  };
}

export const findHost = (state: State, name: string): Member | undefined =>
  membersByUid(state).find((one) => areEquivalentNames(one.name, name));

/** The hosts that the manifest lists and, when pruning, the others with an empty description. */
function describedHosts({ state, options }: Draft, { hosts }: Manifest) {
  return membersByUid(state).flatMap((member) => {
    const listed = Object.entries(hosts ?? {}).find(([name]) => areEquivalentNames(member.name, name));
    if (listed !== undefined) return [{ member, path: ["hosts", listed[0]], spec: listed[1] }];
    return options.prunes && hosts !== undefined ? [{ member, path: ["hosts"], spec: {} }] : [];
  });
}

/** A manifest only describes hosts. They join and leave by their own commands. */
export const hostsSection: Section = {
  key: "hosts",
  export({ view: { registry } }) {
    const entries = membersByUid(registry).map((member) => {
      const settings = exportSettings(registry, hostScope(member.uid));
      return [
        member.name,
        compact({ ...describeHost(registry, member), settings }, describeHost(registry, {})),
      ] as const;
    });
    return sortedMap(entries.filter(([, spec]) => Object.keys(spec).length > 0));
  },
  *apply(draft, manifest) {
    const { state } = draft;
    for (const name of Object.keys(manifest.hosts ?? {}))
      if (findHost(state, name) === undefined)
        draft.notes.push(`Host ${name} is not in the cluster; apply again after it has joined.`);
    for (const { member, path, spec } of describedHosts(draft, manifest)) {
      const { peer } = member;
      const { settings: _settings, tags = [], ...given } = spec;
      const before = describeHost(state, member);
      const desired = { ...describeHost(state, {}), ...given, tags: sortedTags(tags) };
      const group = findGroup(state, desired.group);
      if (group === undefined) throw invalid([...path, "group"], `the group ${desired.group} does not exist`);
      const all: readonly Command[] = [
        { type: "group.assign", uuid: group.uuid, members: [peer] },
        { type: "member.set_host_parameters", peer, host_parameters: desired.host_parameters },
        ...tagCommands({ of: "member", id: peer }, before.tags, desired.tags),
      ];
      const fields = diff(before, desired);
      if (fields.length > 0)
        draft.add({ action: "change", kind: "host", name: member.name, fields, path, steps: stepsOf(all) });
      yield;
    }
  },
};

/** Plans the settings of the cluster, its groups and its hosts together, as one revision. */
export const settingsSection: Section = {
  key: "settings",
  export: ({ view }) => exportSettings(view.registry, CLUSTER_SCOPE),
  *apply(draft, manifest) {
    const { settings, groups } = manifest;
    const ofGroups = allGroups(draft.state).flatMap(({ uuid, name }): ScopedSettings[] => {
      if (groups === undefined || !(Object.hasOwn(groups, name) || draft.options.prunes)) return [];
      return [{ scope: groupScope(uuid), path: ["groups", name], values: groups[name]?.settings ?? {} }];
    });
    const ofHosts = describedHosts(draft, manifest).map(({ member, path, spec }) => ({
      scope: hostScope(member.uid),
      path,
      values: spec.settings ?? {},
    }));
    const own = settings === undefined ? [] : [{ scope: CLUSTER_SCOPE, path: [], values: settings }];
    planSettings(draft, [...own, ...ofGroups, ...ofHosts]);
    yield;
  },
};
