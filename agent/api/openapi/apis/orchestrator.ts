import { Type, type TSchema } from "typebox";

import {
  AnyObject,
  each,
  Flag,
  returns,
  object,
  orNull,
  Text,
  Texts,
  described,
  Integer,
  type ApiDescription,
  type OperationDetails,
} from "#agent/api/openapi/api-description.ts";
import {
  DetectedNodes,
  NewReplicaSet,
  NewZone,
  SetBackup,
  DurabilityStatus,
  RollbackResponse,
  UnchangedDatabases,
  VersionDiff,
  VersionNumber,
  WarningsResponse,
  ZoneList,
  ZoneWeights,
} from "#shared/contract/orchestrator.ts";

const byUuid = (schema: TSchema): TSchema => Type.Record(Text, schema);

const NODE = { ...each("hostname name uri", Text), ...each("zone_id zone", Integer) };
const LOGINS = each(
  "user repl_user",
  described(Text, "`login:password`; only administrators see the password."),
);
const HEALTH = {
  status: described(orNull(Type.Literal("online")), "Null: it cannot be reached."),
  total_rps: orNull(Type.Number()),
};
const CONFIG_PROGRESS = {
  applied_version: described(orNull(Integer), "The version of the configuration that it follows."),
  error: described(orNull(Text), "Why it does not follow the newest one."),
  warning: Text,
  copies: described(
    Type.Array(object({ ...each("path reason", Text), ...each("at_ms bytes", Type.Number()) })),
    "Data that it had before it was made anew.",
  ),
};
const STATUS = { uuid: Text, ...NODE, ...HEALTH };

const Node = object({ ...NODE, cfg: AnyObject }, { ...LOGINS, ...CONFIG_PROGRESS });
const Replica = object({ ...NODE, ...each("master off", Flag) }, LOGINS);
const Replication = object({
  status: Text,
  lag: orNull(Type.Number()),
  ...each("peer message", orNull(Text)),
});
const Storage = object(
  {
    ...STATUS,
    replicaset_uuid: Text,
    replicas: Type.Array(
      object({ ...STATUS, replication_info: orNull(Replication) }, { ...LOGINS, ...CONFIG_PROGRESS }),
    ),
  },
  { ...LOGINS, ...CONFIG_PROGRESS, replicaset_name: Text, promise: DurabilityStatus, backup: SetBackup },
);
const Router = object(STATUS, { ...LOGINS, ...CONFIG_PROGRESS });
const Configuration = object(
  {
    ...each("version created_at_ms", Integer),
    zones: ZoneList,
    weights: ZoneWeights,
    nodes: byUuid(Node),
    replicasets: byUuid(byUuid(Replica)),
    routers: Texts,
    bucket_count: orNull(Integer),
  },
  { restores: described(Integer, "The version that it brought back.") },
);
const Shard = object({
  weight: Type.Number(),
  replicas: byUuid(object(each("uri name", Text), { master: Flag, zone: Text })),
});
const Sharding = object(
  {},
  { bucket_count: Integer, weights: ZoneWeights, zone: Text, sharding: byUuid(Shard) },
);

const SPARING = {
  about: "Databases that `muster databases create` has made stay as they are, unless `database` names them.",
};

const enveloped = (schema: TSchema, more: OperationDetails = {}): OperationDetails =>
  returns(
    object({
      error: object({ code: Type.Literal(0), message: Type.Literal("ok") }),
      data: schema,
      status: Type.Literal(true),
    }),
    more,
  );
const withLogins = (schema: TSchema, more: OperationDetails = {}): OperationDetails =>
  enveloped(schema, {
    ...more,
    query: { logins: described(Type.Literal("masked"), "Hides passwords from administrators, too.") },
  });
const DONE = enveloped(object({}));
const NODE_NAMED = "The node is named by `instance_uuid`, or by `hostname_name` as `HOSTNAME:INSTANCE_NAME`.";

export const ORCHESTRATOR: ApiDescription = {
  title: "muster's orchestrator API",
  about: `Zones, nodes, routers and replica sets, as clients of the Tarantool orchestrator expect. A node is one database on a host.

Changes are staged: databases follow them once \`POST /api/v1/version\` has applied them. Every answer is an envelope with \`status\`, \`error\` and \`data\`.`,
  base: "/api/v1",
  error: object({
    error: object({
      code: described(Integer, "A stable number."),
      message: described(Text, "A stable name, such as `zone_not_found`."),
      details: described(Text, "For people."),
    }),
    data: object({}),
    status: Type.Literal(false),
  }),
  named: { Zone: NewZone, Weights: ZoneWeights, Node, Replica, Storage, Router, Configuration, Sharding },
  pathParams: {
    zone: "Id of a zone.",
    node: "Uuid of a node.",
    replicaset: "Uuid of a replica set.",
    version: "Number of a version.",
  },
  chapters: {
    Zones: {
      about: "Where nodes are, and how far from each other.",
      operations: {
        "GET /zone": ["listZones", "List zones", enveloped(ZoneList)],
        "POST /zone": ["createZone", "Create a zone", enveloped(NewZone)],
        "GET /zone/:zone": ["getZone", "One zone, as a list of one", enveloped(ZoneList)],
        "PUT /zone/:zone": ["renameZone", "Rename a zone", DONE],
        "DELETE /zone/:zone": ["deleteZone", "Delete a zone without nodes", DONE],
        "GET /zones/weights": [
          "getWeights",
          "Distances from zone to zone, by their ids",
          enveloped(ZoneWeights),
        ],
        "POST /zones/weights": [
          "setWeights",
          "Replace all distances",
          enveloped(WarningsResponse, { body: object({ weights: ZoneWeights }) }),
        ],
      },
    },
    Nodes: {
      about: "Hosts announce their databases; one is used once it is registered.",
      operations: {
        "GET /registry/nodes/new": [
          "listDetectedNodes",
          "List nodes that are not registered yet",
          enveloped(DetectedNodes),
        ],
        "GET /registry/nodes/status": [
          "listNodeStatuses",
          "How all nodes are, by uuid",
          enveloped(byUuid(object(HEALTH, CONFIG_PROGRESS))),
        ],
        "GET /registry/node": ["listNodes", "Registered nodes, by uuid", withLogins(byUuid(Node))],
        "POST /registry/node": ["registerNode", "Register a detected node", DONE],
        "GET /registry/node/:node": ["getNode", "One node, as a map of one", withLogins(byUuid(Node))],
        "PUT /registry/node/:node": ["changeNode", "Change what is passed of a node", DONE],
        "DELETE /registry/node/:node": ["unregisterNode", "Unregister a node", DONE],
        "GET /routers": ["listRouters", "Uuids of the routers", enveloped(Texts)],
        "POST /routers": ["addRouter", "Make a node a router", DONE],
        "DELETE /routers/:node": ["removeRouter", "Make it none", DONE],
      },
    },
    "Replica sets": {
      about:
        "Nodes with the same data, of which one takes writes. With the `promise` `safe` a write is answered once a majority has it.",
      operations: {
        "GET /replicaset": [
          "listReplicaSets",
          "Replica sets by uuid, each with its nodes by uuid",
          withLogins(byUuid(byUuid(Replica))),
        ],
        "POST /replicaset": ["createReplicaSet", "Create a replica set", enveloped(NewReplicaSet)],
        "GET /replicaset/status": [
          "getClusterStatus",
          "How routers and replica sets are; a storage is the master of a set",
          withLogins(
            object({ cluster: object({ routers: Type.Array(Router), storages: Type.Array(Storage) }) }),
          ),
        ],
        "GET /replicaset/:replicaset": [
          "getReplicaSet",
          "One replica set, as a map of one",
          withLogins(byUuid(byUuid(Replica))),
        ],
        "PUT /replicaset/:replicaset": ["changeReplicaSet", "Replace the nodes of a replica set", DONE],
        "DELETE /replicaset/:replicaset": [
          "deleteReplicaSet",
          "Delete a replica set; its nodes stay registered",
          DONE,
        ],
        "POST /replicaset/:replicaset/master": [
          "setMaster",
          "Choose the master",
          { ...DONE, about: NODE_NAMED },
        ],
        "POST /replicaset/:replicaset/node": ["addReplica", "Add a node", { ...DONE, about: NODE_NAMED }],
      },
    },
    Configuration: {
      about: "Numbered versions of all of the above.",
      operations: {
        "GET /version": ["getVersion", "The applied version; 0 before the first", enveloped(VersionNumber)],
        "POST /version": ["applyVersion", "Apply what is staged", enveloped(VersionNumber)],
        "GET /version/diff": ["getDiff", "What the next version would change", enveloped(VersionDiff)],
        "GET /version/:version": ["getConfiguration", "All of one version", withLogins(Configuration)],
        "POST /version/:version/rollback": [
          "rollBack",
          "Apply an earlier version as a new one",
          enveloped(RollbackResponse, SPARING),
        ],
        "GET /sharding/cfg": [
          "getSharding",
          "The configuration for vshard; empty without sharding",
          withLogins(Sharding, {
            about:
              "With `role`, what that kind of node takes; a router needs its `uuid`. Without `version`, of what is staged.",
          }),
        ],
        "POST /sharding/cfg": [
          "setSharding",
          "Spread data over all replica sets",
          {
            ...DONE,
            about: "`force` allows another `bucket_count`, and deletes the data that was spread before.",
          },
        ],
        "POST /clean/cfg": [
          "cleanConfiguration",
          "Forget replica sets, routers and sharding",
          enveloped(UnchangedDatabases, SPARING),
        ],
        "POST /clean/all": [
          "cleanAll",
          "Forget the registered nodes, too",
          enveloped(UnchangedDatabases, SPARING),
        ],
      },
    },
  },
};
