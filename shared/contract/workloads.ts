import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { INSTANCE_GRACE_S_MAX } from "#shared/registry/limits.ts";
import { fields, InstanceSpec, Name } from "./manifest-fields.ts";
import { Size } from "./manifest-volumes.ts";
import { VolumeMount } from "./volumes.ts";
import { GuestState } from "#shared/model/instance-backups.ts";
import { BackupStanding } from "#shared/model/stored-backups.ts";

// Instances in the native API (docs/reference/api/native.md).

const Text = Type.String();
const Texts = Type.Record(Type.String(), Text);
const closed = { additionalProperties: false };

export const InstanceSummary = Type.Object({
  name: Text,
  uuid: Text,
  /** `running`, or a state with the prefix `ADMIN_`, `USER_` or `ERROR_`. */
  status: Text,
  /** Whether the instance has crashed or cannot start, also during the short runs of a crash loop. Since 0.5. */
  is_failing: Type.Boolean(),
  /** Present while a recovered cluster does not start the instance; `problem` says why. Since 0.6. */
  is_waiting: Type.Optional(Type.Literal(true)),
  /** The result of its health check, if any: `starting`, `passing` or `failing`. Since 0.5. */
  health: Type.Optional(Text),
  /** The desired state: `up`, `down` or `offline`. */
  state: Text,
  host: Nullable(Text),
  image: Text,
  kind: Text,
  /** The name of the scaling group that the instance belongs to. */
  scaling_group: Nullable(Text),
  memory_mb: Type.Integer(),
  vcpus: Type.Number({ description: "The CPU limit." }),
  addresses: Type.Array(Text),
  /** The port on the host where the instance accepts connections. */
  port: Nullable(Type.Integer()),
});
export type InstanceSummary = Static<typeof InstanceSummary>;
export const InstanceList = Type.Object({ instances: Type.Array(InstanceSummary) });
export type InstanceList = Static<typeof InstanceList>;

export const InstanceDetail = Type.Object({
  ...InstanceSummary.properties,
  problem: Nullable(Text),
  disks_mb: Type.Array(Type.Integer()),
  disk_template: Text,
  /** A container's named and own volumes. Absent if there are none. */
  volumes: Type.Optional(Type.Array(VolumeMount)),
  /** The second host of mirrored disks. `host` is null if it has left the cluster. */
  replica: Nullable(Type.Object({ host: Nullable(Text), is_current: Type.Boolean() })),
  nics: Type.Array(Type.Object({ mac: Text, ip: Nullable(Text) })),
  /** Only administrators see values that look like passwords. A secret appears by name. */
  env: Type.Record(Type.String(), Type.Unknown()),
  params: Texts,
  hvparams: Texts,
  /** A VM's CPU model from its next start on. */
  cpu_model: Nullable(Text),
  backup_interval_h: Nullable(Type.Integer()),
  /** What a standalone instance's health check tests, in words. Since 0.6. */
  health_check: Type.Optional(Nullable(Text)),
  /** The first host name under which the load balancers serve a standalone instance on port 443. Since 0.6. */
  https_host: Type.Optional(Nullable(Text)),
  /** The ports that every host serves, as in a manifest. Absent if there are none. */
  publish: Type.Optional(Type.Array(Text)),
  tags: Type.Array(Text),
  /** The last unexpected exit, with the end of the output. */
  last_exit: Nullable(Type.Object({ reason: Text, at_ms: Type.Number(), output: Type.Array(Text) })),
});
export type InstanceDetail = Static<typeof InstanceDetail>;

const BackupReference = Type.String({
  minLength: 1,
  maxLength: 512,
  description: "A backup's id, or an instance's name for its newest backup.",
});
export const NewInstance = Type.Object(
  { name: Text, from: Type.Optional(BackupReference), ...InstanceSpec.properties },
  closed,
);
export const InstanceRestoreRequest = Type.Object(
  {
    backup: BackupReference,
    /** If true, the restore is refused unless the backup key authenticates the backup. Since 0.6. */
    authenticated: Type.Optional(Type.Boolean()),
  },
  closed,
);

export const InstanceBackupList = Type.Object({
  backups: Type.Array(
    Type.Object({
      id: Text,
      instance: Text,
      instance_uuid: Text,
      /** A snapshot stays until it is deleted. */
      kind: Type.Enum(["snapshot", "scheduled"]),
      at_ms: Type.Number(),
      bytes: Type.Number(),
      guest: GuestState,
      encrypted: Type.Boolean(),
      /** A host that can read the backup. */
      found_at: Text,
      ...BackupStanding,
    }),
  ),
  /** Hosts that did not list their backups. */
  not_reached: Type.Array(Text),
});
export type InstanceBackupList = Static<typeof InstanceBackupList>;

export const RetainedFileQuery = Type.Object({
  instance: Type.Optional(Type.String({ maxLength: 253, description: "The name that the instance had." })),
});
export const RetainedFileList = Type.Object({
  files: Type.Array(
    Type.Object({
      id: Text,
      instance: Text,
      at_ms: Type.Number(),
      disks_mib: Type.Array(Type.Number()),
      has_directory: Type.Boolean(),
      host: Text,
    }),
  ),
  /** Hosts that did not list their files. */
  not_reached: Type.Array(Text),
});
export type RetainedFileList = Static<typeof RetainedFileList>;

export const RetainedRestoreRequest = Type.Object(
  {
    id: Type.String({ minLength: 1, maxLength: 253, description: "The ID of the retained files." }),
    disk: Type.Optional(
      Type.String({
        minLength: 1,
        maxLength: 1024,
        description: "The mount path, name or index of the only disk to replace.",
      }),
    ),
  },
  closed,
);

const optionalBody = <T extends Parameters<typeof fields>[0]>(properties: T) =>
  Type.Union([fields(properties), Type.Null()]);
const To = Type.String({ ...Name, description: "A host. Default: the one with the most free capacity." });

export const StartRequest = optionalBody({
  without_data: Type.Boolean({ description: "Stop waiting for data that a recovery has not brought back." }),
});

export const StopRequest = optionalBody({
  grace_s: Type.Integer({
    minimum: 0,
    maximum: INSTANCE_GRACE_S_MAX,
    description: "When it is killed. Default: its stop_timeout_s, or 120.",
  }),
});
export const MoveRequest = optionalBody({
  to: To,
  even_if_behind: Type.Boolean({
    description: "If its host is down, accept losing what the disk replica lacks.",
  }),
});
export const DestinationRequest = optionalBody({ to: To });
export const ExportRequest = Type.Object({ to: Name }, closed);
export const ImportRequest = Type.Object(
  {
    name: Text,
    from: Type.Optional(
      Type.String({ maxLength: 1024, description: "The exported instance's name. Default: `name`." }),
    ),
    host: Type.Optional(To),
    state: Type.Optional(Type.Enum(["up", "down"], { description: "Default: `up`." })),
  },
  closed,
);
export const RenameRequest = Type.Object({ name: Text }, closed);
export const ReinstallRequest = optionalBody({
  image: Type.String({ ...Name, description: "Default: the current image." }),
});
export const GrowRequest = Type.Object(
  { size: Size, disk: Type.Optional(Type.Integer({ minimum: 0 })) },
  closed,
);
export const ReplicaRequest = optionalBody({
  mode: Type.Enum(["catch_up", "resync", "move"], {
    description: "Default: `move` with `to`, else `catch_up`.",
  }),
  to: To,
});
