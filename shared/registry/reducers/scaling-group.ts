import { Type } from "typebox";

import { GROUP_POLICIES_MAX } from "#shared/registry/limits.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import {
  isReconciled,
  isRunningScript,
  isSameHealth,
  isSameRelease,
  ownedId,
  releaseOf,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import { UpdateSettings, WhenAllUnhealthy, type Release } from "#shared/registry/records/desired-state.ts";
import { Address, Count, UserName, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { updateAddresses } from "./address-ports.ts";
import { rule, type EntryContext } from "./define-command.ts";
import {
  putGroup,
  removeUnusedSpecs,
  withDesiredState,
  withoutWaiters,
  withRelease,
  withState,
} from "./desired-state-updates.ts";
import { clusterNotFound, scalingGroupActionRules, validateSizes } from "./scaling-group-actions.ts";
import { checkFreeFormSize, profileRules } from "./profile-and-policy.ts";
import { putNode } from "./scaling-group-updates.ts";
import { done, refuse, type Done, type Refused, type Touched } from "./result-types.ts";
import { validateSite } from "./site-rules.ts";
import { Health, HealthPath } from "#shared/model/health.ts";
import { contentOf, isSameContent } from "#shared/registry/queries/release-content.ts";
import { releasesOf } from "#shared/registry/queries/releases.ts";
import { beginRelease } from "./release-history.ts";
import { changeBackupIntervals } from "./group-backups.ts";
import { Https } from "#shared/model/https.ts";

// Users' changes of a native scaling group. Each only records the desired state, and that a job waits for it.
// ./scaling-group-step.ts applies what the reconciler does about it.

const Change = { id: Uuid, action: Uuid };
const { "profile.create": createProfile, "policy.create": createPolicy } = profileRules;
const createCluster = scalingGroupActionRules["elasticcluster.create"];

/** How each kind of change appears in the Senlin API. */
const ACTIONS = {
  create: { actionName: "CLUSTER_CREATE", status: "creating", reason: "Creation in progress" },
  update: { actionName: "CLUSTER_UPDATE", status: "updating", reason: "Update in progress" },
  resize: { actionName: "CLUSTER_RESIZE", status: "resizing", reason: "Cluster resize started." },
  recover: { actionName: "CLUSTER_RECOVER", status: "recovering", reason: "Recovery in progress" },
} as const;

/** Creates a group or replaces its whole spec. The profiles and policies in `specs` are created unless they exist. */
const define = rule(
  {
    ...createCluster.body.properties,
    action: Uuid,
    health: Nullable(Health),
    /** The health check that the group has had so far through its load-balancing policy. */
    former_health: Type.Optional(HealthPath),
    update: UpdateSettings,
    exclusive: Type.Optional(Type.Literal(true)),
    restart: Type.Optional(Type.Literal("on-failure")),
    auto_replace: Type.Optional(Type.Literal(false)),
    when_all_unhealthy: Type.Optional(WhenAllUnhealthy),
    https: Type.Optional(Https),
    policies: Type.Array(
      Type.Object({
        id: Uuid,
        policy: Uuid,
        enabled: Type.Boolean(),
        address: Type.Optional(Address),
        usesDefaultHosts: Type.Optional(Type.Literal(true)),
      }),
      { maxItems: GROUP_POLICIES_MAX },
    ),
    specs: Type.Object({
      profiles: Type.Array(createProfile.body, { maxItems: 1 }),
      policies: Type.Array(createPolicy.body, { maxItems: GROUP_POLICIES_MAX }),
    }),
    /** Whether instances of other releases are replaced even if the desired release stays the same. */
    rolls_out: Type.Boolean(),
    /** Set if the rollout removes the volumes that the profile lacks. */
    prunes_volumes: Type.Optional(Type.Literal(true)),
  },
  (outer, command, entry) =>
    atomically(outer, (state) => {
      const { id, action, profile, health, update, metadata, config, specs } = command;
      const isNew = !state.scalingGroups.has(id);
      const creations = [
        ...specs.profiles.flatMap((one) =>
          state.profiles.has(one.id) ? [] : createProfile.reduce(state, one, entry),
        ),
        ...specs.policies.flatMap((one) =>
          state.policies.has(one.id) ? [] : createPolicy.reduce(state, one, entry),
        ),
        ...(isNew ? [createCluster.reduce(state, command, entry)] : []),
      ];
      const refusal = creations.find((one) => !one.ok);
      if (refusal !== undefined) return refusal;
      const stored = state.scalingGroups.get(id);
      const before =
        isNew && stored ? withDesiredState(stored, { isStable: false }) : changeableGroup(state, id);
      if ("ok" in before) return before;
      if (!state.profiles.has(profile)) return refuse("not_found", { what: `the profile ${profile}` });
      const missing = command.policies.find(({ policy }) => !state.policies.has(policy));
      if (missing !== undefined) return refuse("not_found", { what: `the policy ${missing.policy}` });
      const {
        isExclusive: _exclusive,
        restart: _restart,
        autoReplace: _autoReplace,
        https: _https,
        ...desiredState
      } = before.desiredState;
      const { stable } = desiredState;
      const { former_health: formerHealth } = command;
      const group = withState(
        {
          ...before,
          desiredState,
          minSize: command.min_size,
          maxSize: command.max_size,
          desired: command.desired_capacity,
          timeoutS: command.timeout_s,
          metadata,
          config,
          policies: command.policies.map((one) => ({
            ...one,
            lastOp: before.policies.find((bound) => bound.id === one.id)?.lastOp ?? null,
          })),
        },
        {
          update,
          ...(command.exclusive && { isExclusive: true }),
          ...(command.restart && { restart: command.restart }),
          ...(command.auto_replace === false && { autoReplace: false }),
          ...(command.when_all_unhealthy && { whenAllUnhealthy: command.when_all_unhealthy }),
          ...(command.https && { https: command.https }),
          ...(formerHealth && {
            health: formerHealth,
            stable: stable && { ...stable, health: formerHealth },
          }),
        },
      );
      const error =
        checkFreeFormSize({ metadata, config }) ??
        validateSizes(group) ??
        validateSite(state, id, command.https);
      if (error !== null) return error;
      const release = { ...releaseOf(group), profile, health };
      const rollsOut = isNew || command.rolls_out || !isSameRelease(release, releaseOf(group));
      const kind = isNew ? "create" : rollsOut || group.desired === before.desired ? "update" : "resize";
      return done([
        ...creations.flatMap((one) => (one.ok ? one.touched : [])),
        ...request(
          state,
          group,
          { action, kind, ...(rollsOut && { release }), prunesVolumes: command.prunes_volumes },
          entry,
        ),
        ...removeUnusedSpecs(state, id),
        ...updateAddresses(state, [group.name], command.https ? [group.name] : []),
      ]);
    }),
);

const resize = rule({ ...Change, size: Count }, (state, { id, action, size }, entry) => {
  const before = changeableGroup(state, id);
  if ("ok" in before) return before;
  const group = { ...before, desired: size };
  return validateSizes(group) ?? done(request(state, group, { action, kind: "resize" }, entry));
});

/** Rolls out the desired release once more, so that all instances get the current secrets. */
const restart = rule(Change, (state, { id, action }, entry) => {
  const group = changeableGroup(state, id);
  if ("ok" in group) return group;
  const release = { ...releaseOf(group), since: entry.index };
  return done(request(state, group, { action, kind: "update", cause: "restart", release }, entry));
});

/** Returns to the release `to`. The default is the stable one if a rollout is unfinished, and else the one before it. */
const rollBack = rule(
  { ...Change, by: UserName, to: Type.Optional(Count) },
  (state, { id, action, by, to }, entry) => {
    const group = changeableGroup(state, id);
    if ("ok" in group) return group;
    const { name, previous, desiredState } = group;
    const { stable, rollout, previousHealth } = desiredState;
    const change = { action, kind: "update", cause: "rollback", restores: to } as const;
    const rollOut = (release: Release) => request(state, group, { ...change, release }, entry);
    const isMixed = nodesOfCluster(state, id).some(
      (one) => one.work !== "delete" && one.profile !== group.profile,
    );
    const isUnfinished = rollout !== null || isMixed;
    const chosen = releasesOf(state, group).find(({ number }) => number === to);
    if (to !== undefined && chosen === undefined)
      return refuse("not_found", { what: `release ${to} of scaling group ${name}` });
    const wantsStable = chosen ? stable && isSameContent(chosen, contentOf(state, stable)) : isUnfinished;
    if (stable !== null && wantsStable)
      return done(isUnfinished ? rollOut(stable) : request(state, group, change, entry));
    const target = chosen ?? (previous && { profile: previous, health: previousHealth });
    if (target === undefined)
      return refuse("elastic_refused", { reason: `scaling group ${name} has no earlier version` });
    const { type: kind, spec } = target.profile;
    const profile = ownedId(id, { name, spec });
    const creation = state.profiles.has(profile)
      ? done([])
      : createProfile.reduce(state, { id: profile, name, kind, spec, metadata: {}, by }, entry);
    return creation.ok
      ? done([...creation.touched, ...rollOut({ ...releaseOf(group), profile, health: target.health })])
      : creation;
  },
);

/** Has the failed and stopped instances replaced, even if that discards their disks. */
const recover = rule(Change, (state, { id, action }, entry) => {
  const group = changeableGroup(state, id);
  if ("ok" in group) return group;
  const marked = nodesOfCluster(state, id)
    .filter(({ status }) => status === "error" || status === "warning")
    .map((node) => putNode(state, { ...node, due: "replace" }));
  return done([...marked, ...request(state, group, { action, kind: "recover" }, entry)]);
});

export const scalingGroupRules = {
  "scalinggroup.define": define,
  "scalinggroup.resize": resize,
  "scalinggroup.restart": restart,
  "scalinggroup.roll_back": rollBack,
  "scalinggroup.recover": recover,
};

export function changeableGroup({ scalingGroups }: RegistryState, id: string): ReconciledGroup | Refused {
  const group = scalingGroups.get(id);
  if (!isReconciled(group)) return clusterNotFound(id);
  return isRunningScript(group)
    ? refuse("elastic_cluster_locked", { cluster: group.name, action: group.actionName })
    : group;
}

interface Request {
  readonly action: string;
  readonly kind: keyof typeof ACTIONS;
  /** The release to roll out. It supersedes a running rollout of another. */
  readonly release?: Release;
  readonly prunesVolumes?: true | undefined;
  /** What the history says about the release, if it is no plain creation or update. */
  readonly cause?: "restart" | "rollback";
  readonly restores?: number | undefined;
}

/** Stores a changed group, and lets the action's job wait for it. */
function request(
  state: RegistryState,
  changed: ReconciledGroup,
  { action, kind, release, prunesVolumes, cause, restores }: Request,
  entry: EntryContext,
): readonly Touched[] {
  const group = release === undefined ? changed : withRollout(changed, release, prunesVolumes);
  const { waiting, rollout } = group.desiredState;
  // A change of size leaves the status of a running rollout as it is.
  const shown = rollout !== null && release === undefined ? {} : ACTIONS[kind];
  const waiter = { action, wantsRelease: release !== undefined };
  const start = { action, cause: cause ?? (kind === "create" ? "create" : "update"), restores } as const;
  return [
    ...(release === undefined || joinsRollout(changed, release)
      ? []
      : beginRelease(state, group, start, entry)),
    ...(release === undefined ? [] : changeBackupIntervals(state, group, entry)),
    ...putGroup(
      state,
      withState({ ...group, ...shown }, { waiting: [...waiting, waiter], retries: 0 }),
      entry,
    ),
  ];
}

/** Whether a release is already being rolled out, so that a further request only waits for it. */
function joinsRollout(group: ReconciledGroup, release: Release): boolean {
  return group.desiredState.rollout?.failure === null && isSameRelease(release, releaseOf(group));
}

function withRollout(group: ReconciledGroup, release: Release, prunesVolumes?: true): ReconciledGroup {
  const { health, since, rollout, stable } = group.desiredState;
  const failure = rollout?.failure ?? null;
  const isJoined = failure === null && isSameRelease(release, releaseOf(group));
  const reason = failure ?? `A newer change of scaling group ${group.name} has superseded this one.`;
  const freed = isJoined ? group : withoutWaiters(group, reason, ({ wantsRelease }) => wantsRelease);
  const keepsProfiles = release.since > since && (rollout?.keepsProfiles ?? true);
  const hasMixedChecks =
    stable !== null && (rollout?.hasMixedChecks === true || !isSameHealth(health, release.health));
  return withState(withRelease(freed, release), {
    rollout: { hasMixedChecks, keepsProfiles, ...(prunesVolumes && { prunesVolumes }), failure: null },
  });
}

/** Runs a reducer that consists of several others, and undoes all of them if it refuses. */
function atomically(state: RegistryState, reduce: (state: RegistryState) => Done | Refused): Done | Refused {
  const transaction = beginTransaction(state);
  const outcome = reduce(transaction.state);
  if (outcome.ok) transaction.commit();
  else transaction.rollback();
  return outcome;
}
