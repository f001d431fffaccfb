import { Type, type Static } from "typebox";
import { Nullable } from "#shared/model/nullable.ts";

const Text = (maxLength: number) => Type.String({ maxLength });
const State = Type.Enum(["pass", "warning", "fail"]);

const Database = Type.Optional(
  Nullable(
    Type.String({ description: "The database's name, if the service group is named by a database's UUID." }),
  ),
);

const CommonFields = {
  name: Type.String(),
  binary: Type.String(),
  cluster: Nullable(Type.String()),
  state: State,
  since_ms: Nullable(Type.Number()),
  output: Type.String(),
};

/** A service on a host, as last reported to the responding agent. */
const Service = Type.Object({
  host: Type.String(),
  ...CommonFields,
  database: Database,
  /** Whether the service is working and its host is alive. */
  up: Type.Boolean(),
  last_heartbeat_ms: Nullable(Type.Number()),
  /** Whether the service accepts new placements: it is up, and neither it nor its cluster is disabled or frozen. */
  open: Type.Boolean(),
});
export type Service = Static<typeof Service>;

/** GET services: the services of all hosts, in order of the hosts' uids. */
export const ServiceList = Type.Object({ services: Type.Array(Service) });

/** A group of interchangeable services of one kind. */
export const ServiceCluster = Type.Object({
  id: Type.Integer(),
  name: Type.String(),
  database: Database,
  binary: Type.String(),
  state: Type.Enum(["up", "down"]),
  disabled: Type.Boolean(),
  disabled_reason: Nullable(Type.String()),
  num_hosts: Type.Integer(),
  num_down_hosts: Type.Integer(),
  last_heartbeat_ms: Nullable(Type.Number()),
  created_at_ms: Type.Integer(),
  updated_at_ms: Nullable(Type.Integer()),
  replication_status: Nullable(Type.String()),
  frozen: Type.Boolean(),
  active_backend_id: Nullable(Type.String()),
  etag: Nullable(Type.String()),
});
export type ServiceCluster = Static<typeof ServiceCluster>;

/** GET service-clusters: the groups of interchangeable services, in creation order. */
export const ServiceClusterList = Type.Object({ clusters: Type.Array(ServiceCluster) });

/** Replaces the given fields of a service cluster. `disabled` is changed alone, optionally with a reason. */
export const ServiceClusterPatch = Type.Object(
  {
    disabled: Type.Optional(Type.Boolean()),
    disabled_reason: Type.Optional(Nullable(Text(255))),
    replication_status: Type.Optional(Nullable(Text(255))),
    frozen: Type.Optional(Type.Boolean()),
    active_backend_id: Type.Optional(Nullable(Text(255))),
  },
  { additionalProperties: false },
);

/** PUT local/services/{name} and GET local/services: a service that the responding agent monitors. */
export const LocalService = Type.Object({ ...CommonFields, disabled: Type.Boolean() });
export type LocalService = Static<typeof LocalService>;
export const LocalServiceList = Type.Object({ services: Type.Array(LocalService) });

/** Body of PUT local/services/{name}/heartbeat. No body means that the service is healthy. */
export const ServiceHeartbeat = Type.Union([
  Type.Object(
    { state: Type.Optional(State), output: Type.Optional(Text(4096)) },
    { additionalProperties: false },
  ),
  Type.Null(),
]);
