import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { isStandalone } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { GroupRelease } from "#shared/registry/records/group-release.ts";
import { OPTION_NAMES, type Instance } from "#shared/registry/records/instance.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { groupReasonOf } from "#shared/scaling-groups/plain-reasons.ts";
import {
  because,
  changedFields,
  renamed,
  type Describer,
  type Describers,
  type EntryView,
} from "./describer.ts";

const INSTANCE_FIELDS = {
  ...Object.fromEntries(OPTION_NAMES.map((name) => [name, name])),
  memory: "memory",
  vcpus: "vcpus",
  disks: "disks",
  nics: "nics",
  params: "params",
  health: "health",
  https: "https",
  tags: "tags",
  autoBalance: "auto_balance",
  backupIntervalH: "backup_interval_h",
  diskTemplate: "disk_template",
};

/** A group's instances are described by their nodes, except where they run. */
const instances: Describer<Instance> = {
  created(instance, { state }) {
    const { name, host } = instance;
    const where = host === null ? "" : ` on ${nameOf(state, host)}`;
    const owner = runOwnerOf(instance);
    if (owner?.kind === "release") return [`${owner.name}: before_release runs as ${name}${where}`];
    return [isStandalone(instance) && `instance ${name} was created${where}`];
  },
  changed(before, after, { state }) {
    if (runOwnerOf(after) !== undefined || after.deleting) return [];
    const group = state.scalingGroups.get(groupNodeOf(state, after.uuid)?.cluster ?? "");
    const subject = `${group === undefined ? "" : `${group.name}: `}instance ${after.name}`;
    const from = before.host ?? before.former;
    const moved =
      after.host !== null &&
      after.host !== from &&
      `${subject} ${from === null ? "was placed on" : `moved from ${nameOf(state, from)} to`} ${nameOf(state, after.host)}`;
    if (!isStandalone(after)) return [moved];
    const outcomes = { up: "was started", down: "was stopped", offline: "was taken offline" };
    return [
      renamed("instance", before, after),
      moved,
      changedFields(subject, before, after, INSTANCE_FIELDS),
      before.installed === after.installed
        ? before.system !== after.system && `${subject} now runs the image ${after.system}`
        : `${subject} was reinstalled with the image ${after.system}`,
      before.wanted === after.wanted
        ? before.restarted !== after.restarted && `${subject} was restarted`
        : `${subject} ${outcomes[after.wanted]}`,
    ];
  },
  deleted: (instance) => [isStandalone(instance) && `instance ${instance.name} was deleted`],
};

function subjectOf({ name, cluster }: GroupNode, { state }: EntryView): string | null {
  const group = state.scalingGroups.get(cluster ?? "");
  return cluster === null
    ? `instance ${name}`
    : group === undefined
      ? null
      : `${group.name}: instance ${name}`;
}

const nodeFailure = (node: GroupNode, entry: EntryView) =>
  node.status === "error" && because(`${subjectOf(node, entry)} failed`, node.reason);

const groupNodes: Describer<GroupNode> = {
  created: (node, entry) => [nodeFailure(node, entry)],
  changed(before, after, entry) {
    const { state } = entry;
    const subject = subjectOf(after, entry);
    const host = state.instances.get(after.instance)?.host;
    const replaced = before.name !== after.name && `${subjectOf(before, entry)} is replaced by ${after.name}`;
    if (subject === null || before.status === after.status) return [replaced];
    return [
      replaced,
      after.status === "active" && `${subject} is ready${host ? ` on ${nameOf(state, host)}` : ""}`,
      after.status === "warning" && because(`${subject} is not running`, after.reason),
      nodeFailure(after, entry),
    ];
  },
  deleted(node, entry) {
    const subject = subjectOf(node, entry);
    return [subject !== null && `${subject} was removed`];
  },
};

const GROUP_FIELDS = {
  minSize: "min",
  maxSize: "max",
  timeoutS: "timeout_s",
  metadata: "metadata",
  config: "config",
  policies: "port or policies",
  update: "update",
  https: "https",
  isExclusive: "exclusive",
  restart: "restart",
  autoReplace: "auto_replace",
  whenAllUnhealthy: "when_all_unhealthy",
};

function settingsOf({ desiredState, policies, ...group }: ScalingGroup): Readonly<Record<string, unknown>> {
  const { update = {}, ...desired } = desiredState ?? {};
  return { ...desired, ...group, update, policies: policies.map(({ policy, enabled }) => [policy, enabled]) };
}

const scalingGroups: Describer<ScalingGroup> = {
  created: ({ name, by }) => [`scaling group ${name} was created by ${by}`],
  changed(before, after, { changes }) {
    const { name, desired, desiredState: { reason } = {} } = after;
    const isStuck = reason === "no_capacity" || reason === "all_unhealthy";
    const hasHistory = changes.some(({ topic }) => topic === "releases");
    return [
      renamed("scaling group", before, after),
      before.desired !== desired && `${name}: the size changes from ${before.desired} to ${desired}`,
      before.profile !== after.profile && !hasHistory && `${name}: the instances get another release`,
      changedFields(name, settingsOf(before), settingsOf(after), GROUP_FIELDS),
      isStuck &&
        reason !== before.desiredState?.reason &&
        because(name, groupReasonOf({ ...after, status: "active" }, [])),
    ];
  },
  deleted: ({ name }) => [`scaling group ${name} was deleted`],
};

function describeRelease(release: GroupRelease, { state }: EntryView): string | false {
  const { group, number, status, cause, restores, by, failure, replaces } = release;
  const subject = `${state.scalingGroups.get(group)?.name}: release ${number}`;
  const purposes = {
    create: "",
    update: "",
    restart: " as a restart",
    rollback: ` as a rollback${restores === undefined ? "" : ` to ${restores}`}`,
  };
  switch (status) {
    case "rolling_out":
      return `${subject} is rolling out${purposes[cause]}, started by ${by}`;
    case "live":
      return `${subject} is live`;
    case "failed":
      return because(`${subject} failed${replaces === null ? "" : `, and ${replaces} stays live`}`, failure);
    case "canceled":
      return `${subject} was canceled`;
    case "rolled_back":
      return `${subject} was rolled back`;
    case "superseded":
      return !release.wasLive && `${subject} was superseded before it was live`;
  }
}

const releases: Describer<GroupRelease> = {
  // An older group's past releases are stored together with its next one.
  created(release, entry) {
    const isNews = release.at === entry.state.at || release.endedAt === entry.state.at;
    return [isNews && describeRelease(release, entry)];
  },
  changed: (before, after, entry) => [before.status !== after.status && describeRelease(after, entry)],
};

export const WORKLOAD_EVENTS: Describers = { scalingGroups, instances, groupNodes, releases };
