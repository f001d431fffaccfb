import type { Fields } from "#shared/elastic/spec-property-resolver.ts";
import { ADJUSTMENTS } from "#shared/elastic/resize-calculation.ts";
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
    description: "How far the cluster grows or shrinks where the request does not say.",
    schema: {
      type: {
        type: "String",
        description: "What the number means.",
        default: "CHANGE_IN_CAPACITY",
        allowed: ADJUSTMENTS,
      },
      number: { type: "Integer", description: "Nodes, or percent of the nodes there are.", default: 1 },
      min_step: { type: "Integer", description: "Least change of a percentage. Nodes.", default: 1 },
      best_effort: {
        type: "Boolean",
        description: "Whether to go as far as the limits of the cluster let, instead of failing.",
        default: false,
      },
      cooldown: {
        type: "Integer",
        description: "How long the cluster is left alone after a change of its size. Seconds.",
        default: 0,
      },
    },
  },
};

const DELETION: Fields = {
  criteria: {
    type: "String",
    description: "Which nodes go first. Those in error always do.",
    default: "RANDOM",
    allowed: DELETION_CRITERIA,
  },
  destroy_after_deletion: {
    type: "Boolean",
    description: "Whether nodes are deleted, instead of going on outside the cluster.",
    default: true,
  },
  grace_period: {
    type: "Integer",
    description: "How long to wait before anything is deleted. Seconds.",
    default: 0,
  },
  reduce_desired_capacity: {
    type: "Boolean",
    description: "Whether fewer nodes are wanted after some were taken out by name.",
    default: true,
  },
};

const HOOKS = ["zaqar", "webhook"] as const;

const DELETION_1_1: Fields = {
  ...DELETION,
  hooks: {
    type: "Map",
    description: "Nodes that are to go wait until somebody lets them.",
    default: {},
    schema: {
      type: {
        type: "String",
        description:
          "How that somebody is told. There are no queues here: who waits is in the list of actions.",
        default: "zaqar",
        allowed: HOOKS,
      },
      params: {
        type: "Map",
        description: "Where to.",
        default: {},
        schema: {
          queue: { type: "String", description: "Only shown.", default: "" },
          url: {
            type: "String",
            description: "Gets a POST for each node, with the type webhook.",
            default: "",
          },
        },
      },
      timeout: { type: "Integer", description: "How long nodes wait at most. Seconds.", default: 0 },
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
          name: { type: "String", description: "A node group of this cluster.", required: true },
          weight: { type: "Integer", description: "Its share, beside those of the others.", default: 100 },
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
            description: "RegionOne, or what node groups have as a tag: region:NAME.",
            required: true,
          },
          weight: { type: "Integer", description: "Its share, beside those of the others.", default: 100 },
          cap: { type: "Integer", description: "Most nodes in it; -1: no limit.", default: -1 },
        },
      },
    },
  },
};

const AFFINITY: Fields = {
  servergroup: {
    type: "Map",
    description: "How nodes are placed to each other.",
    schema: {
      name: { type: "String", description: "Only shown." },
      policies: {
        type: "String",
        description: "Each on a host of its own, or all on one; the soft ones where that can be done.",
        default: "anti-affinity",
        allowed: GROUP_POLICIES,
      },
    },
  },
  availability_zone: { type: "String", description: "A node group; all nodes are placed in it." },
};

const BATCH: Fields = {
  min_in_service: { type: "Integer", description: "Nodes that go on while others are updated.", default: 1 },
  max_batch_size: {
    type: "Integer",
    description: "Nodes that are updated at once; -1: as many as the other setting lets.",
    default: -1,
  },
  pause_time: { type: "Integer", description: "How long to wait between batches. Seconds.", default: 60 },
};

const RECOVERY: Fields = {
  actions: {
    type: "List",
    description: "What is done to nodes that have failed; one.",
    schema: {
      "*": {
        type: "Map",
        description: "One action.",
        schema: {
          name: {
            type: "String",
            description: "Started again, made anew in its place, or replaced by another instance.",
            required: true,
            allowed: RECOVERY_ACTIONS,
          },
          params: { type: "Map", description: "Only shown." },
        },
      },
    },
  },
  node_delete_timeout: { type: "Integer", description: "Only shown. Seconds.", default: 20 },
  node_force_recreate: { type: "Boolean", description: "Only shown.", default: false },
};

const DETECTIONS = ["NODE_STATUS_POLLING", "LIFECYCLE_EVENTS", "HYPERVISOR_STATUS_POLLING"] as const;
const MODE = {
  type: "String",
  description: "Hosts tell at once how their instances are, whichever of these is asked for.",
  required: true,
  allowed: DETECTIONS,
} as const;
const INTERVAL = {
  type: "Integer",
  description: "Only shown: nothing is polled. Seconds.",
  default: 60,
} as const;
const UPDATE_TIMEOUT = {
  type: "Integer",
  description: "How long a node is left alone after it was made or changed. Seconds.",
  default: 300,
} as const;

const HEALTH_1_0: Fields = {
  detection: {
    type: "Map",
    description: "How failures are noticed.",
    required: true,
    schema: {
      type: MODE,
      options: {
        type: "Map",
        description: "More of it.",
        schema: { interval: INTERVAL, node_update_timeout: UPDATE_TIMEOUT },
      },
    },
  },
  recovery: { type: "Map", description: "What is done about them.", required: true, schema: RECOVERY },
};

const HEALTH: Fields = {
  detection: {
    type: "Map",
    description: "How failures are noticed.",
    required: true,
    schema: {
      interval: INTERVAL,
      node_update_timeout: UPDATE_TIMEOUT,
      recovery_conditional: {
        type: "String",
        description: "Only shown: all ways of noticing agree.",
        default: "ANY_FAILED",
        allowed: ["ALL_FAILED", "ANY_FAILED"],
      },
      detection_modes: {
        type: "List",
        description: "Ways of noticing.",
        schema: {
          "*": {
            type: "Map",
            description: "One way.",
            schema: { type: MODE, options: { type: "Map", description: "Only shown." } },
          },
        },
      },
    },
  },
  recovery: { type: "Map", description: "What is done about them.", required: true, schema: RECOVERY },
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
