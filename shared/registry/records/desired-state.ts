import { Type, type Static } from "typebox";

import { Health } from "#shared/model/health.ts";
import { Https } from "#shared/model/https.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { SCALING_GROUP_NODES_MAX } from "#shared/registry/limits.ts";
import { Count, Id } from "./shared-field-schemas.ts";

export const RestartPolicy = Type.Enum(["always", "on-failure"], {
  description:
    "With `on-failure`, an instance that exits with code 0 has finished, and stays down. Default: always.",
});
export type RestartPolicy = Static<typeof RestartPolicy>;

export const WhenAllUnhealthy = Type.Enum(["wait", "replace"], {
  description: "What is done if all instances fail their health check at once. Default: wait.",
});
export type WhenAllUnhealthy = Static<typeof WhenAllUnhealthy>;

const seconds = (minimum: number, description: string) =>
  Type.Optional(Type.Integer({ minimum, maximum: 86_400, description }));

/** How a scaling group replaces its instances. shared/scaling-groups/reconciler/group-spec.ts has the defaults. */
export const UpdateSettings = Type.Object(
  {
    batch: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: SCALING_GROUP_NODES_MAX,
        description: "How many instances are replaced at a time. Default: a quarter.",
      }),
    ),
    surge: Type.Optional(
      Type.Boolean({
        description:
          "Whether a new instance starts before the old one stops; never with disks. Default: true, except for a single instance with a named volume, and for a single instance or a fixed port without a load balancer.",
      }),
    ),
    min_healthy_s: seconds(0, "How long the first instances of a release must stay healthy. Default: 10."),
    start_timeout_s: seconds(1, "How long a started instance may take to become healthy. Default: 60."),
    drain_timeout_s: seconds(
      0,
      "How long an instance's requests may take before it stops. Default: 60. If set, also the default of stop_timeout_s.",
    ),
  },
  { additionalProperties: false },
);
export type UpdateSettings = Readonly<Static<typeof UpdateSettings>>;

/** What a scaling group's instances run, and how they are checked. */
const Release = Type.Object({
  profile: Id,
  health: Nullable(Health),
  /** Log index of the last restart request. An instance that started earlier is outdated. */
  since: Count,
});
export type Release = Readonly<Static<typeof Release>>;

/** What the reconciler of a scaling group did last, or why it cannot go on. */
export const GroupReason = Type.Enum([
  "settled",
  "scaling",
  "rolling_out",
  "rolling_back",
  "healing",
  "moving",
  "spreading",
  "no_capacity",
  "all_unhealthy",
]);
export type GroupReason = Static<typeof GroupReason>;

/** Whether the reconciler has done all that it will, so that no job waits any longer. */
export const isAtEnd = (reason: GroupReason): boolean => reason === "settled" || reason === "all_unhealthy";

/**
 * The part of a native scaling group that Senlin's model lacks. The desired release consists of the group's `profile`,
 * and `health` and `since` here.
 */
export const DesiredState = Type.Object({
  /** Counts changes and steps, so that a step planned from an older state is refused. */
  revision: Count,
  health: Release.properties.health,
  since: Release.properties.since,
  update: UpdateSettings,
  /** These three are set if the group asks for other behavior than the default. Read them with `behaviorOf`. */
  isExclusive: Type.Optional(Type.Literal(true)),
  restart: Type.Optional(Type.Literal("on-failure")),
  autoReplace: Type.Optional(Type.Literal(false)),
  /** Absent means `wait`. */
  whenAllUnhealthy: Type.Optional(WhenAllUnhealthy),
  https: Type.Optional(Https),
  /** The last release that all instances ran while healthy; null if there has been none. */
  stable: Nullable(Release),
  /** The health check that belongs to the group's `previous` profile. */
  previousHealth: Release.properties.health,
  /** Set while instances of other releases are replaced. Otherwise they are left alone. */
  rollout: Nullable(
    Type.Object({
      /** Whether the releases in use may have different health checks. */
      hasMixedChecks: Type.Boolean(),
      /** Set for a mere restart, which discards no disk even if an instance has another profile. */
      keepsProfiles: Type.Boolean(),
      /** Set if instances lose the volumes that the release lacks. Otherwise they keep them. */
      prunesVolumes: Type.Optional(Type.Literal(true)),
      /** Why the rollout is returning to the stable release by itself; null if it is not. */
      failure: Nullable(Type.String()),
    }),
  ),
  /** The actions of the jobs that wait for the group. The last one holds the group's lock. */
  waiting: Type.Array(Type.Object({ action: Id, wantsRelease: Type.Boolean() })),
  /** The latest actions that did not get their result, for their jobs to report. */
  failures: Type.Array(Type.Object({ action: Id, reason: Type.String() })),
  /** How often failed instances were replaced or restarted since all were healthy. */
  retries: Count,
  reason: GroupReason,
  /** With `no_capacity`: why no host fits. */
  detail: Type.String(),
});
export type DesiredState = Readonly<Static<typeof DesiredState>>;
