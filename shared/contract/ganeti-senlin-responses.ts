import { Type } from "typebox";
import { Nullable } from "#shared/model/nullable.ts";

// The parts of Ganeti's network and tag responses, and of Senlin's clusters API, that the CLI reads.

const Text = Type.String();

export const Tags = Type.Array(Text);

export const GanetiNetworks = Type.Array(
  Type.Object({
    name: Text,
    network: Text,
    gateway: Nullable(Text),
    free_count: Type.Number(),
    /** Node groups connected to the network, each as name, mode, link and VLAN. */
    group_list: Type.Array(Type.Array(Text)),
    inst_list: Type.Array(Text),
  }),
);

/** Result of a node evacuation job: one follow-up job per instance. */
export const MovedInstances = Type.Object({ jobs: Type.Array(Type.Tuple([Type.Boolean(), Type.Integer()])) });

const Status = { status: Text, status_reason: Text };
const ElasticCluster = Type.Object({
  id: Text,
  name: Text,
  ...Status,
  desired_capacity: Type.Integer(),
  min_size: Type.Integer(),
  max_size: Type.Integer(),
  nodes: Type.Array(Text),
});
export const ElasticClusters = Type.Object({ clusters: Type.Array(ElasticCluster) });
export const ElasticClusterResponse = Type.Object({ cluster: ElasticCluster });
export const ElasticNodes = Type.Object({
  nodes: Type.Array(Type.Object({ name: Text, ...Status, physical_id: Nullable(Text) })),
});
export const CreatedProfile = Type.Object({ profile: Type.Object({ id: Text }) });
export const ActionResponse = Type.Object({ action: Type.Object(Status) });
export const SenlinErrorBody = Type.Object({ error: Type.Object({ message: Text }) });
