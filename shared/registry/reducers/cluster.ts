import { Type } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import {
  CERTIFICATE_CHARS_MAX,
  DNS_SUFFIXES_MAX,
  LICENSE_CHARS_MAX,
  MEMBERS_MAX,
  PASSWORD_MIN_LENGTH_MAX,
  REFUSAL_NAMES_MAX,
} from "#shared/registry/limits.ts";
import { validateInstancePolicies } from "#shared/registry/queries/instance-policy.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import {
  ClusterPolicy,
  COPY_AFTER_MS_DEFAULT,
  DnsSuffix,
  POLICY_DEFAULT,
  SETTINGS_DEFAULT,
  type ClusterInfo,
} from "#shared/registry/records/cluster.ts";
import { UserName, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import {
  HostParameterOverrides,
  InstancePolicyOverrides,
  omitEmpty,
} from "#shared/registry/records/instance-policy.ts";
import { NewMember, pickMemberFields } from "#shared/registry/records/member.ts";
import { PasswordVerifier } from "#shared/registry/records/user.ts";
import { done, refuse, recordSet } from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";

const DnsSuffixes = Type.Array(DnsSuffix, { maxItems: DNS_SUFFIXES_MAX });
/** License text; empty if there is none. */
const License = Type.String({ maxLength: LICENSE_CHARS_MAX });

const NewCluster = {
  /** The rules level at which the cluster starts; see `initialLevelOf`. */
  level: Type.Integer({ minimum: SUPPORTED_LEVEL }),
  cluster_id: Uuid,
  name: Type.String({ minLength: 1, maxLength: 64 }),
  member: NewMember,
  admin: Type.Object({ name: UserName, verifier: PasswordVerifier }),
  rack_aware: Type.Boolean(),
  policy: Type.Optional(ClusterPolicy),
  license: Type.Optional(License),
  dns_suffixes: Type.Optional(DnsSuffixes),
};

const Configuration = {
  candidate_pool_size: Type.Optional(Type.Integer({ minimum: 1, maximum: MEMBERS_MAX })),
  failed_after_ms: Type.Optional(Type.Integer({ minimum: 1000, maximum: 86_400_000 })),
  repair_policy: Type.Optional(Type.Enum(["replace", "open"])),
  /** Rack awareness can be enabled once all members have racks, and never disabled. */
  rack_aware: Type.Optional(Type.Boolean()),
  policy: Type.Optional(Type.Partial(ClusterPolicy)),
  license: Type.Optional(License),
  dns_suffixes: Type.Optional(DnsSuffixes),
  /** CAs in PEM whose client certificates authenticate an administrator for a join; empty for none. */
  trusted_ca: Type.Optional(Type.String({ maxLength: CERTIFICATE_CHARS_MAX })),
  /** Whether a replica is promoted automatically when its primary is lost. */
  automatic_failover: Type.Optional(Type.Boolean()),
  copy_after_ms: Type.Optional(Type.Integer({ minimum: 1000, maximum: 30 * 86_400_000 })),
  /** Minimum length of new passwords; enforced by the agent that hashes them. */
  password_min_length: Type.Optional(Type.Integer({ minimum: 1, maximum: PASSWORD_MIN_LENGTH_MAX })),
  /** `instance_policy` and `host_parameters` replace all existing overrides; an empty object clears them. */
  instance_policy: Type.Optional(InstancePolicyOverrides),
  host_parameters: Type.Optional(HostParameterOverrides),
};

/**
 * The first command of a cluster. The creating host already holds the registry, so it is active immediately. Both it
 * and the administrator get uid 1.
 */
const createCluster = rule(NewCluster, (state, command, { at }) => {
  if (state.cluster !== null || state.members.size > 0) return refuse("cluster_exists", {});
  const { member, admin } = command;
  if (command.rack_aware && member.rack_id === null) {
    return refuse("rack_id_required", { current_rack_ids: [] });
  }
  const uid = state.nextUid;
  const userUid = state.nextUserUid;
  state.cluster = {
    id: command.cluster_id,
    name: command.name,
    rackAware: command.rack_aware,
    createdAt: at,
    settings: SETTINGS_DEFAULT,
    incarnation: 1,
    recoveredAt: null,
    policy: command.policy ?? POLICY_DEFAULT,
    license: command.license ?? "",
    dnsSuffixes: command.dns_suffixes ?? [],
    trustedCa: "",
  };
  state.nextUid += 1;
  state.members.set(member.peer, {
    ...pickMemberFields(member),
    uid,
    status: "active",
    addedAt: at,
    failedAt: null,
  });
  state.nextUserUid += 1;
  state.users.set(admin.name, {
    uid: userUid,
    name: admin.name,
    role: "admin",
    verifier: admin.verifier,
    createdAt: at,
    passwordAt: at,
    displayName: "Administrator",
    emailAlerts: false,
  });
  const touched = [
    recordSet("cluster", ""),
    recordSet("members", member.peer),
    recordSet("users", admin.name),
  ];
  return done(touched, { uid });
});

const configureCluster = rule(Configuration, (state, command) => {
  const { cluster } = state;
  if (cluster === null) return refuse("not_in_cluster", {});
  const rackAware = command.rack_aware ?? cluster.rackAware;
  if (rackAware !== cluster.rackAware) {
    const reason = validateRackAwareChange(state, rackAware);
    if (reason !== null) return refuse("change_refused", { what: "change rack awareness", reason });
  }
  const { candidatePoolSize, failedAfterMs, repairPolicy, automaticFailover = true } = cluster.settings;
  const copyAfterMs = command.copy_after_ms ?? cluster.settings.copyAfterMs ?? COPY_AFTER_MS_DEFAULT;
  const failsOver = command.automatic_failover ?? automaticFailover;
  const { passwordMinLength: lengthBefore = 1, instancePolicy, hostParameters, ...rest } = cluster;
  const policy = command.instance_policy ?? instancePolicy ?? {};
  const error = validateInstancePolicies(state, { cluster: policy });
  if (error !== null) return refuse("policy_refused", { reason: error });
  const passwordMinLength = command.password_min_length ?? lengthBefore;
  const changed: ClusterInfo = {
    ...rest,
    rackAware,
    settings: {
      candidatePoolSize: command.candidate_pool_size ?? candidatePoolSize,
      failedAfterMs: command.failed_after_ms ?? failedAfterMs,
      repairPolicy: command.repair_policy ?? repairPolicy,
      ...(failsOver ? {} : { automaticFailover: false as const }),
      ...(copyAfterMs === COPY_AFTER_MS_DEFAULT ? {} : { copyAfterMs }),
    },
    policy: { ...cluster.policy, ...command.policy },
    license: command.license ?? cluster.license,
    dnsSuffixes: command.dns_suffixes ?? cluster.dnsSuffixes,
    trustedCa: command.trusted_ca ?? cluster.trustedCa,
    ...(passwordMinLength === 1 ? {} : { passwordMinLength }),
    ...omitEmpty({ instancePolicy: policy, hostParameters: command.host_parameters ?? hostParameters }),
  };
  if (canonicalJson(changed) === canonicalJson(cluster)) return done([]);
  state.cluster = changed;
  return done([recordSet("cluster", "")]);
});

/** Replica placement relies on racks, so every member needs one. Source: Redis Enterprise's documentation. */
function validateRackAwareChange(state: RegistryState, desired: boolean): string | null {
  if (!desired) return "it cannot be switched off again";
  const without = membersByUid(state).filter(({ rack_id }) => rack_id === null);
  const names = without.slice(0, REFUSAL_NAMES_MAX).map(({ name }) => name);
  return names.length === 0 ? null : `these members have no rack_id: ${names.join(", ")}`;
}

export const clusterRules = { "cluster.create": createCluster, "cluster.configure": configureCluster };
