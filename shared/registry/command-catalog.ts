import type { Static } from "typebox";

import { auditRules } from "#shared/registry/reducers/audit.ts";
import { authorityRules } from "#shared/registry/reducers/certificate-authority.ts";
import { clusterRules } from "#shared/registry/reducers/cluster.ts";
import { databaseChangeRules } from "#shared/registry/reducers/database-change.ts";
import { configurationRules } from "#shared/registry/reducers/database-config.ts";
import { pendingNodeRemovalRules } from "#shared/registry/reducers/pending-group-node-removal.ts";
import { scalingGroupActionRules } from "#shared/registry/reducers/scaling-group-actions.ts";
import { groupNodeRules } from "#shared/registry/reducers/group-node.ts";
import { groupRules } from "#shared/registry/reducers/host-group.ts";
import { instanceRules } from "#shared/registry/reducers/instance.ts";
import { instanceFencingRules } from "#shared/registry/reducers/instance-fencing.ts";
import { instanceMigrationRules } from "#shared/registry/reducers/instance-migration.ts";
import { instanceReplicaRules } from "#shared/registry/reducers/instance-disk-replica.ts";
import { jobFilterRules } from "#shared/registry/reducers/job-filter.ts";
import { jobRules } from "#shared/registry/reducers/job.ts";
import { levelRules } from "#shared/registry/reducers/rules-level.ts";
import { loginRules } from "#shared/registry/reducers/database-login-encryption.ts";
import { loginTokenRules } from "#shared/registry/reducers/login-token.ts";
import { primaryRules } from "#shared/registry/reducers/replica-set-primary.ts";
import { memberRoleRules } from "#shared/registry/reducers/member-role.ts";
import { memberRules } from "#shared/registry/reducers/member.ts";
import { networkRules } from "#shared/registry/reducers/network.ts";
import { nodeRules } from "#shared/registry/reducers/database-node.ts";
import { profileRules } from "#shared/registry/reducers/profile-and-policy.ts";
import { receiverRules } from "#shared/registry/reducers/webhook-receiver.ts";
import { replicaSetRules } from "#shared/registry/reducers/replica-set.ts";
import { revocationRules } from "#shared/registry/reducers/user-revocation.ts";
import { routerRules } from "#shared/registry/reducers/vshard-router.ts";
import type { Rule } from "#shared/registry/reducers/define-command.ts";
import { serviceClusterRules } from "#shared/registry/reducers/service-cluster.ts";
import { tagRules } from "#shared/registry/reducers/tag.ts";
import { tokenRules } from "#shared/registry/reducers/join-token.ts";
import { userRules } from "#shared/registry/reducers/user.ts";
import { zoneRules } from "#shared/registry/reducers/zone.ts";
import { settingRules } from "#shared/registry/reducers/setting.ts";
import { imageRules } from "#shared/registry/reducers/image.ts";
import { valueEncryptionRules } from "#shared/registry/reducers/value-encryption.ts";
import { secretRules } from "#shared/registry/reducers/secret.ts";
import { siteCertificateRules } from "#shared/registry/reducers/site-certificate.ts";
import { shardingRules } from "#shared/registry/reducers/sharding.ts";
import { shardingChangeRules } from "#shared/registry/reducers/sharding-change.ts";
import { scalingGroupRules } from "#shared/registry/reducers/scaling-group.ts";
import { scalingGroupStepRules } from "#shared/registry/reducers/scaling-group-step.ts";
import { runRules } from "#shared/registry/reducers/run.ts";
import { taskRules } from "#shared/registry/reducers/task.ts";
import type { RegistryState } from "./state.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import { rehearsalRules } from "#shared/registry/reducers/rehearsal.ts";
import { frozenRules } from "#shared/registry/frozen/frozen-rules.ts";
import { SUPPORTED_LEVEL } from "./rules-level.ts";
import { volumeRules } from "./reducers/volume.ts";
import { volumeReplicaRules } from "./reducers/volume-replica.ts";

/**
 * All commands that change the registry. Each carries its own IDs, verifiers and times, because reducers must be
 * deterministic.
 */
export const RULES = {
  ...clusterRules,
  ...rehearsalRules,
  ...auditRules,
  ...authorityRules,
  ...memberRules,
  ...userRules,
  ...revocationRules,
  ...tokenRules,
  ...zoneRules,
  ...nodeRules,
  ...groupRules,
  ...tagRules,
  ...memberRoleRules,
  ...replicaSetRules,
  ...routerRules,
  ...shardingRules,
  ...configurationRules,
  ...databaseChangeRules,
  ...shardingChangeRules,
  ...primaryRules,
  ...serviceClusterRules,
  ...instanceRules,
  ...instanceFencingRules,
  ...instanceMigrationRules,
  ...instanceReplicaRules,
  ...volumeRules,
  ...volumeReplicaRules,
  ...profileRules,
  ...scalingGroupActionRules,
  ...groupNodeRules,
  ...pendingNodeRemovalRules,
  ...scalingGroupRules,
  ...scalingGroupStepRules,
  ...receiverRules,
  ...taskRules,
  ...runRules,
  ...jobRules(ruleOf),
  ...loginRules,
  ...loginTokenRules,
  ...networkRules,
  ...jobFilterRules,
  ...settingRules,
  ...imageRules,
  ...secretRules,
  ...valueEncryptionRules,
  ...siteCertificateRules,
  ...levelRules,
};

type CommandType = keyof typeof RULES;
export type CommandOf<T extends CommandType> = { readonly type: T } & Static<(typeof RULES)[T]["body"]>;
export type Command = { readonly [T in CommandType]: CommandOf<T> }[CommandType];

export type ResponseOf<T extends CommandType> = Extract<
  ReturnType<(typeof RULES)[T]["reduce"]>,
  { readonly ok: true }
>["value"];

/** Returns the rule for a command type; undefined if this version does not support it. */
export function ruleOf(type: string): Rule | undefined {
  return BY_TYPE.get(type);
}

/** A map, because indexing `RULES` with freshly parsed JSON strings makes V8 deoptimize several times a second. */
const BY_TYPE = new Map(Object.entries(RULES) as [string, Rule][]);

/** Returns the rule that the next log entry of this type would get, for a forecast. */
export function ruleAt({ level }: Pick<RegistryState, "level">, type: string): Rule | undefined {
  return level < SUPPORTED_LEVEL ? frozenRules().ruleOf(type) : ruleOf(type);
}

/** Applies a command to a copy or a transaction as the next log entry would. Returns its refusal, or null. */
export function tryCommand(state: RegistryState, command: Command, at: EpochMs): Refusal | null {
  const outcome = ruleAt(state, command.type)?.reduce(state, command, {
    index: state.index + 1,
    at,
    by: "agent",
  });
  return outcome?.ok === false ? outcome.refusal : null;
}
