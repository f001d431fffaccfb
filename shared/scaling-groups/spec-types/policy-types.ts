import type { Fields } from "#shared/scaling-groups/spec-property-resolver.ts";
import { ADJUSTMENTS } from "#shared/scaling-groups/resize-calculation.ts";
import { LOAD_BALANCING_POLICY_VERSIONS } from "./load-balancing-policy.ts";

/** A policy type or profile type of the Senlin clusters API. */
export interface SpecType {
  /** The policy or profile type's name, without its version. */
  readonly name: string;
  readonly version: string;
  readonly support: readonly { readonly since: string; readonly status: string }[];
  readonly fields: Fields;
}

export const DELETION_CRITERIA = [
  "OLDEST_FIRST",
  "OLDEST_PROFILE_FIRST",
  "YOUNGEST_FIRST",
  "RANDOM",
] as const;
export const RECOVERY_ACTIONS = ["REBOOT", "REBUILD", "RECREATE"] as const;
const EVENTS = ["CLUSTER_SCALE_IN", "CLUSTER_SCALE_OUT"] as const;
const GROUP_POLICIES = ["affinity", "anti-affinity", "soft-affinity", "soft-anti-affinity"] as const;

const SCALING: Fields = {
  event: {
    type: "String",
    description: "The action that this policy is for.",
    required: true,
    allowed: EVENTS,
  },
  adjustment: {
    type: "Map",
    description: "How much the cluster grows or shrinks if the request specifies no count.",
    schema: {
      type: {
        type: "String",
        description: "How 'number' is interpreted.",
        default: "CHANGE_IN_CAPACITY",
        allowed: ADJUSTMENTS,
      },
      number: {
        type: "Integer",
        description: "Number of nodes, or percentage of the current size.",
        default: 1,
      },
      min_step: {
        type: "Integer",
        description: "Minimum number of nodes that a percentage adjustment adds or removes.",
        default: 1,
      },
      best_effort: {
        type: "Boolean",
        description: "Whether to scale as far as the cluster's size limits allow, instead of failing.",
        default: false,
      },
      cooldown: {
        type: "Integer",
        description: "Seconds after a size change during which the cluster is not scaled again.",
        default: 0,
      },
    },
  },
};

const DELETION: Fields = {
  criteria: {
    type: "String",
    description: "Which nodes are removed first. Nodes in error are always removed before others.",
    default: "RANDOM",
    allowed: DELETION_CRITERIA,
  },
  destroy_after_deletion: {
    type: "Boolean",
    description: "Whether removed nodes are deleted, instead of running on outside the cluster.",
    default: true,
  },
  grace_period: {
    type: "Integer",
    description: "Seconds to wait before deleting nodes.",
    default: 0,
  },
  reduce_desired_capacity: {
    type: "Boolean",
    description: "Whether removing nodes by name reduces the desired capacity.",
    default: true,
  },
};

const HOOKS = ["zaqar", "webhook"] as const;

const DELETION_1_1: Fields = {
  ...DELETION,
  hooks: {
    type: "Map",
    description: "Lifecycle hook that delays a node's deletion until it is confirmed.",
    default: {},
    schema: {
      type: {
        type: "String",
        description:
          "Notification method. Message queues are not supported; pending deletions appear in the list of actions.",
        default: "zaqar",
        allowed: HOOKS,
      },
      params: {
        type: "Map",
        description: "Where notifications are sent.",
        default: {},
        schema: {
          queue: { type: "String", description: "Stored but not used.", default: "" },
          url: {
            type: "String",
            description: "URL that receives a POST for each node, if the type is webhook.",
            default: "",
          },
        },
      },
      timeout: {
        type: "Integer",
        description: "Maximum time to wait for confirmation, in seconds.",
        default: 0,
      },
    },
  },
};

const ZONES: Fields = {
  zones: {
    type: "List",
    description: "Where nodes are placed.",
    required: true,
    schema: {
      "*": {
        type: "Map",
        description: "One zone.",
        schema: {
          name: { type: "String", description: "Name of a host group.", required: true },
          weight: { type: "Integer", description: "Relative share of the nodes.", default: 100 },
        },
      },
    },
  },
};

const REGIONS: Fields = {
  regions: {
    type: "List",
    description: "Where nodes are placed.",
    required: true,
    schema: {
      "*": {
        type: "Map",
        description: "One region.",
        schema: {
          name: {
            type: "String",
            description: "RegionOne, or the NAME in a host group's region:NAME tag.",
            required: true,
          },
          weight: { type: "Integer", description: "Relative share of the nodes.", default: 100 },
          cap: {
            type: "Integer",
            description: "Maximum number of nodes in the region; -1 for no limit.",
            default: -1,
          },
        },
      },
    },
  },
};

const AFFINITY: Fields = {
  servergroup: {
    type: "Map",
    description: "How nodes are placed relative to each other.",
    schema: {
      name: { type: "String", description: "Stored but not used." },
      policies: {
        type: "String",
        description:
          "Anti-affinity places each node on a separate host; affinity places all on one host. The soft variants are best effort.",
        default: "anti-affinity",
        allowed: GROUP_POLICIES,
      },
    },
  },
  availability_zone: { type: "String", description: "Host group in which all nodes are placed." },
};

const BATCH: Fields = {
  min_in_service: {
    type: "Integer",
    description: "Minimum number of nodes kept in service during an update.",
    default: 1,
  },
  max_batch_size: {
    type: "Integer",
    description: "Maximum number of nodes updated concurrently; -1 for as many as min_in_service allows.",
    default: -1,
  },
  pause_time: { type: "Integer", description: "Seconds to wait between batches.", default: 60 },
};

const RECOVERY: Fields = {
  actions: {
    type: "List",
    description: "Recovery action for failed nodes. Only one is supported.",
    schema: {
      "*": {
        type: "Map",
        description: "One action.",
        schema: {
          name: {
            type: "String",
            description:
              "REBOOT restarts the instance, REBUILD rebuilds it in place, and RECREATE replaces it.",
            required: true,
            allowed: RECOVERY_ACTIONS,
          },
          params: { type: "Map", description: "Stored but not used." },
        },
      },
    },
  },
  node_delete_timeout: {
    type: "Integer",
    description: "Timeout in seconds. Stored but not used.",
    default: 20,
  },
  node_force_recreate: { type: "Boolean", description: "Stored but not used.", default: false },
};

const DETECTIONS = ["NODE_STATUS_POLLING", "LIFECYCLE_EVENTS", "HYPERVISOR_STATUS_POLLING"] as const;
const MODE = {
  type: "String",
  description: "Detection method. Hosts report instance status immediately, regardless of this value.",
  required: true,
  allowed: DETECTIONS,
} as const;
const INTERVAL = {
  type: "Integer",
  description: "Polling interval in seconds. Stored but not used.",
  default: 60,
} as const;
const UPDATE_TIMEOUT = {
  type: "Integer",
  description: "Seconds after a node is created or changed during which it is not recovered.",
  default: 300,
} as const;

const HEALTH_1_0: Fields = {
  detection: {
    type: "Map",
    description: "How failures are detected.",
    required: true,
    schema: {
      type: MODE,
      options: {
        type: "Map",
        description: "Detection options.",
        schema: { interval: INTERVAL, node_update_timeout: UPDATE_TIMEOUT },
      },
    },
  },
  recovery: { type: "Map", description: "How failed nodes are recovered.", required: true, schema: RECOVERY },
};

const HEALTH: Fields = {
  detection: {
    type: "Map",
    description: "How failures are detected.",
    required: true,
    schema: {
      interval: INTERVAL,
      node_update_timeout: UPDATE_TIMEOUT,
      recovery_conditional: {
        type: "String",
        description: "Stored but not used: all detection modes have the same result.",
        default: "ANY_FAILED",
        allowed: ["ALL_FAILED", "ANY_FAILED"],
      },
      detection_modes: {
        type: "List",
        description: "Failure detection modes.",
        schema: {
          "*": {
            type: "Map",
            description: "One detection mode.",
            schema: { type: MODE, options: { type: "Map", description: "Stored but not used." } },
          },
        },
      },
    },
  },
  recovery: { type: "Map", description: "How failed nodes are recovered.", required: true, schema: RECOVERY },
};

const supported = (since: string): SpecType["support"] => [{ since, status: "SUPPORTED" }];

/** All policy types, in the order in which the API lists them. */
export const POLICY_TYPES: readonly SpecType[] = [
  { name: "senlin.policy.affinity", version: "1.0", support: supported("2016.10"), fields: AFFINITY },
  { name: "senlin.policy.batch", version: "1.0", support: supported("2017.02"), fields: BATCH },
  { name: "senlin.policy.deletion", version: "1.0", support: supported("2016.04"), fields: DELETION },
  { name: "senlin.policy.deletion", version: "1.1", support: supported("2018.01"), fields: DELETION_1_1 },
  { name: "senlin.policy.health", version: "1.0", support: supported("2018.06"), fields: HEALTH_1_0 },
  { name: "senlin.policy.health", version: "1.1", support: supported("2018.09"), fields: HEALTH },
  { name: "senlin.policy.health", version: "1.2", support: supported("2020.09"), fields: HEALTH },
  ...LOAD_BALANCING_POLICY_VERSIONS.map(({ since, ...type }) => ({
    name: "senlin.policy.loadbalance",
    support: supported(since),
    ...type,
  })),
  { name: "senlin.policy.region_placement", version: "1.0", support: supported("2016.10"), fields: REGIONS },
  { name: "senlin.policy.scaling", version: "1.0", support: supported("2016.04"), fields: SCALING },
  { name: "senlin.policy.zone_placement", version: "1.0", support: supported("2016.10"), fields: ZONES },
];
