import type { BodySchema } from "./body-validation.ts";

const NUMBER = ["integer", "string", "null"] as const;
const FLAG = ["boolean", "string", "integer", "null"] as const;
const TEXT = ["string", "null"] as const;
const MAP = ["object", "null", "text"] as const;

/** Allowed request body fields, used for validation and for the OpenAPI document. */
export const BODY_SCHEMAS = {
  newCluster: {
    name: ["string", "!"],
    profile_id: ["string", "!"],
    min_size: NUMBER,
    max_size: NUMBER,
    desired_capacity: NUMBER,
    timeout: NUMBER,
    metadata: MAP,
    config: MAP,
  },
  clusterChange: {
    name: TEXT,
    profile_id: TEXT,
    metadata: MAP,
    timeout: NUMBER,
    profile_only: FLAG,
    config: MAP,
  },
  newNode: {
    name: ["string", "!"],
    profile_id: ["string", "!"],
    cluster_id: TEXT,
    role: TEXT,
    metadata: MAP,
  },
  nodeChange: { name: TEXT, profile_id: TEXT, role: TEXT, metadata: MAP, tainted: FLAG },
  adoption: {
    identity: ["string", "!"],
    type: ["string", "!"],
    name: TEXT,
    role: TEXT,
    metadata: MAP,
    overrides: MAP,
    snapshot: FLAG,
  },
  newProfile: { name: ["string", "!"], spec: ["object", "!"], metadata: MAP },
  profileChange: { name: TEXT, metadata: MAP },
  newPolicy: { name: ["string", "!"], spec: ["object", "!"] },
  policyChange: { name: ["string", "!"] },
  trial: { spec: ["object", "!"] },
  newReceiver: {
    name: ["string", "!"],
    type: ["string", "!"],
    cluster_id: TEXT,
    action: TEXT,
    actor: MAP,
    params: MAP,
  },
  receiverChange: { name: TEXT, action: TEXT, params: MAP },
  message: { cluster: TEXT, action: TEXT, params: MAP },
} as const satisfies Record<string, BodySchema>;
