import { Type, type Static } from "typebox";

import { HttpsSpec } from "#shared/model/https.ts";
import { Nullable } from "#shared/model/nullable.ts";
import * as limits from "#shared/registry/limits.ts";
import { about, byName, fields, FREE_FORM_ENTRIES, Name, TEMPLATE_SPEC } from "./manifest-fields.ts";
import { InstanceDetail } from "./workloads.ts";
import { RestartPolicy, UpdateSettings, WhenAllUnhealthy } from "#shared/registry/records/desired-state.ts";
import { Health } from "#shared/model/health.ts";

// Scaling groups in a manifest and in the native API (docs/reference/api/native.md).

const Text = Type.String();
const FreeForm = Type.Record(Type.String(), Type.Unknown(), FREE_FORM_ENTRIES);
const closed = { additionalProperties: false };

const SenlinSpec = { type: Name, version: Name, properties: FreeForm };
const GroupSize = Type.Integer({ minimum: 0, maximum: limits.SCALING_GROUP_NODES_MAX });
export const ScalingName = Type.String({ pattern: `^.{1,${limits.SCALING_NAME_CHARS_MAX}}$` });

const SCALING_GROUP_SPEC = {
  ...TEMPLATE_SPEC,
  profile: Type.Object(SenlinSpec, {
    additionalProperties: false,
    description: "A Senlin profile, in place of the fields that describe an instance.",
  }),
  port: Type.Integer({
    minimum: 1,
    maximum: 65_535,
    description: "The port at which the load balancers serve the group over HTTP.",
  }),
  https: HttpsSpec,
  health: Health,
  update: UpdateSettings,
  exclusive: Type.Boolean({
    description: "Whether a host without quorum stops the instances, so that none runs beside its successor.",
  }),
  restart: RestartPolicy,
  auto_replace: Type.Boolean({
    description:
      "Whether instances that keep crashing, fail their health check or crowd a host are replaced. Default: true.",
  }),
  when_all_unhealthy: WhenAllUnhealthy,
  size: about(GroupSize, "The number of instances. Default: 1 for a new group, else unchanged."),
  min: GroupSize,
  max: about(GroupSize, "Default: no limit."),
  timeout_s: Type.Integer({ minimum: 0, maximum: limits.GROUP_TIMEOUT_S_MAX }),
  metadata: FreeForm,
  config: FreeForm,
  policies: byName(
    ScalingName,
    Type.Object({ ...SenlinSpec, enabled: Type.Optional(Type.Boolean()) }, { additionalProperties: false }),
    "the name of a Senlin policy",
    limits.GROUP_POLICIES_MAX,
  ),
};
export const ScalingGroupSpec = fields(SCALING_GROUP_SPEC);
export type ScalingGroupSpec = Static<typeof ScalingGroupSpec>;

export const ScalingGroupSummary = Type.Object({
  id: Text,
  name: Text,
  /** `active`, `warning`, `error`, `unknown` without quorum, or what is being done, such as `resizing`. */
  status: Text,
  reason: Text,
  /** The desired number of instances. */
  size: Type.Integer(),
  min: Type.Integer(),
  max: Nullable(Type.Integer()),
  instance_count: Type.Integer(),
  /** The instances that are active and that their hosts report as running. */
  running_count: Type.Integer(),
});
export type ScalingGroupSummary = Static<typeof ScalingGroupSummary>;
export const ScalingGroupList = Type.Object({ elastic_clusters: Type.Array(ScalingGroupSummary) });
export type ScalingGroupList = Static<typeof ScalingGroupList>;

export const ScalingGroupDetail = Type.Object({
  ...ScalingGroupSummary.properties,
  /** The image that new instances get, and the one before the last update. */
  image: Nullable(Text),
  previous_image: Nullable(Text),
  /** The path of the health check; null if instances are only connected to, or not checked. */
  health: Type.Optional(Nullable(Text)),
  /** What is checked, in words. Since 0.6. */
  health_check: Type.Optional(Nullable(Text)),
  /** Whether the group asks for its instances to be fenced. */
  exclusive: Type.Optional(Type.Boolean()),
  /** These two are absent for a group that Senlin's actions manage. */
  restart: Type.Optional(RestartPolicy),
  auto_replace: Type.Optional(Type.Boolean()),
  /** The first host name under which the load balancers serve the group on port 443. */
  https_host: Type.Optional(Nullable(Text)),
  /** The ports that every host serves, as in a manifest. Absent if there are none. */
  publish: Type.Optional(Type.Array(Text)),
  /** `HOST:PORT` of the group's load balancers. */
  addresses: Type.Array(Text),
  /** The sizes of all instances together. Since 0.6, like `rollout`. */
  memory_mb: Type.Integer(),
  vcpus: Type.Number(),
  /** Null unless instances are being replaced or restarted. */
  rollout: Nullable(
    Type.Object({
      /** The instances of the desired release that are ready, those that are not yet, and those of other releases. */
      ready: Type.Integer(),
      starting: Type.Integer(),
      outdated: Type.Integer(),
      is_restart: Type.Boolean(),
      /** Why the group is returning to its former release; null if it is not. */
      failure: Nullable(Text),
    }),
  ),
  instances: Type.Array(
    Type.Object({
      name: Text,
      status: Text,
      reason: Text,
      /** The UUID of the instance; null if it could not be created. */
      instance: Nullable(Text),
      host: Nullable(Text),
      image: Nullable(Text),
      /** `HOST:PORT` where the instance accepts connections. */
      address: Nullable(Text),
      /** The instance's own name and status. Absent if it does not exist. */
      observed: Type.Optional(
        Type.Pick(InstanceDetail, ["name", "status", "state", "is_failing", "is_waiting", "problem"]),
      ),
    }),
  ),
  policies: Type.Array(
    Type.Object({
      name: Text,
      type: Text,
      enabled: Type.Boolean(),
      /** Set if the policy only stands for the group's `port`, so that a manifest does not list it. */
      is_implied: Type.Optional(Type.Literal(true)),
    }),
  ),
  /** The group's `env` and `policies` as in a manifest, with secrets masked. */
  spec: Type.Record(Type.String(), Type.Unknown()),
});
export type ScalingGroupDetail = Static<typeof ScalingGroupDetail>;

export const NewScalingGroup = Type.Object({ name: ScalingName, ...ScalingGroupSpec.properties }, closed);
export const ResizeRequest = Type.Object({ size: SCALING_GROUP_SPEC.size }, closed);
/** `id` is the scaling group's, and `action` names the job in the Senlin API. */
export const ScalingGroupJob = Type.Object({ job: Type.Integer(), id: Text, action: Text });
